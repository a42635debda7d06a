//! Says for one object what each member should have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::departures::{is_suspended, left_behind, purged};
use super::jobs::has_ended_unrecorded;
use super::leftover::Subject;
use super::loads::has_started;
use super::members::Peer;
use super::versions::Wanted;
use super::{Inputs, Planner, Unit};
use crate::placement::policy::Policy;
use crate::placement::record::Record;
use crate::propagate::decisions::placing::{self, Destination};
use crate::propagate::decisions::render::{self, Adaptation, Rendered, Target};
use crate::propagate::decisions::{rbac, shares};
use crate::propagate::inputs::defaults::Defaulted;
use crate::propagate::inputs::kinds::{self, ObjectKey, within};
use crate::propagate::inputs::template::{Template, remove};
use crate::propagate::link::{Kept, Otherwise, Want};
use crate::propagate::rollout::revision::key_of;

/// The clusters whose copies are planned. `None` stands for all.
pub(super) type Among<'a> = Option<&'a BTreeSet<String>>;

impl Unit {
    /// `None` while the policy is invalid or has no stored decision. Its objects then stay as they are.
    pub(super) fn settled(&self) -> Option<(&Policy, &Record)> {
        let policy = self.policy.as_deref().filter(|policy| policy.invalid.is_none())?;
        Some((policy, self.decision.as_ref().filter(|decision| !decision.clusters.is_empty())?))
    }
}

fn dependency(template: &Arc<Template>, decision: &Arc<str>, adopt: bool) -> Target {
    Target {
        template: Arc::clone(template),
        decision: Arc::clone(decision),
        replicas: None,
        holds_replicas: false,
        unplaced: 0,
        overrides: Vec::new(),
        keeps_overrides: false,
        adopt,
        at_most_one: false,
        dependency: true,
        rendered: Rendered::default(),
        adaptation: Adaptation::default(),
    }
}

