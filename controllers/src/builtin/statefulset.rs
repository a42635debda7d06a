//! StatefulSets: pods with numbers, names and volumes that outlive them, made and replaced in order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_api::selector::LabelSelector;
use quorate_env::Env;
use serde_json::Value;

use self::backoff::Backoff;
use super::revisions::{self, Begun, HASH_LABEL};
use super::{look_when_available, owners_of};
use crate::body::Body;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{ControllerRevision, Pod, Projected, StatefulSet, StatefulSetStatus};
use crate::plan::{Action, Plan, Target};

mod backoff;
mod identity;
mod order;
mod retention;
#[cfg(test)]
mod tests;

#[derive(Clone, Debug)]
struct Observed {
    set: Arc<StatefulSet>,
    pods: Vec<Arc<Pod>>,
    revisions: Vec<Arc<ControllerRevision>>,
    /// Names of the volume claims that may be the set's.
    claims: BTreeSet<String>,
}

/// A template with the name of its revision.
#[derive(Clone, Debug)]
struct Version {
    name: String,
    template: Value,
}

/// The set with its pods in their places.
#[derive(Debug)]
struct Row<'a> {
    set: &'a StatefulSet,
    claims: &'a BTreeSet<String>,
    current: Version,
    update: Version,
    /// By number, of those that are wanted.
    seats: BTreeMap<i32, Arc<Pod>>,
    /// Pods of numbers that are no longer wanted, the highest first.
    condemned: Vec<Arc<Pod>>,
    now: Timestamp,
}

/// Keys are StatefulSets.
pub(super) struct StatefulSets {
    backoff: Backoff,
}

pub(super) fn controller(env: &Env) -> StatefulSets {
    StatefulSets { backoff: Backoff::new(env.clock.clone()) }
}

impl Controller for StatefulSets {
    fn name(&self) -> &'static str {
        "statefulset"
    }

    fn account(&self) -> &'static str {
        "statefulset-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::StatefulSet, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::StatefulSet(delta) => vec![delta.key.clone()],
            Change::Pod(delta) => owners_of(delta, Kind::StatefulSet, |pod| {
                cache.stateful_sets.selecting(pod, |set| selector(set).matches(pod.labels()))
            }),
            Change::ControllerRevision(delta) => owners_of(delta, Kind::StatefulSet, |_| Vec::new()),
            Change::PersistentVolumeClaim(delta) => {
                let namespace = delta.key.namespace.as_deref().unwrap_or_default();
                let sets =
                    identity::possible_sets(&delta.key.name).filter_map(|set| cache.stateful_sets.find(namespace, set));
                sets.filter(|set| identity::names_claim(set, &delta.key.name)).map(|set| set.key()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let Some(observed) = observe(&pass, &key) else { return Ok(Plan::nothing()) };
            let plan = retention::amend(plan(&observed, pass.now), &observed, &pass.cache);
            Ok(self.backoff.amend(plan, &observed.set, &pass.cache))
        })
    }
}

fn selector(set: &StatefulSet) -> LabelSelector {
    super::selector_of(&set.spec.selector)
}

fn observe(pass: &Pass, key: &ObjectKey) -> Option<Observed> {
    let set = pass.cache.stateful_sets.get(key)?;
    let selector = selector(&set);
    let mut pods = pass.cache.pods.claimable(&*set, |pod| selector.matches(pod.labels()));
    pods.retain(|pod| identity::ordinal(&set, pod).is_some());
    let revisions = revisions::concerning(&pass.cache, &*set, &selector);
    let stems = set.spec.volume_claim_templates.iter().map(|template| identity::claim_name(template, set.name()));
    let claims = stems.flat_map(|stem| pass.cache.claims.prefixed(set.namespace(), &format!("{stem}-")));
    let claims = claims.map(|own| own.name().to_owned()).collect();
    Some(Observed { set, pods, revisions, claims })
}

fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let set = observed.set.as_ref();
    // Its history goes, or is left to its successor: a revision written now would be found beside that.
    if set.is_deleting() {
        let pods = observed.pods.iter().filter(|pod| pod.is_controlled_by(set.uid())).cloned().collect();
        let row = Row::new(observed, set.status.update_revision.clone(), pods, now);
        return Plan::of(report(&row).into_iter().collect());
    }
    let in_use = |revision: &ControllerRevision| {
        let name = revision.name();
        let carried = |pod: &Arc<Pod>| pod.labels().get(HASH_LABEL).is_some_and(|own| own == name);
        name == set.status.current_revision || observed.pods.iter().any(carried)
    };
    let owner = revisions::Owner {
        kind: Kind::StatefulSet,
        object: set,
        template: &set.spec.template,
        collisions: set.status.collision_count,
        limit: set.spec.revision_history_limit,
    };
    let begun = revisions::begin(&owner, &selector(set), &observed.pods, &observed.revisions, in_use);
    let Begun { mut plan, pods, history } = match begun {
        Ok(begun) => begun,
        Err(plan) => return plan,
    };
    let row = Row::new(observed, history.name, pods, now);
    plan.actions.extend(order::steps(&row));
    plan.actions.extend(report(&row));
    look_when_available(&mut plan, row.seats.values(), set.spec.min_ready_seconds, now);
    plan
}

