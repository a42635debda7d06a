//! The one task that owns the decisions. It never waits for a member, and its writes to the hub run beside it.
//!
//! The modules below gather facts from the watches and carry out the results. The decisions between the two are pure
//! functions of typed inputs, in [`super::decisions`] and [`crate::placement`].

mod accounts;
mod autoscalers;
mod data;
mod departures;
mod dependents;
mod existing;
mod health;
mod jobs;
mod leftover;
mod loads;
mod members;
mod mistakes;
mod moves;
mod panics;
mod policies;
mod quotas;
mod releases;
mod review;
mod revisions;
mod rollouts;
mod scales;
mod schedule;
mod status;
mod targets;
mod tombstones;
mod unplaced;
mod unschedulable;
mod versions;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_env::Scope;
use quorate_env::clock::Instant;
use quorate_env::contain::Quarantine;
use serde_json::Value;

use self::members::{Fleets, Peer};
use self::policies::Policies;
use super::inputs::deletion::Disposal;
use super::inputs::kinds::{self, DEFINITIONS, ObjectKey};
use super::inputs::restore;
use super::inputs::store::Store;
use super::inputs::webhook::Skipped;
use super::rollout::revision;
use super::status::report::Report;
use super::writes::outbox::{Outbox, Slot, Written};
use super::{Changed, Dirty, Hub};
use crate::autoscaled::Autoscaled;
use crate::client::{Client, Error};
use crate::config::PodSecurity;
use crate::fetch::Fetch;
use crate::members::Registry;
use crate::object::{self, Meta};
use crate::placement::DECISIONS;
use crate::placement::behaviour::{Behaviour, RELEASE_SCOPES};
use crate::placement::decide::Note;
use crate::placement::decision;
use crate::placement::policy::{Policy, PolicyName};
use crate::placement::record::Record;
use crate::watcher::{Cache, Source};

/// How often timers are checked: failover, failback and moves.
const TICK: Duration = Duration::from_millis(500);
/// The least time between two rounds of reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new leader waits for the members' copies before it writes a status that lacks some.
const WARM_UP: Duration = Duration::from_secs(10);
/// The longest that a long round of planning delays the next look at the clusters' health.
const MAX_HEALTH_DELAY: Duration = Duration::from_secs(10);

/// What the hub has of a unit's PlacementDecision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum UnitState {
    /// It lacks the unit's report: the decision is new or deleted, or its status has still to be written.
    #[default]
    Unreported,
    /// The unit's report is stored, or on its way.
    Reported,
    /// A write of the status found that a user has deleted the object. The decision is stored again, even if unchanged.
    Missing,
}

/// One policy in one namespace.
#[derive(Debug, Default)]
struct Unit {
    name: Arc<str>,
    /// `None` once the policy is gone, or no longer covers the namespace.
    policy: Option<Arc<Policy>>,
    behaviour: Arc<Behaviour>,
    proposals: unschedulable::Proposals,
    staging: rollouts::Staging,
    /// As stored. Nothing acts on a decision before it is.
    decision: Option<Record>,
    generation: i64,
    state: UnitState,
    /// The next decision is on its way to the hub. This can be so in any state, since a write of the status runs beside it.
    writing: bool,
    notes: Vec<Note>,
    findings: existing::Findings,
    /// The parts of the policy that match nothing.
    mistakes: Vec<Note>,
    /// The policy reports a mistake, and so deletes nothing.
    is_mistaken: bool,
    disposal: Disposal,
    /// Since when old copies wait for their replacements.
    moving: Option<Instant>,
    /// Since when the replacements are ready, while the old copies wait for the traffic of exports to leave them.
    handover: Option<Instant>,
    /// The note on Services without endpoints. It does not depend on the copies, and so outlasts their changes.
    service_gaps: OnceLock<Option<Note>>,
    report: Report,
}

/// By namespace.
type Units = BTreeMap<Arc<str>, BTreeMap<PolicyName, Unit>>;

