//! Lets the deletion of a Cluster finish: once its copies are deleted, or else once nothing runs there that starts elsewhere.
//!
//! A Job, CronJob or Pod that no other cluster gets is stranded. Its copy goes on, so its template must not start in a
//! later cluster. One that a pin keeps in the cluster is stranded only when `moveClaims` would release it, so that until
//! then it goes on if the cluster joins again.

use std::sync::Arc;

use futures::FutureExt;
use serde_json::json;

use super::jobs::{OUTAGE_WAIT, has_pods};
use super::members::Peer;
use super::status::settle;
use super::{Inputs, Planner, Unit};
use crate::client::{Severity, record_event};
use crate::cluster::{CLUSTERS, COPIES_FINALIZER, LEAVE_FINALIZER};
use crate::members::Reach;
use crate::placement::decide::listed;
use crate::propagate::LOCAL_LABEL;
use crate::propagate::decisions::shares;
use crate::propagate::inputs::deletion::Options;
use crate::propagate::inputs::kinds;
use crate::propagate::inputs::template::Template;
use crate::propagate::link::{Entry, Kept, Neighbours, Observed, Step, Want};
use crate::propagate::rollout::revision::key_of;
use crate::propagate::writes::outbox::{Slot, Written};

/// What becomes of a copy in a cluster that leaves with `--delete-copies`.
pub(super) fn purged(key: &kinds::ObjectKey, copy: &Observed, neighbours: Neighbours<'_>) -> Want {
    let has_own_claims = neighbours.holdings.is_some_and(|holdings| holdings.names != holdings.copies);
    let is_kept = copy.marks.is_adopted(false) || key.is_namespace() && has_own_claims;
    Want::Leave(if is_kept { Step::Release } else { Step::Delete(Options::default()) })
}

/// What becomes of a copy in a cluster that leaves and keeps its copies. `usual` is its fate in any other cluster, and
/// `is_awaited` says that it runs once, and is to start elsewhere.
pub(super) fn left_behind(usual: Want, copy: &Observed, is_awaited: bool) -> Want {
    match usual {
        Want::Leave(Step::Delete(_)) | Want::Keep(_) => usual,
        _ if copy.marks.was_stopped => Want::Keep(Kept::Stopped),
        _ if is_awaited => Want::Leave(if copy.marks.is_stoppable { Step::Stop } else { Step::Remove }),
        _ => Want::Keep(Kept::Orphaned),
    }
}

pub(super) fn is_suspended(template: &Template) -> bool {
    template.is_indivisible() && template.body["spec"]["suspend"] == true
}

fn may_start(template: &Template) -> bool {
    template.is_indivisible() && !template.finished && !is_suspended(template)
}

fn is_stopping(entry: &Entry) -> bool {
    match (&entry.want, &entry.copy) {
        (Want::Undecided | Want::Wait(..) | Want::Leave(Step::Stop | Step::Remove), _) => true,
        (Want::Keep(Kept::Stopped), Some(copy)) => has_pods(copy),
        _ => false,
    }
}

impl Inputs {
    /// The former members in which the workload goes on, if `moveClaims` would now start it in another cluster.
    pub(super) fn left_running_in(&self, template: &Template, unit: &Unit) -> Option<String> {
        unit.policy.as_ref().filter(|policy| policy.spec.move_claims && may_start(template))?;
        let record = unit.decision.as_ref()?;
        let object = template.key.to_string();
        // A pin goes once it names the assigned clusters, even if those are namesakes.
        let is_apart = record.pinned.contains_key(&object) || self.namesake(record, &object).is_some();
        let home = record.placed(&object).filter(|_| is_apart)?;

        let is_member = |name: &String| match record.identities.get(name) {
            Some(id) => self.peers.values().any(|it| it.member.cluster.status.cluster_id == *id),
            None => self.peers.contains_key(name),
        };
        let names = || home.iter().map(|assignment| &assignment.name);
        (!names().any(is_member)).then(|| listed(names(), ", "))
    }

    /// The unit's templates that are [left running](Self::left_running_in), and where.
    pub(super) fn left_running(&self, namespace: &str, unit: &Unit) -> impl Iterator<Item = (Arc<Template>, String)> {
        let may_move = unit.policy.as_ref().is_some_and(|policy| policy.spec.move_claims);
        let objects = unit.decision.iter().filter(move |_| may_move).flat_map(|record| &record.stateful);
        let templates = objects.filter_map(|object| self.store.get(&key_of(namespace, object)));
        templates.filter_map(|stored| self.left_running_in(&stored.template, unit).map(|home| (stored.template, home)))
    }
}

impl Planner {
    /// Their pins stay until their templates cannot start. A failed write has the namespace decided again.
    pub(super) fn strand_released(&mut self, namespace: &str) {
        let units = self.inputs.units_of(namespace);
        let stranded: Vec<_> = units.flat_map(|unit| self.inputs.left_running(namespace, unit)).collect();
        for (template, home) in stranded {
            self.keep_from_starting(&template, &format!("{home}, which has left"));
        }
    }