impl Inputs {
    pub(super) fn peers_among<'a>(&'a self, among: Among<'a>) -> impl Iterator<Item = (&'a String, &'a Peer)> {
        let all = among.is_none().then_some(&self.peers).into_iter().flatten();
        all.chain(among.into_iter().flatten().filter_map(|name| self.peers.get_key_value(name)))
    }

    pub(super) fn units_of(&self, namespace: &str) -> impl Iterator<Item = &Unit> {
        self.units.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    /// The units whose policies claim the object, the winner first.
    pub(super) fn claimants(&self, template: &Template) -> Vec<&Unit> {
        if self.scaled_on_hub(template).is_some() {
            return Vec::new();
        }
        let release = self.release_of(template);
        let claims = |unit: &&Unit| match &unit.policy {
            None => false,
            Some(policy) if unit.follows_releases(&template.key.namespace) => {
                release.as_ref().is_some_and(|namespace| self.unit_of_release(namespace, policy).is_some())
            }
            Some(policy) => {
                policy.claims(&template.body) && (policy.invalid.is_some() || unit.behaviour.copies(&template.body))
            }
        };
        let mut units: Vec<_> = self.units_of(&template.key.namespace).filter(claims).collect();
        // A namespace's limits bind its workloads, whichever objects a policy lists.
        if units.is_empty() && [kinds::QUOTA, "limitrange", kinds::BUDGET].contains(&&*template.kind.id) {
            let is_bound = |unit: &&Unit| {
                unit.behaviour.sums_quotas() && unit.policy.as_ref().is_some_and(|policy| policy.may_place_pods())
            };
            units.extend(self.units_of(&template.key.namespace).filter(is_bound));
        }
        units.sort_by_cached_key(|unit| {
            let decided = unit.decision.as_ref().filter(|decision| !decision.retired).map(|decision| decision.since);
            unit.policy.as_ref().map(|policy| policy.precedence(decided))
        });
        units
    }

    pub(super) fn targets(
        &self,
        template: &Arc<Template>,
        defaulted: &Defaulted,
        winner: Option<&Unit>,
        among: Among<'_>,
    ) -> BTreeMap<String, Target> {
        let key = &template.key;
        let is_planned = |cluster: &str| among.is_none_or(|among| among.contains(cluster));
        let mut targets = BTreeMap::new();
        if key.is_namespace() {
            for unit in self.units_of(&key.namespace) {
                let Some((policy, decision)) = unit.settled() else { continue };
                for cluster in decision.involved().into_iter().filter(|cluster| is_planned(cluster)) {
                    let adopt = placing::adopts(policy, decision, template, cluster) && &*key.name != "default";
                    targets.entry(cluster.to_owned()).or_insert_with(|| Target {
                        adaptation: Adaptation { has_default_level: !defaulted.is_empty(), ..Adaptation::default() },
                        ..dependency(template, &unit.name, adopt)
                    });
                }
            }
        } else if &*key.kind == kinds::DEFINITION {
            let needed = self.index.needed.get(&key.name).into_iter().flatten().filter(|(it, _)| is_planned(it));
            targets.extend(needed.map(|(cluster, decision)| (cluster.clone(), dependency(template, decision, false))));
        }
        let Some((unit, (policy, decision))) = winner.and_then(|unit| Some((unit, unit.settled()?))) else {
            return targets;
        };
        let mut shares = among
            .and_then(|among| shares::of_whole(template, decision, among))
            .unwrap_or_else(|| shares::of(template, decision, &unit.behaviour));
        if let Some(namespace) = self.release_of(template).filter(|_| unit.follows_releases(&key.namespace)) {
            let record = self.unit_of_release(&namespace, policy).and_then(|unit| unit.decision.as_ref());
            shares.retain(|(cluster, _)| record.is_some_and(|record| record.involves(cluster)));
        }
        let adaptations =
            self.follow_workloads(template, unit, &shares.iter().map(|(name, _)| *name).collect::<Vec<_>>());
        let declares_status = self.declares_status(&template.kind);
        let webhooks = self.webhooks_for(template);
        let is_awaited = self.index.skipped_webhooks.iter().any(|skipped| skipped.configuration == *key);
        let placed = shares.iter().filter_map(|(_, replicas)| *replicas).fold(0, u32::saturating_add);

        let planned = shares.into_iter().zip(adaptations).filter(|((cluster, _), _)| is_planned(cluster));
        let destinations = planned.filter_map(|((cluster, replicas), adaptation)| {
            let cluster = &self.peers.get(cluster)?.member.cluster;
            let defaulted = Arc::clone(defaulted);
            let adaptation =
                Adaptation { defaulted, webhooks: webhooks.clone(), declares_status, is_awaited, ..adaptation };
            Some(Destination { cluster, replicas, adaptation })
        });
        let inputs = placing::Inputs {
            template,
            policy,
            record: decision,
            decision: &unit.name,
            is_moving: unit.moving.is_some(),
            is_mistaken: unit.is_mistaken,
            unplaced: template.replicas().unwrap_or_default().saturating_sub(placed),
        };
        targets.append(&mut inputs.targets(destinations.collect()));
        self.enforce_pod_security(template, &mut targets);
        targets
    }

    fn date_rights(&self, key: &ObjectKey, wanted: &mut Wanted) {
        for target in wanted.targets.values_mut().filter(|target| rbac::is_rbac(&target.template.body)) {
            let revision = self.store.get(key).and_then(|stored| stored.resource_version.parse().ok());
            target.adaptation.rights_revision = revision.unwrap_or_default();
        }
    }

    /// A member's own Namespace has a level of its own, which the hub leaves alone.
    fn enforce_pod_security(&self, template: &Template, targets: &mut BTreeMap<String, Target>) {
        let is_workload = shares::pod_template_in(&template.kind, &template.body).is_some()
            && template.replicas() != Some(0)
            && !template.finished;
        let Some(stored) =
            is_workload.then(|| self.store.get(&ObjectKey::of_namespace(&template.key.namespace))).flatten()
        else {
            return;
        };
        let mut namespace = stored.template.body.clone();
        if !stored.defaulted.is_empty() {
            remove(&mut namespace, "/metadata/labels");
        }

        let violation = |body: &Value| (self.pod_security)(&namespace, shares::pod_template_in(&template.kind, body)?);
        let plain = violation(&template.body);
        for target in targets.values_mut().filter(|target| target.adaptation.refusal.is_none()) {
            let overridden = (!target.overrides.is_empty()).then(|| render::render("", target).ok()).flatten();
            let found = overridden.map_or_else(|| plain.clone(), |body| violation(&body));
            target.adaptation.refusal = found.map(|found| {
                format!("its pods violate the hub's {found}; correct it, or relabel the Namespace").into()
            });
        }
    }
}