/// Where the inputs of decisions are gathered from. Its methods only read: they have no outbox, and mark nothing as dirty.
struct Inputs {
    hub: Arc<Hub>,
    members: Registry,
    store: Store,
    policies: Policies,
    peers: BTreeMap<String, Peer>,
    fleets: Fleets,
    units: Units,
    index: Index,
    pod_security: PodSecurity,
}

/// What the planning of one object has found out that concerns others.
#[derive(Default)]
struct Index {
    /// For an object that several policies claim at one priority: the winner, and the others.
    conflicts: BTreeMap<ObjectKey, (PolicyName, Vec<PolicyName>)>,
    /// For each definition, the clusters that were sent objects of its kind, and by which decision.
    needed: BTreeMap<Arc<str>, BTreeMap<String, Arc<str>>>,
    released: BTreeMap<ObjectKey, releases::Released>,
    skipped_webhooks: Vec<Skipped>,
    /// The Jobs, CronJobs and Pods that are changing clusters.
    handovers: BTreeSet<ObjectKey>,
}

/// The hub's objects that are neither templates nor policies.
struct Watches {
    definitions: Cache,
    webhook_configurations: [Cache; 2],
    /// Where an administrator confirms a restore.
    confirmations: Cache,
    anchors: Cache,
    /// Watched only to notice that a user has deleted one that does not decode.
    decisions: Option<Cache>,
}

/// What the hub has stored or is about to, so that no write is repeated.
#[derive(Default)]
struct Persisted {
    /// By the UID of the deleted template.
    chores: BTreeMap<String, tombstones::Chore>,
    review: Option<Value>,
    policy_statuses: BTreeMap<PolicyName, Value>,
    /// How many Secrets each revision has, by its id.
    revisions: BTreeMap<String, usize>,
    /// The names of the decisions that do not decode. Replacing one could move or delete its copies.
    undecodable: BTreeSet<String>,
}

/// Keeps the [`Inputs`] current, and carries out what follows from them.
pub(super) struct Planner {
    inputs: Inputs,
    watches: Watches,
    persisted: Persisted,
    /// Taken from the inbox, or added by the planner itself.
    dirty: Dirty,
    outbox: Outbox,
    /// The namespaces whose planning has panicked.
    quarantine: Arc<Quarantine<Arc<str>>>,
    fitting: unschedulable::Fitting,
    unplaced: unplaced::Unplaced,
    autoscaled: Autoscaled,
    fetch: Fetch,
    scope: Scope,
}

/// Reads the stored decisions, and names those that do not decode. They are not watched: the leader is their only writer.
async fn load_units(rest: &Client, members: &Registry) -> Result<(Units, BTreeSet<String>), Error> {
    let (mut units, mut undecodable) = (Units::new(), BTreeSet::new());
    for object in rest.list(&DECISIONS, "", "").await?.items {
        let (Ok(meta), Ok(stored)) = (Meta::of(&object), object::spec::<Record>(&object)) else {
            undecodable.insert(crate::watcher::key(&object).1);
            continue;
        };
        let (namespace, policy) = (stored.namespace.as_str().into(), stored.placement.clone());
        let staging = match &stored.rollout {
            Some(progress) => revisions::load(rest, progress).await?,
            None => rollouts::Staging::default(),
        };
        let unit = Unit {
            staging,
            name: decision::name(&policy, &stored.namespace).into(),
            generation: meta.generation,
            moving: stored.moving.then(|| members.now()),
            decision: Some(stored),
            report: object::status(&object).unwrap_or_default(),
            state: UnitState::Reported,
            ..Unit::default()
        };
        if meta.name == *unit.name {
            units.entry(namespace).or_default().insert(policy, unit);
        }
    }
    Ok((units, undecodable))
}

impl Inputs {
    /// The time by which moves are measured.
    fn now(&self) -> Instant {
        self.members.now()
    }
}

