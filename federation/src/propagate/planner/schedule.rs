//! Keeps the stored decisions of a namespace in line with its policies and the fleet.

use std::cell::LazyCell;
use std::sync::Arc;

use futures::FutureExt;
use quorate_env::Backoff;
use serde_json::{Value, json};

use super::existing::Findings;
use super::{Inputs, Planner, Unit, UnitState};
use crate::client::{Client, Severity, record_event};
use crate::placement::DECISIONS;
use crate::placement::behaviour::RELEASE_SCOPES;
use crate::placement::decide::{Note, listed};
use crate::placement::decision::{self, Decision};
use crate::placement::policy::{Policy, PolicyName};
use crate::placement::record::Record;
use crate::propagate::decisions::next_record;
use crate::propagate::inputs::deletion::Disposal;
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::rollout::revision::key_of;
use crate::propagate::writes::outbox::{Slot, Written};
use crate::propagate::{FIELD_MANAGER, RETRY_MAX, RETRY_MIN};

/// Whether a cluster without ready nodes counts as lost.
fn counts_nodes(namespace: &str, unit: &Unit) -> bool {
    let fails_over = unit.policy.as_ref().is_some_and(|policy| policy.spec.failover_after().is_some());
    unit.behaviour.lost_without_nodes && fails_over && !namespace.is_empty()
}

impl Inputs {
    fn covering(&self, namespace: &str) -> Vec<Arc<Policy>> {
        let object = self.store.get(&ObjectKey::of_namespace(namespace));
        let is_shared = RELEASE_SCOPES.contains(&namespace);
        if object.is_none() && !is_shared {
            return Vec::new();
        }
        let of = |scope: String| {
            let from = self.policies.parsed.range(PolicyName { namespace: scope.clone(), name: String::new() }..);
            from.take_while(move |(name, _)| name.namespace == scope).map(|(_, policy)| policy)
        };
        let mut candidates: Vec<_> = of(String::new()).collect();
        if is_shared {
            candidates = self.policies.parsed.values().collect();
        } else {
            candidates.extend(of(namespace.to_owned()));
        }
        let follows_releases = |policy: &Policy| {
            let is_placing = policy.name.namespace.is_empty()
                || self.store.get(&ObjectKey::of_namespace(&policy.name.namespace)).is_some();
            is_shared && is_placing && policy.behaviour.allow_cluster_objects
        };
        let covers = |policy: &&Arc<Policy>| match policy.invalid {
            Some(_) => self.units.get(namespace).is_some_and(|units| units.contains_key(&policy.name)),
            None => {
                follows_releases(policy)
                    || (object.is_some() || namespace.is_empty())
                        && policy.covers(object.as_ref().map(|stored| &stored.template.body))
            }
        };
        candidates.into_iter().filter(covers).cloned().collect()
    }

    fn next_decision(&self, namespace: &str, unit: &Unit, findings: &mut Findings) -> Option<(Record, Vec<Note>)> {
        let decision = Decision { namespace: namespace.to_owned(), ..Decision::default() };
        let fresh = Record { decision, ..Record::default() };
        let renamed = self.follow_renames(unit.decision.as_ref().unwrap_or(&fresh), unit);
        let previous = &*renamed;
        let (mut record, notes) = match &unit.policy {
            None => (previous.retire(), Vec::new()),
            Some(policy) if policy.invalid.is_some() => {
                return Some((
                    Record { orphan: unit.disposal.orphans(), ..unit.decision.clone()? },
                    unit.notes.clone(),
                ));
            }
            Some(policy) if unit.follows_releases(namespace) => (self.mirror_clusters(policy, previous), Vec::new()),
            Some(policy) => self.advance(policy, previous, unit, findings),
        };
        unit.carry_rollout(
            &mut record,
            if counts_nodes(namespace, unit) { &self.fleets.serving } else { &self.fleets.all },
        );
        record.orphan = unit.disposal.orphans();
        record.moving =
            record.divided && (unit.moving.is_some() || unit.decision.is_some() && previous.moves_to(&record));
        record.retained.retain(|object, home| {
            let (kind, name) = object.split_once('/').unwrap_or_default();
            self.must_remember(&ObjectKey::new(&kind.into(), namespace, name), unit, home)
        });
        record.identities = self.identities(previous, &record, unit);
        let next = &mut record.decision;
        next.added = std::mem::take(&mut next.added).into_iter().filter(|(cluster, _)| next.assigns(cluster)).collect();
        let newest = LazyCell::new(|| self.store.templates(namespace).iter().map(|template| template.created).max());
        for new in next.clusters.iter().filter(|new| !previous.clusters.is_empty() && !previous.assigns(&new.name)) {
            // Even after the clock has been set back, no existing Job may count as younger, and so move.
            next.added.insert(new.name.clone(), self.hub.rest.env().clock.wall().as_second().max(newest.unwrap_or(0)));
        }
        if next.since == 0 && !next.retired {
            next.since = self.hub.rest.env().clock.wall().as_millisecond();
        }
        // A cluster that was assigned until now may still have a write on its way.
        next.former.retain(|cluster| {
            let holds =
                |peer: &super::Peer| !previous.former.contains(cluster) || !peer.is_vacated(namespace, &unit.name);
            self.peers.get(cluster).is_some_and(holds)
        });
        Some((record, notes))
    }