impl Planner {
    pub(super) fn dirty_objects_of(&mut self, namespace: &str) {
        let objects = &mut self.dirty.objects;
        objects.extend(self.inputs.store.templates(namespace).iter().map(|template| template.key.clone()));
        let units = self.inputs.units.get(namespace).into_iter().flat_map(BTreeMap::values);
        for revision in units.flat_map(|unit| unit.staging.revisions.values()) {
            objects.extend(revision.objects.keys().map(|object| key_of(namespace, object)));
        }
        let mut last = Vec::new();
        for peer in self.inputs.peers.values() {
            let copies = peer.link.copies.lock();
            let keys = || within(&copies.entries, namespace).map(|(key, _)| key);
            // Most members have the same keys, and comparing them costs far less than inserting them.
            if !keys().eq(&last) {
                last = keys().cloned().collect();
                objects.extend(last.iter().cloned());
            }
        }
    }

    pub(super) fn plan_object(&mut self, key: &ObjectKey) {
        self.plan_copies(key, None);
    }

    /// Returns in how many clusters the object was planned.
    pub(super) fn plan_copies(&mut self, key: &ObjectKey, among: Among<'_>) -> usize {
        // The ordinals that one cluster has taken decide those of the others.
        let shares_ordinals = |unit: &Unit| unit.decision.as_ref().is_some_and(|it| !it.ordinal_blocks.is_empty());
        let is_coupled = &*key.kind == kinds::STATEFUL_SET && self.inputs.units_of(&key.namespace).any(shares_ordinals);
        let among = among.filter(|_| !is_coupled && !self.inputs.may_hand_over(key, among));

        // Read on both sides of the template, which the watch may withhold or release at any moment.
        let was_withheld = self.inputs.store.is_withheld(key);
        let (template, defaulted) =
            self.inputs.store.get(key).map(|stored| (stored.template, stored.defaulted)).unzip();
        let withheld = template.is_none() && (was_withheld || self.inputs.store.is_withheld(key));
        if let Some(template) = &template {
            self.notice_takeover(template);
        }
        self.fit_if_new(key, template.as_deref());
        if let Some(template) = &template {
            self.keep_in_place(template);
        }
        let claimants =
            template.as_ref().filter(|_| !key.is_namespace()).map(|template| self.inputs.claimants(template));
        let claimants = claimants.unwrap_or_default();
        let (winner, exists) = (claimants.first().copied(), template.is_some() || withheld);
        // An object with data gets copies only once a stored decision has considered where that data is.
        let is_stateful =
            winner.is_some() && template.as_ref().is_some_and(|template| self.inputs.is_stateful(template));
        let is_recorded = |(_, record): (_, &Record)| record.stateful.contains(&key.to_string());
        let deciding = winner.filter(|unit| !unit.follows_releases(&key.namespace));
        let is_new = is_stateful && deciding.and_then(Unit::settled).is_some_and(|settled| !is_recorded(settled));
        let is_unreviewed = winner.zip(template.as_ref()).is_some_and(|(unit, template)| unit.needs_review(template));
        let is_blocked = winner.is_some_and(|unit| unit.findings.review.blocked.contains_key(key));
        let needs_decision = (is_unreviewed || is_new && !is_blocked) && winner.is_some_and(|unit| !unit.writing);
        let is_handing_over =
            template.as_ref().is_some_and(|template| self.inputs.replicas_to_take_over(template).is_some());
        let placer = winner.or_else(|| self.inputs.former_claimant(key));
        let held = is_new
            || is_unreviewed
            || is_blocked
            || is_handing_over
            || template.as_ref().is_some_and(|template| self.is_release_held(template))
            || winner.is_some_and(|unit| unit.staging.scales.is_presumed(key) || unit.proposals.concern(key))
            || placer.is_some_and(|unit| unit.settled().is_none() || unit.writing && is_stateful);
        let defaulted = defaulted
            .filter(|_| key.is_namespace() || winner.is_some_and(|unit| unit.behaviour.omits_defaults()))
            .unwrap_or_default();
        let mut wanted = placer
            .and_then(|unit| self.inputs.staged(key, winner.and(template.as_ref()), &defaulted, unit, among))
            .unwrap_or_else(|| {
                let targets = template.as_ref().map_or_default(|it| self.inputs.targets(it, &defaulted, winner, among));
                Wanted { targets, ..Wanted::default() }
            });
        if let Some((_, record)) = winner.and_then(Unit::settled).filter(|(_, record)| !record.stateful.is_empty()) {
            wanted.untouched.extend(self.inputs.unidentified(record, key));
        }
        self.inputs.date_rights(key, &mut wanted);
        let has_old_copy = placer.is_some_and(|unit| {
            self.inputs.hand_over(key, unit, &mut wanted) || self.inputs.await_unfenced(key, unit, &mut wanted)
        });
        let definition = self.inputs.kind_of(key).and_then(|kind| kind.definition.clone());
        let definition = template.as_ref().map_or(definition, |template| template.kind.definition.clone());
        let placed = wanted.targets.iter().filter(|_| definition.is_some());
        let placed: Vec<_> = placed.map(|(name, target)| (name.clone(), Arc::clone(&target.decision))).collect();
        let is_custom = self.inputs.kind_of(key).is_some_and(|kind| kind.definition.is_some());
        let subject =
            Subject { key, template: template.as_deref(), exists, is_custom, winner, runs_once: wanted.runs_once };
        let concerns_neighbours = self.tell_members(&subject, (!held).then_some(wanted), among);

        let policies: Vec<_> = claimants.iter().filter_map(|unit| unit.policy.clone()).collect();
        self.note_conflict(key, &policies);
        self.note_handover(key, has_old_copy);
        self.note_unplaced(key, policies.is_empty() && template.as_deref().is_some_and(Template::needs_placement));
        self.index_release(key, template.as_deref(), !policies.is_empty());
        if let Some(definition) = definition.filter(|_| template.is_some() || !placed.is_empty()) {
            self.need(&definition, placed);
        }
        let lists = |unit: &Unit| {
            let record = unit.settled().filter(|_| !unit.writing).map(|(_, record)| record);
            record.is_some_and(|it| it.pinned.contains_key(&key.to_string()) || it.stateful.contains(&key.to_string()))
                || record.is_some() && unit.findings.templates.contains_key(key)
        };
        if needs_decision || template.is_none() && self.inputs.units_of(&key.namespace).any(lists) {
            self.dirty.namespaces.insert(Arc::clone(&key.namespace));
        }
        // In this round, before a move can end and take them away.
        if concerns_neighbours {
            self.dirty_objects_of(&key.namespace);
        }
        among.map_or(self.inputs.peers.len(), BTreeSet::len)
    }