impl Planner {
    pub(super) async fn load(
        rest: &Client,
        members: &Registry,
        autoscaled: Autoscaled,
        fetch: Fetch,
        pod_security: PodSecurity,
        scope: &Scope,
    ) -> Result<Self, Error> {
        let hub = Arc::new(Hub::new(rest).await?);
        let (units, undecodable) = Box::pin(load_units(rest, members)).await?;
        let revisions = revision::list(rest).await?;

        let marker = Arc::clone(&hub);
        let changed = move |_: Option<&_>| marker.mark(|dirty| dirty.definitions = true);
        let watches = Watches {
            definitions: Source::new(rest, DEFINITIONS).cache(scope, changed),
            webhook_configurations: webhooks::watch(&hub, scope),
            confirmations: restore::source(rest).cache(scope, |_| {}),
            anchors: restore::anchor_source(rest).cache(scope, |_| {}),
            decisions: (!undecodable.is_empty()).then(|| Source::new(rest, DECISIONS).cache(scope, |_| {})),
        };
        let inputs = Inputs {
            members: members.clone(),
            store: Store::new(&hub, scope),
            policies: Policies::watch(&hub, scope),
            peers: BTreeMap::new(),
            fleets: Fleets::default(),
            units,
            index: Index::default(),
            pod_security,
            hub,
        };

        Ok(Self {
            inputs,
            watches,
            persisted: Persisted { revisions, undecodable, ..Persisted::default() },
            dirty: Dirty::default(),
            outbox: Outbox::default(),
            quarantine: Arc::new(Quarantine::new("placement", &rest.env().clock)),
            fitting: unschedulable::Fitting::default(),
            unplaced: BTreeMap::new(),
            autoscaled,
            fetch,
            scope: scope.clone(),
        })
    }

    /// Waits for the hub's templates and policies.
    async fn synchronize(&mut self) {
        for cache in self
            .inputs
            .policies
            .caches()
            .into_iter()
            .chain([self.watches.definitions.clone()])
            .chain(self.watches.webhook_configurations.clone())
        {
            cache.synced().await;
        }
        self.inputs.store.follow(&self.watches.definitions.all());
        while !self.inputs.store.is_loaded() {
            self.inputs.hub.wake.notified().await;
        }
        self.inherit_workloads();
        self.dirty.all_policies = true;
        self.read_policies();
        self.dirty_all_namespaces();
    }