    fn advance(&self, policy: &Policy, previous: &Record, unit: &Unit, findings: &mut Findings) -> (Record, Vec<Note>) {
        let namespace = &previous.namespace;
        let (stateful, owners) = self.find_data(namespace, unit);
        let templates = self.templates_to_review(namespace, unit, policy);
        let inputs = next_record::Inputs {
            policy,
            previous,
            records: self.records(namespace).collect(),
            fleet: &self.fleets.all,
            serving: counts_nodes(namespace, unit).then_some(&self.fleets.serving),
            stateful,
            templates: &templates,
            sites: self.existing(namespace, &templates),
        };

        let next_record::Outcome { mut record, notes, review, warnings } = inputs.decide();
        let templates = templates.into_iter().map(|template| (template.key.clone(), template)).collect();
        *findings = Findings { templates, review, warnings };

        record.owners = owners;
        if record.divided && policy.behaviour.has_dependents_follow() {
            record.assign_ordinal_blocks();
        }
        if record.divided && record.clusters == previous.clusters {
            unit.proposals.apply(&mut record);
        }
        for (object, diversion) in std::mem::take(&mut record.diverted) {
            if self.store.get(&key_of(namespace, &object)).is_some_and(|it| it.template.uid == diversion.uid) {
                let diversion = self.settled_diversion(&record, &object, &diversion).unwrap_or(diversion);
                record.diverted.insert(object, diversion);
            }
        }
        record.limits.retain(|object, _| {
            let (kind, name) = object.split_once('/').unwrap_or_default();
            let exists = self.store.get(&ObjectKey::new(&kind.into(), namespace, name)).is_some();
            exists && policy.behaviour.move_unschedulable_after().is_some()
        });
        (record, notes)
    }
}

impl Planner {
    pub(super) fn schedule(&mut self, namespace: &Arc<str>) {
        let covering = self.inputs.covering(namespace);
        let units = self.inputs.units.entry(Arc::clone(namespace)).or_default();
        for unit in units.values_mut() {
            unit.policy = None;
        }
        for policy in covering {
            let new = || Unit { name: decision::name(&policy.name, namespace).into(), ..Unit::default() };
            let unit = units.entry(policy.name.clone()).or_insert_with(new);
            unit.behaviour = Arc::clone(&policy.behaviour);
            unit.policy = Some(policy);
        }
        for (name, unit) in units.iter_mut() {
            let recorded = unit.decision.as_ref().is_some_and(|record| record.orphan);
            unit.disposal = match self.inputs.policies.safeguards.get(name) {
                Some(safeguards) => safeguards.disposal,
                None if unit.disposal.orphans() || recorded => Disposal::Orphan,
                None => Disposal::Delete,
            };
            if self.persisted.undecodable.contains(&*unit.name) {
                let message =
                    format!("the hub cannot decode PlacementDecision {}; delete it to decide anew", unit.name);
                unit.notes = vec![Note::new("Invalid", message)];
            }
        }
        self.dirty.policy_statuses.extend(units.keys().cloned());
        units.retain(|_, unit| unit.policy.is_some() || unit.decision.is_some() || unit.writing);
        let is_idle = |unit: &Unit| !unit.writing && !self.persisted.undecodable.contains(&*unit.name);
        let idle: Vec<_> = units.iter().filter(|(_, unit)| is_idle(unit)).map(|(name, _)| name.clone()).collect();
        if units.is_empty() {
            self.inputs.units.remove(namespace);
        }
        let mut has_lookups = false;
        for name in idle {
            let mut findings = Findings::default();
            let Some((next, notes)) =
                self.inputs.next_decision(namespace, &self.inputs.units[namespace][&name], &mut findings)
            else {
                continue;
            };
            let policy = self.inputs.policies.object(&name);
            let rest = self.inputs.hub.rest.clone();
            let old = &self.inputs.units[namespace][&name].findings.review;
            has_lookups |= !old.lookups.is_empty() || !findings.review.lookups.is_empty();
            self.dirty.objects.extend(old.blocked.keys().cloned());
            let warnings = std::mem::take(&mut findings.warnings);

            let Some(unit) = self.unit(namespace, &name) else { continue };
            (unit.notes, unit.staging.proposed) = (notes, None);
            unit.findings = findings;
            unit.trim_staging(namespace);
            let is_stored =
                unit.decision.as_ref() == Some(&next) && unit.state != UnitState::Missing && !next.is_finished();
            let fitted = unit.proposals.event();
            unit.proposals.hand_over(!is_stored);
            if is_stored {
                continue;
            }
            unit.writing = true;
            if unit.state == UnitState::Missing {
                unit.state = UnitState::Unreported;
            }
            // The first decisions of a ClusterPlacement can number thousands, and say nothing that its status does not.
            let moved = unit.decision.as_ref().map_or(!name.namespace.is_empty(), |old| old.clusters != next.clusters);
            let message = if moved { Some(describe(&next)) } else { fitted.map(|(_, message)| message) };
            let write = store(rest, Arc::clone(&unit.name), next, policy, message, warnings);
            self.outbox.push(Slot::Decision(Arc::clone(namespace), name), write.boxed());
        }
        if has_lookups {
            self.request_lookups(namespace);
        }
        self.strand_released(namespace);
    }