    /// Without `wanted` the copies stay as they are. Returns whether that concerns the other objects of the namespace.
    fn tell_members(&self, subject: &Subject<'_>, mut wanted: Option<Wanted>, among: Among<'_>) -> bool {
        let key = subject.key;
        let follower = subject.winner.filter(|unit| unit.follows_releases(&key.namespace));
        let release = follower.and(subject.template).and_then(|template| self.inputs.release_of(template));
        let indivisible = subject.template.filter(|template| template.is_indivisible());
        let diversion = indivisible.and_then(|it| subject.winner?.settled()?.1.diversion(&key.to_string(), &it.uid));
        let (unclaimed, mut concerns_neighbours) = (Subject { winner: None, ..*subject }, false);
        for (name, peer) in self.inputs.peers_among(among) {
            let link = &peer.link;
            let is_reachable = peer.is_writable();
            if peer.is_purging() {
                link.want(key, None, is_reachable, &|copy, neighbours| purged(key, copy, neighbours));
            } else if peer.member.cluster.is_leaving()
                && wanted.as_ref().and_then(|it| it.targets.get(name)).is_some_and(|it| is_suspended(&it.template))
            {
                // The template of a stranded copy is suspended for the sake of later clusters.
                link.want(key, None, is_reachable, &|_, _| Want::Keep(Kept::Orphaned));
            } else if let Some(wanted) = wanted.as_mut().filter(|wanted| !wanted.untouched.contains(name)) {
                let subject = if wanted.withdrawn.contains(name) { &unclaimed } else { subject };
                let is_needed = release.as_ref().is_some_and(|namespace| peer.may_run(namespace));
                let is_deferred = wanted.deferred.contains(name);
                // A Job may have finished since its cluster was last read.
                let is_handed_over = wanted.is_handed_over && is_reachable && link.copies.lock().is_read();
                let is_recalled = diversion.is_some_and(|diversion| diversion.from.as_ref() == Some(name));
                let leftover: Otherwise<'_> = &|copy, neighbours| match self.inputs.leftover(subject, copy, neighbours)
                {
                    usual if peer.member.cluster.is_leaving() => left_behind(usual, copy, subject.runs_once),
                    // The hub has to record its end first, or it would run again.
                    Want::Wait(..) if has_ended_unrecorded(subject, copy) => Want::Hold,
                    Want::Leave(_) if is_deferred => Want::Keep(Kept::Staged),
                    Want::Wait(step, _) if is_recalled && !has_started(&copy.status) => Want::Leave(step),
                    Want::Wait(step, _) if is_handed_over => Want::Leave(step),
                    Want::Wait(_, successor) if is_needed => Want::Keep(Kept::Needed(successor)),
                    want => want,
                };
                concerns_neighbours |= link.want(key, wanted.targets.remove(name), is_reachable, leftover);
            }
        }
        concerns_neighbours
    }