    /// Call it after planning. A failed write is repeated at the next tick.
    pub(super) fn release_clusters(&mut self) {
        let is_held = |name: &String| [COPIES_FINALIZER, LEAVE_FINALIZER].contains(&name.as_str());
        let mut stranded = Vec::new();
        for (name, peer) in self.inputs.peers.iter().filter(|(_, peer)| peer.member.cluster.is_leaving()) {
            let metadata = &peer.member.cluster.metadata;
            if !metadata.finalizers.iter().any(is_held) || !self.inputs.members.may_leave(name) || !self.is_done(peer) {
                continue;
            }

            if !peer.is_purging() {
                let Some(templates) = self.stranded_in(name) else { continue };
                if !templates.is_empty() {
                    stranded.extend(templates.into_iter().map(|template| (template, name.clone())));
                    continue;
                }
            }

            let others: Vec<_> = metadata.finalizers.iter().filter(|name| !is_held(name)).collect();
            let patch = json!({ "metadata": { "resourceVersion": metadata.resource_version, "finalizers": others } });
            let rest = self.inputs.hub.rest.clone();
            let path = CLUSTERS.path("", name);
            let write = async move { rest.patch(&path, &patch).await.map_or_else(Written::Failed, |_| Written::Done) };
            self.outbox.push(Slot::Cluster(name.clone()), write.boxed());
        }

        for (template, cluster) in stranded {
            self.keep_from_starting(&template, &format!("{cluster}, which leaves"));
        }
    }

    /// The templates that could still start elsewhere. `None` while a decision may yet take them away from the cluster.
    fn stranded_in(&self, cluster: &str) -> Option<Vec<Arc<Template>>> {
        let stays = |name: &str| self.inputs.peers.get(name).is_some_and(|peer| !peer.member.cluster.is_leaving());
        let is_stranded = |template: &Arc<Template>| {
            let Some(unit) = self.inputs.claimants(template).first().copied() else { return false };
            // Beside a cluster that stays, only a pin keeps a template here, and that outlasts the leave.
            let record = unit.decision.as_ref().filter(|record| !record.clusters.iter().any(|it| stays(&it.name)));
            record.is_some_and(|it| shares::of(template, it, &unit.behaviour).iter().any(|(name, _)| *name == cluster))
        };

        let mut found = Vec::new();
        for (namespace, units) in &self.inputs.units {
            if !units.values().filter_map(|unit| unit.decision.as_ref()).any(|it| it.involves(cluster)) {
                continue;
            }
            if !self.is_planned(namespace) {
                return None;
            }

            let templates = self.inputs.store.templates(namespace).into_iter();
            found.extend(templates.filter(|it| may_start(it)).filter(is_stranded));
        }
        Some(found)
    }

    fn keep_from_starting(&mut self, template: &Template, place: &str) {
        // It is asked again until the watch shows the patch. The version lets only one succeed and record the Event.
        let Some(stored) = self.inputs.store.get(&template.key).filter(|it| *it.template == *template) else { return };
        let (mut patch, state) = if &*template.kind.id == "pod" {
            (json!({"metadata": {"uid": template.uid, "labels": {LOCAL_LABEL: "true"}}}), "labelled local")
        } else {
            (json!({"metadata": {"uid": template.uid}, "spec": {"suspend": true}}), "suspended")
        };
        patch["metadata"]["resourceVersion"] = json!(stored.resource_version);
        let message = format!("{} goes on in {place}, so its template is {state}", template.key);

        let rest = self.inputs.hub.rest.clone();
        let path = template.kind.path(&template.key);
        let object = template.reference();
        let write = async move {
            let result = rest.patch(&path, &patch).await;
            match &result {
                Ok(_) => record_event(&rest, &object, Severity::Warning, "LeftRunning", &message).await,
                Err(error) if error.is_refused() && !error.is_conflict() => {
                    tracing::warn!(%error, template = path, "cannot keep a template from starting twice, so it stays where it is");
                }
                Err(_) => {}
            }
            settle(&rest, result).await
        };
        self.outbox.push(Slot::Stranded(template.key.clone()), write.boxed());
    }

    fn is_planned(&self, namespace: &str) -> bool {
        !self.dirty.namespaces.contains(namespace) && self.inputs.units_of(namespace).all(|unit| !unit.writing)
    }

    fn is_done(&self, peer: &Peer) -> bool {
        let copies = peer.link.copies.lock();
        if peer.is_purging() {
            return peer.member.is_reachable() && copies.is_complete() && copies.entries.is_empty();
        }

        let mut single = copies.entries.iter().filter(|(key, _)| kinds::is_indivisible(&key.kind));
        match peer.member.reach {
            Reach::Unknown => false,
            // After that wait it is given up, as in a failover.
            Reach::Unreachable => {
                self.inputs.now() >= peer.member.since + OUTAGE_WAIT || !single.any(|(_, entry)| entry.copy.is_some())
            }
            Reach::Reachable => {
                copies.is_read()
                    && single.all(|(key, entry)| self.is_planned(&key.namespace) && !is_stopping(entry))
                    && !copies.entries.values().any(|entry| entry.is_guarded())
            }
        }
    }
}