    /// Lets a policy decide again once its undecodable decision is gone.
    pub(super) fn forget_undecodable(&mut self) {
        let Some(decisions) = self.watches.decisions.as_ref().filter(|decisions| decisions.is_synced()) else { return };
        let before = self.persisted.undecodable.len();
        self.persisted.undecodable.retain(|name| decisions.get("", name).is_some());
        if self.persisted.undecodable.len() < before {
            self.dirty_all_namespaces();
        }
    }

    pub(super) fn decision_written(&mut self, namespace: Arc<str>, policy: &PolicyName, written: Written) {
        let now = self.inputs.now();
        let Some(unit) = self.unit(&namespace, policy) else { return };
        unit.writing = false;
        if let Written::Stored(stored, generation) = written {
            if unit.decision.as_ref().is_some_and(|old| old.moves_to(&stored)) {
                unit.moving = Some(now);
            }
            (unit.decision, unit.generation) = (Some(*stored), generation);
        } else {
            (unit.decision, unit.state) = (None, UnitState::Unreported);
        }
        unit.trim_staging(&namespace);
        let is_followed = unit.behaviour.allow_cluster_objects;
        self.dirty.namespaces.extend(RELEASE_SCOPES.into_iter().filter(|_| is_followed).map(Arc::from));
        self.dirty.namespaces.insert(namespace);
    }
}

fn describe(decision: &Record) -> String {
    let clusters = listed(decision.clusters.iter().map(|assignment| &assignment.name), ", ");
    match decision.namespace.as_str() {
        "" => format!("cluster-scoped objects are placed in {clusters}"),
        namespace => format!("namespace {namespace} is placed in {clusters}"),
    }
}

/// Retries until it succeeds: a write with an unknown fate must not be followed by a different one.
async fn store(
    rest: Client,
    name: Arc<str>,
    decision: Record,
    policy: Option<Arc<Value>>,
    message: Option<String>,
    warnings: Vec<String>,
) -> Written {
    let path = DECISIONS.path("", &name);
    let object = json!({"apiVersion": DECISIONS.api_version, "kind": DECISIONS.kind, "metadata": {"name": name}, "spec": decision});
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rest.env().random.clone());
    let stored = loop {
        let result = if decision.is_finished() {
            rest.delete(&path, None).await.map(|()| None)
        } else {
            rest.apply(&path, FIELD_MANAGER, &object).await.map(Some)
        };
        match result {
            Ok(Some(stored)) => break stored,
            Ok(None) => return Written::Done,
            Err(error) => tracing::warn!(%error, decision = %name, "retrying to store a placement decision"),
        }
        rest.env().clock.sleep(backoff.next_delay()).await;
    };
    if let Some(policy) = policy.filter(|_| !decision.clusters.is_empty()) {
        if let Some(message) = message {
            let severity = if decision.reason == "FailedOver" { Severity::Warning } else { Severity::Normal };
            record_event(&rest, &policy, severity, &decision.reason, &message).await;
        }
        if !warnings.is_empty() {
            record_event(&rest, &policy, Severity::Warning, "OutdatedClaim", &listed(warnings, ". ")).await;
        }
    }
    Written::Stored(Box::new(decision), stored["metadata"]["generation"].as_i64().unwrap_or_default())
}
