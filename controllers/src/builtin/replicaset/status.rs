//! What a ReplicaSet or ReplicationController says of itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;

use super::{Observed, Replicated};
use crate::body::Body;
use crate::builtin::string_map;
use crate::kind::Kind;
use crate::objects::{Condition, Pod, Projected, ReplicaStatus, condition};

const REPLICA_FAILURE: &str = "ReplicaFailure";

pub(super) fn status(observed: &Observed, pods: &[Arc<Pod>], terminating: usize, now: Timestamp) -> ReplicaStatus {
    let owner = &observed.owner;
    let template_labels = string_map(owner.template.pointer("/metadata/labels"));
    let count = |wanted: &dyn Fn(&Pod) -> bool| number(pods.iter().filter(|pod| wanted(pod)).count());
    let terminating = (owner.kind == Kind::ReplicaSet).then(|| number(terminating));
    ReplicaStatus {
        replicas: number(pods.len()),
        fully_labeled_replicas: count(&|pod| has_all(pod.labels(), &template_labels)),
        ready_replicas: count(&|pod| pod.is_ready()),
        available_replicas: count(&|pod| pod.availability(owner.min_ready_seconds, now).is_ok()),
        terminating_replicas: terminating,
        observed_generation: owner.generation(),
        conditions: conditions(observed, pods, now),
    }
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn has_all(labels: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

/// `ReplicaFailure` stands as long as the last try failed.
fn conditions(observed: &Observed, pods: &[Arc<Pod>], now: Timestamp) -> Vec<Condition> {
    let current = &observed.owner.status.conditions;
    let unsettled = i64::from(observed.owner.replicas) != i64::try_from(pods.len()).unwrap_or(i64::MAX);
    let failure = observed.last_failure.as_ref().filter(|_| unsettled);
    let mut conditions: Vec<Condition> = current.iter().filter(|own| own.kind != REPLICA_FAILURE).cloned().collect();
    if let Some(failure) = failure {
        let standing = condition(current, REPLICA_FAILURE).filter(|own| own.reason == failure.reason);
        let new = || Condition::new(REPLICA_FAILURE, ("True", failure.reason, &failure.message), now);
        conditions.push(standing.cloned().unwrap_or_else(new));
    }
    conditions
}

/// A rollout waits for the pods that serve, and a client for the end of a change.
pub(super) fn is_awaited(owner: &Replicated, new: &ReplicaStatus) -> bool {
    let old = &owner.status;
    let is_complete = |status: &ReplicaStatus| {
        status.observed_generation == owner.generation()
            && status.replicas == owner.replicas
            && status.available_replicas == owner.replicas
    };
    new.ready_replicas != old.ready_replicas
        || new.available_replicas != old.available_replicas
        || new.conditions != old.conditions
        || is_complete(new) != is_complete(old)
}

pub(super) fn patch(owner: &Replicated, status: &ReplicaStatus) -> Body {
    let has_other_conditions = status.conditions != owner.status.conditions;
    let conditions = || status.conditions.iter().map(Condition::to_sparse_json).collect::<Vec<_>>();

    let fields = Body::new()
        .with("replicas", status.replicas)
        .with("fullyLabeledReplicas", status.fully_labeled_replicas)
        .with("readyReplicas", status.ready_replicas)
        .with("availableReplicas", status.available_replicas)
        .with("observedGeneration", status.observed_generation)
        .with_some("terminatingReplicas", status.terminating_replicas)
        .with_some("conditions", has_other_conditions.then(conditions));
    Body::at_uid(owner.uid()).nest("status", &fields)
}