impl<'a> Row<'a> {
    fn new(observed: &'a Observed, update: String, pods: Vec<Arc<Pod>>, now: Timestamp) -> Self {
        let set = observed.set.as_ref();
        let update = Version { name: update, template: set.spec.template.clone() };
        let stored = observed.revisions.iter().find(|revision| revision.name() == set.status.current_revision);
        let current = stored.map_or_else(
            || update.clone(),
            |revision| Version { name: revision.name().to_owned(), template: revisions::template_of(revision) },
        );
        let mut seats = BTreeMap::new();
        let mut condemned = Vec::new();
        for pod in pods {
            let number = identity::ordinal(set, &pod).unwrap_or(-1);
            if wanted(set).contains(&number) {
                seats.insert(number, pod);
            } else {
                condemned.push(pod);
            }
        }
        condemned.sort_by_key(|pod| std::cmp::Reverse(identity::ordinal(set, pod)));
        Self { set, claims: &observed.claims, current, update, seats, condemned, now }
    }

    fn is_healthy(pod: &Pod) -> bool {
        pod.status.phase == "Running" && pod.is_ready() && !pod.is_deleting()
    }

    fn is_available(&self, pod: &Pod) -> bool {
        Self::is_healthy(pod) && pod.availability(self.set.spec.min_ready_seconds, self.now).is_ok()
    }
}

/// The numbers that there are to be.
fn wanted(set: &StatefulSet) -> Range<i32> {
    set.first_ordinal()..set.first_ordinal().saturating_add(set.replicas())
}

fn revision_of(pod: &Pod) -> &str {
    pod.labels().get(HASH_LABEL).map_or("", String::as_str)
}

/// Writes the status if it has changed.
fn report(row: &Row<'_>) -> Option<Action> {
    let status = status(row);
    let target = Target::namespaced(Kind::StatefulSet.resource(), row.set.namespace(), row.set.name());
    (status != row.set.status).then(|| Action::merge_status(target, patch(row.set, &status)))
}

fn status(row: &Row<'_>) -> StatefulSetStatus {
    let pods: Vec<&Arc<Pod>> = row.seats.values().chain(&row.condemned).collect();
    let count = |wanted: &dyn Fn(&Pod) -> bool| {
        i32::try_from(pods.iter().filter(|pod| wanted(pod)).count()).unwrap_or(i32::MAX)
    };
    // As upstream, a terminating pod counts until it ceases to be ready.
    let is_ready = |pod: &Pod| pod.status.phase == "Running" && pod.is_ready();
    let mut status = StatefulSetStatus {
        observed_generation: row.set.generation(),
        replicas: count(&|_| true),
        ready_replicas: count(&is_ready),
        available_replicas: count(&|pod| {
            is_ready(pod) && pod.availability(row.set.spec.min_ready_seconds, row.now).is_ok()
        }),
        current_replicas: count(&|pod| !pod.is_deleting() && revision_of(pod) == row.current.name),
        updated_replicas: count(&|pod| !pod.is_deleting() && revision_of(pod) == row.update.name),
        current_revision: row.current.name.clone(),
        update_revision: row.update.name.clone(),
        collision_count: row.set.status.collision_count,
        conditions: row.set.status.conditions.clone(),
    };
    // One that is missing may yet have to come back as it was.
    if [status.replicas, status.updated_replicas, status.ready_replicas] == [row.set.replicas(); 3] {
        status.current_replicas = status.updated_replicas;
        status.current_revision.clone_from(&status.update_revision);
    }
    status
}

fn patch(set: &StatefulSet, status: &StatefulSetStatus) -> Body {
    let fields = Body::new()
        .with("observedGeneration", status.observed_generation)
        .with("replicas", status.replicas)
        .with("readyReplicas", status.ready_replicas)
        .with("availableReplicas", status.available_replicas)
        .with("currentReplicas", status.current_replicas)
        .with("updatedReplicas", status.updated_replicas)
        .with("currentRevision", &status.current_revision)
        .with("updateRevision", &status.update_revision)
        .with("collisionCount", status.collision_count.unwrap_or(0));
    Body::at_uid(set.uid()).nest("status", &fields)
}