    pub(super) async fn run(&mut self) {
        let hub = Arc::clone(&self.inputs.hub);
        let mut members = self.inputs.members.subscribe();
        let clock = &hub.rest.env().clock;
        self.synchronize().await;
        let started = clock.now();
        let (mut next_tick, mut next_report, mut warm) = (started, started, false);
        let mut next_health = started;
        loop {
            let now = clock.now();
            let is_tick = now >= next_tick;
            let reads_health = is_tick && now >= next_health;
            if is_tick {
                self.read_members(reads_health);
                self.check_moves();
                self.check_unschedulable();
                next_tick = now + TICK;
            }
            warm = warm || now > started + WARM_UP || self.inputs.peers.values().all(Peer::is_known);
            // A rebalance is served only once, so it must see what was done just before it, such as the end of a drain.
            if self.read_changes() {
                self.read_members(true);
            }
            let copies = self.plan();
            tracing::trace!(copies, "planned");
            // A change of health reviews every decision. Back to back, that would starve the probes and so cause more.
            if reads_health {
                next_health = clock.now() + MAX_HEALTH_DELAY.min((clock.now() - now) * 4);
            }
            self.tend(is_tick);
            if warm && now >= next_report {
                let dependents = self.write_statuses();
                tracing::trace!(dependents, "reported");
                // A round that takes long is repeated less often.
                next_report = clock.now() + REPORT_INTERVAL.max((clock.now() - now) * 4);
            }
            let has_reports = !self.dirty.reports.is_empty()
                || !self.dirty.partial_reports.is_empty()
                || !self.dirty.statuses.is_empty()
                || !self.dirty.policy_statuses.is_empty();
            if !self.dirty.namespaces.is_empty() || !self.dirty.objects.is_empty() || self.dirty.webhooks {
                hub.wake.notify_one();
            }
            tokio::select! {
                () = hub.wake.notified() => {}
                Ok(()) = members.changed() => next_tick = next_tick.min(now + REPORT_INTERVAL),
                () = clock.sleep_until(if warm && has_reports { next_tick.min(next_report) } else { next_tick }) => {}
                (slot, written) = self.outbox.next() => self.written(slot, written),
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Follows up on deletions, a restore and rollouts, which all depend on a finished plan.
    fn tend(&mut self, is_tick: bool) {
        if std::mem::take(&mut self.dirty.tombstones) || is_tick {
            self.tend_tombstones();
        }
        if is_tick {
            self.forget_undecodable();
            self.unblock_policies();
            self.follow_anchor();
            self.review_restore();
            self.tend_rollouts();
            self.check_handovers();
            self.warn_of_unplaced();
            self.release_clusters();
        }
    }

    /// Empties the inbox. Returns whether a rebalance is requested.
    fn read_changes(&mut self) -> bool {
        let new = std::mem::take(&mut *self.inputs.hub.inbox.lock());
        if new.definitions {
            self.inputs.store.follow(&self.watches.definitions.all());
        }
        if std::mem::take(&mut self.dirty.all_reports) {
            self.dirty.reports.extend(self.inputs.units.keys().cloned());
        }
        if !new.claims.is_empty() {
            let has_data = |unit: &Unit| {
                let record = unit.decision.as_ref();
                record.is_some_and(|it| it.pinned.len() + it.owners.len() + it.retained.len() > 0)
                    || !unit.findings.templates.is_empty()
                    || unit.notes.iter().any(|note| note.reason == "ClaimsPinned")
            };
            let concerned = self.inputs.units.iter().filter(|(_, units)| units.values().any(has_data));
            for (namespace, _) in concerned {
                self.dirty.sites.entry(Arc::clone(namespace)).or_default().extend(new.claims.iter().cloned());
            }
        }
        for (key, reference) in new.unreadable {
            self.report_panic(key, vec![Arc::new(reference)]);
        }
        self.inputs.policies.wide_mistakes.clear();
        self.dirty.tombstones |= new.tombstones;
        self.dirty.all_policies |= new.all_policies;
        self.dirty.policies.extend(new.policies);
        self.dirty.namespaces.extend(new.namespaces);
        self.dirty.objects.extend(new.objects);
        for (key, clusters) in new.copies {
            self.dirty.copies.entry(key).or_default().extend(clusters);
        }
        for (namespace, clusters) in new.sites {
            self.dirty.sites.entry(namespace).or_default().extend(clusters);
        }
        self.dirty.statuses.extend(new.statuses);
        self.dirty.reports.extend(new.reports);
        for (namespace, changed) in new.partial_reports {
            self.dirty.report(&namespace, changed);
        }
        self.dirty.webhooks |= new.webhooks;
        self.read_policies()
    }

    /// Works off everything that changes what the members should have. Returns how many copies it has planned.
    fn plan(&mut self) -> usize {
        self.dirty.namespaces.extend(self.quarantine.release_due());
        self.plan_changed_clusters();
        self.plan_changed_sites();
        let concerns_webhooks =
            |key: &ObjectKey| &*key.kind == kinds::SERVICE || kinds::is_webhook_configuration(&key.kind);
        let reviews_webhooks = std::mem::take(&mut self.dirty.webhooks)
            || !self.dirty.namespaces.is_empty()
            || self.dirty.objects.iter().any(concerns_webhooks);
        for namespace in std::mem::take(&mut self.dirty.namespaces) {
            self.for_namespace(&namespace, |planner| {
                planner.schedule(&namespace);
                planner.review_mistakes(&namespace);
                planner.take_first_revisions(&namespace);
                planner.read_first_scales(&namespace);
                planner.dirty_objects_of(&namespace);
            });
            self.dirty.reports.insert(namespace);
        }
        if reviews_webhooks {
            self.review_webhooks();
        }

        let mut planned = 0;
        while let Some((key, clusters)) = self.next_object() {
            planned += self.for_object(&key, |planner| planner.plan_copies(&key, clusters.as_ref())).unwrap_or(0);
            for unit in self.inputs.units.get_mut(&key.namespace).into_iter().flat_map(BTreeMap::values_mut) {
                unit.staging.is_current = false;
            }
            self.dirty.report(&key.namespace, Changed::Templates);
            self.dirty.statuses.insert(key);
        }
        planned
    }

    /// With the clusters to plan it in, unless those are all.
    fn next_object(&mut self) -> Option<(ObjectKey, Option<BTreeSet<String>>)> {
        let Some(key) = self.dirty.objects.pop_first() else {
            return self.dirty.copies.pop_first().map(|(key, clusters)| (key, Some(clusters)));
        };
        self.dirty.copies.remove(&key);
        Some((key, None))
    }

    /// Returns whether a rebalance is requested.
    fn read_policies(&mut self) -> bool {
        if std::mem::take(&mut self.dirty.all_policies) {
            self.dirty.policies.extend(self.inputs.policies.names());
        }

        let mut is_rebalanced = false;
        for name in std::mem::take(&mut self.dirty.policies) {
            let Some(change) = self.inputs.policies.refresh(&name) else { continue };
            is_rebalanced |= change.is_rebalanced;
            self.persisted.policy_statuses.remove(&name);

            if change.concerns_releases {
                self.dirty.namespaces.extend(RELEASE_SCOPES.map(Arc::from));
            }
            if name.namespace.is_empty() {
                self.dirty_all_namespaces();
            } else {
                self.dirty.namespaces.insert(name.namespace.as_str().into());
            }
            self.dirty.policy_statuses.insert(name);
        }
        is_rebalanced
    }

    fn dirty_all_namespaces(&mut self) {
        self.dirty
            .namespaces
            .extend(self.inputs.store.namespaces().into_iter().chain(self.inputs.units.keys().cloned()));
    }

    fn unit(&mut self, namespace: &str, policy: &PolicyName) -> Option<&mut Unit> {
        self.inputs.units.get_mut(namespace)?.get_mut(policy)
    }

    fn written(&mut self, slot: Slot, written: Written) {
        match (slot, written) {
            (Slot::Decision(namespace, policy), written) => self.decision_written(namespace, &policy, written),
            (Slot::DecisionStatus(namespace, policy), Written::Failed(error)) => {
                if let Some(unit) = self.unit(&namespace, &policy) {
                    unit.state = if error.is_not_found() { UnitState::Missing } else { UnitState::Unreported };
                    self.dirty.namespaces.insert(namespace);
                }
            }
            (Slot::PolicyStatus(policy), Written::Failed(_)) => {
                self.persisted.policy_statuses.remove(&policy);
                self.dirty.policy_statuses.insert(policy);
            }
            (Slot::Tombstone(uid, _), written) => self.tombstone_written(&uid, &written),
            (Slot::Webhooks(_), Written::Failed(_)) => self.dirty.webhooks = true,
            (Slot::Scale(key), Written::Failed(_)) => drop(self.dirty.reports.insert(key.namespace)),
            (Slot::Revision(id, owner), written) => self.revision_written(&id, owner, &written),
            (Slot::Stranded(key), Written::Failed(_)) => drop(self.dirty.namespaces.insert(key.namespace)),
            (Slot::Review, Written::Failed(_)) => self.persisted.review = None,
            (Slot::Status(key), Written::Failed(_)) => drop(self.dirty.statuses.insert(key)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