    /// `policies` claim the object, the winner first.
    fn note_conflict(&mut self, key: &ObjectKey, policies: &[Arc<Policy>]) {
        self.inputs.index.conflicts.remove(key);
        if let [first, others @ ..] = policies {
            let tied = others.iter().filter(|other| other.spec.priority == first.spec.priority);
            let losers: Vec<_> = tied.map(|other| other.name.clone()).collect();
            if !losers.is_empty() {
                self.inputs.index.conflicts.insert(key.clone(), (first.name.clone(), losers));
            }
        }
    }

    /// Sends a definition to these clusters, each on behalf of a decision.
    pub(super) fn need(&mut self, definition: &Arc<str>, clusters: Vec<(String, Arc<str>)>) {
        let needed = self.inputs.index.needed.entry(Arc::clone(definition)).or_default();
        for (cluster, decision) in clusters {
            needed.entry(cluster).or_insert_with(|| {
                self.dirty.objects.insert(ObjectKey::new(&kinds::DEFINITION.into(), "", definition));
                decision
            });
        }
    }

    /// A workload that passes from one policy to another moves, although neither decision changes.
    fn notice_takeover(&mut self, template: &Template) {
        let key = &template.key;
        if template.replicas().is_none() || self.inputs.units_of(&key.namespace).nth(1).is_none() {
            return;
        }
        let Some(winner) = self.inputs.claimants(template).first().map(|unit| Arc::clone(&unit.name)) else { return };
        let is_taken = self.inputs.peers.values().any(|peer| {
            let copies = peer.link.copies.lock();
            copies.entries.get(key).and_then(|entry| entry.target()).is_some_and(|target| target.decision != winner)
        });
        let (now, units) =
            (self.inputs.now(), self.inputs.units.get_mut(&key.namespace).into_iter().flat_map(BTreeMap::values_mut));
        for unit in units.filter(|unit| is_taken && unit.name == winner) {
            unit.moving.get_or_insert(now);
        }
    }
}
