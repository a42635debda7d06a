//! Whether the clusters that run a new revision are healthy with it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Inputs, Unit};
use crate::client::items;
use crate::members::Reach;
use crate::placement::decide::{Note, listed};
use crate::placement::rollout::Progress;
use crate::propagate::inputs::kinds::{self, Kind, ObjectKey};
use crate::propagate::inputs::template::Template;
use crate::propagate::link::Entry;
use crate::propagate::rollout::revision::{Version, key_of};
use crate::propagate::status::merge::{Part, count};
use crate::propagate::status::readiness::{self, Readiness};
use crate::propagate::status::report::{self, State};

const OLD_STATUS: &str = "its status is older than the change; if its operator writes none, give the stage a soak";

/// By cluster and object: the replicas with which a copy was first seen rolled out. Later it is held to no more than
/// these, so that an autoscaler's new pods do not count against the revision.
pub(super) type Proven = BTreeMap<(String, ObjectKey), u64>;

#[derive(Debug)]
pub(super) enum Health {
    /// The hub has not read a member, or may not write to it; or these changed objects give no evidence.
    Unknown(Option<String>),
    Healthy,
    /// With the objects that are not, as `KIND/NAME`.
    Unhealthy(String, Vec<String>),
}

/// Unlike for readiness, the old pods must be gone: they keep a workload available however bad the new ones are.
fn is_rolled_out(template: &Template, part: &Part<'_>) -> bool {
    let (strategy, has) = (&template.body["spec"]["updateStrategy"], |field| count(part.status, field));
    match &*template.key.kind {
        "deployment.apps" => has("replicas") <= has("updatedReplicas"),
        _ if strategy["type"] == "OnDelete" => true,
        kinds::STATEFUL_SET => {
            has("updatedReplicas").saturating_add(count(&strategy["rollingUpdate"], "partition")) >= part.replicas
        }
        "daemonset.apps" => has("updatedNumberScheduled") >= has("desiredNumberScheduled"),
        _ => true,
    }
}

/// The ready and the wanted pods of a built-in workload.
fn pods(template: &Template, part: &Part<'_>) -> Option<(u64, u64)> {
    match &*template.key.kind {
        "daemonset.apps" => Some((count(part.status, "numberReady"), count(part.status, "desiredNumberScheduled"))),
        _ if template.kind.definition.is_some() => None,
        _ => template.replicas().map(|_| (count(part.status, "readyReplicas"), part.replicas)),
    }
}

fn has_old_status(entry: &Entry) -> bool {
    entry.copy.as_ref().is_some_and(|copy| copy.marks.has_old_status)
}

/// `proven` is the copy's entry in [`Proven`].
fn assess(entry: &Entry, template: &Template, is_reported: bool, proven: &mut Option<u64>) -> Readiness {
    match &entry.outcome {
        _ if entry.is_on_standby() => return Readiness::Ready,
        Some((State::Foreign, _)) if !template.can_be_pinned() => return Readiness::Ready,
        Some((State::Failed | State::Foreign, message)) => return Readiness::NotReady(message.to_string()),
        Some((State::Applied, _)) => {}
        _ if proven.is_some() => {}
        Some((_, message)) if !message.is_empty() => return Readiness::NotReady(message.to_string()),
        _ => return Readiness::NotReady("not written".to_owned()),
    }

    let has_rule = entry.target().is_some_and(|target| target.adaptation.health_rule.is_some());
    let mut part = report::part("", entry, true);
    if let Some(proven) = *proven {
        part.current = true;
        if template.kind.definition.is_some() && !has_rule {
            part.replicas = part.replicas.min(proven);
        }
    }
    let counts = pods(template, &part).filter(|_| !has_rule);
    let readiness = match (readiness::assess(entry, &part, is_reported), counts) {
        (readiness, None) => readiness,
        (_, Some((ready, wanted))) if proven.is_some_and(|proven| ready >= wanted.min(proven)) => Readiness::Ready,
        (Readiness::Ready, _) if proven.is_none() && is_rolled_out(template, &part) => Readiness::Ready,
        (_, Some((ready, wanted))) if ready < wanted => Readiness::NotReady(format!("{ready} of {wanted} ready")),
        _ => Readiness::NotReady("its new pods are not ready".to_owned()),
    };

    if readiness == Readiness::Ready {
        *proven = (*proven).max(Some(counts.map_or(part.replicas, |(ready, wanted)| ready.min(wanted))));
    }
    readiness
}

impl Inputs {
    pub(super) fn unused_health_rule(&self, unit: &Unit) -> Option<Note> {
        let catalog = self.hub.catalog.borrow();
        let index =
            unit.behaviour.health_check_exprs.iter().position(|rule| {
                !catalog.values().any(|kind| rule.is_for(kind.resource.group(), &kind.resource.kind))
            })?;

        let message =
            format!("spec.healthCheckExprs[{index}] names no kind of the hub; correct it or install its definition");
        Some(Note::new("UnusedHealthRule", message))
    }

    pub(super) fn declares_status(&self, kind: &Kind) -> bool {
        let definition = kind
            .definition
            .as_ref()
            .and_then(|name| self.store.get(&ObjectKey::new(&kinds::DEFINITION.into(), "", name)));
        definition.is_some_and(|definition| {
            let mut versions = items(&definition.template.body, "/spec/versions").iter();
            versions.any(|version| version.pointer("/schema/openAPIV3Schema/properties/status").is_some())
        }) || kind.merges_status
    }

    /// The objects that have a status in some cluster, although their kinds declare none.
    pub(super) fn reported(&self, namespace: &str) -> BTreeSet<ObjectKey> {
        let mut reported = BTreeSet::new();
        for peer in self.peers.values() {
            let copies = peer.link.copies.lock();
            let entries = copies.entries.select(namespace, Entry::has_undeclared_status);
            reported.extend(entries.into_iter().map(|(key, _)| key.clone()));
        }
        reported
    }

    /// Earlier stages count too while they can be reached, since a fault may take time to show.
    pub(super) fn health(&self, namespace: &str, unit: &Unit, progress: &Progress, proven: &mut Proven) -> Health {
        let Some(revision) = unit.revision(progress.latest) else { return Health::Unknown(None) };
        let runs_latest = |cluster: &&String| progress.updated.get(*cluster) == Some(&progress.latest);
        if !progress.members.is_empty() && !progress.members.iter().any(|cluster| runs_latest(&cluster)) {
            return Health::Unhealthy(
                format!("the namespace has left {}", listed(&progress.members, ", ")),
                Vec::new(),
            );
        }
        let keys: Vec<_> = revision.objects.keys().map(|object| key_of(namespace, object)).collect();
        let reported = self.reported(namespace);
        // With a soak, the user has said how long an operator may take to notice a change.
        let has_soak = unit.strategy(namespace).is_some_and(|strategy| !strategy.soak(&progress.stage).is_zero());
        let mut unknown = Vec::new();
        let (mut problems, mut failing) = (Vec::new(), Vec::new());
        for (cluster, peer) in self.peers.iter().filter(|(cluster, _)| runs_latest(cluster)) {
            // It may have been paused because the revision fails there, so an earlier stage holds the rollout too.
            if peer.is_paused() {
                unknown.push(format!("{cluster} is paused"));
                continue;
            }
            if peer.member.reach == Reach::Unreachable {
                problems.extend(progress.members.contains(cluster).then(|| format!("{cluster} is unreachable")));
                continue;
            }
            let is_held = self.hub.restore.lock().holds(&peer.link.uid);
            let copies = peer.link.copies.lock();
            if is_held || peer.member.reach == Reach::Unknown || !copies.is_read() {
                return Health::Unknown(None);
            }
            for key in &keys {
                let Some((entry, target)) = copies.entries.get(key).and_then(|it| Some((it, it.target()?))) else {
                    continue;
                };
                let id = (cluster.clone(), key.clone());
                let mut replicas = proven.get(&id).copied();
                match assess(entry, &target.template, reported.contains(key), &mut replicas) {
                    Readiness::NotReady(why) => {
                        failing.push(key.to_string());
                        problems.push(format!("{key} in {cluster} ({why:.300})"));
                    }
                    Readiness::Unknown(why) if unit.is_changing(&target.template) || replicas.is_some() => {
                        unknown.push(format!("{key} in {cluster} ({why})"));
                    }
                    Readiness::Ready
                        if !has_soak
                            && progress.members.contains(cluster)
                            && !proven.contains_key(&id)
                            && has_old_status(entry)
                            && unit.is_changing_spec(&target.template) =>
                    {
                        unknown.push(format!("{key} in {cluster} ({OLD_STATUS})"));
                        continue;
                    }
                    Readiness::Unknown(_) | Readiness::Ready => {}
                }
                proven.extend(replicas.map(|replicas| (id, replicas)));
            }
        }

        if !problems.is_empty() {
            return Health::Unhealthy(listed(problems, ", "), failing);
        }
        if unknown.is_empty() { Health::Healthy } else { Health::Unknown(Some(listed(unknown, ", "))) }
    }

    /// The workloads with new pod templates, if the clusters that run the latest revision have no replica of any.
    pub(super) fn untested(&self, namespace: &str, unit: &Unit, progress: &Progress) -> Option<String> {
        let (good, latest) = (unit.revision(progress.good)?, unit.revision(progress.latest)?);
        let pods = |version: &Version| version.body["spec"].get("template").cloned();
        let changed =
            latest.objects.iter().filter(|(object, new)| good.objects.get(*object).and_then(pods) != pods(new));
        let mut untested = Vec::new();
        for key in changed.map(|(object, _)| key_of(namespace, object)) {
            let runs_in = |cluster: &String| {
                let copies = self.peers.get(cluster).map(|peer| peer.link.copies.lock());
                copies.is_some_and(|it| {
                    let is_idle = |entry: &Entry| entry.copy.as_ref().is_some_and(|copy| copy.replicas == Some(0));
                    it.entries
                        .get(&key)
                        .filter(|it| !is_idle(it))
                        .and_then(|it| it.target())
                        .is_some_and(|it| it.replicas != Some(0))
                })
            };
            if progress.updated.iter().any(|(cluster, number)| *number == progress.latest && runs_in(cluster)) {
                return None;
            }
            let has_replicas = self.store.get(&key).is_some_and(|stored| stored.template.replicas() > Some(0));
            untested.extend(has_replicas.then(|| key.to_string()));
        }
        (!untested.is_empty() && !progress.members.is_empty()).then(|| listed(untested, ", "))
    }
}
