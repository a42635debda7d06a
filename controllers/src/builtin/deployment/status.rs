//! What a Deployment says of itself: counts, availability, progress.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::Value;

use super::{Rollout, bounds, target};
use crate::body::Body;
use crate::objects::{Condition, Deployment, DeploymentStatus, Projected, condition};
use crate::plan::{Action, Plan};

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "Available";
const REPLICA_FAILURE: &str = "ReplicaFailure";
const NEW_SET_CREATED: &str = "NewReplicaSetCreated";
const SET_UPDATED: &str = "ReplicaSetUpdated";
const NEW_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";
const RESUMED: &str = "DeploymentResumed";

/// The plan of a pass that does not roll: paused, scaled or on its way out.
pub(super) fn settled(rollout: &Rollout<'_>, actions: Vec<Action>) -> Plan {
    let mut status = counted(rollout);
    pause_or_resume(rollout, &mut status.conditions);
    with_status(rollout, actions, &status)
}

/// The plan of a pass that rolls or has rolled.
pub(super) fn progressing(rollout: &Rollout<'_>, actions: Vec<Action>) -> Plan {
    let mut status = counted(rollout);
    pause_or_resume(rollout, &mut status.conditions);
    let creates = actions.iter().find_map(created_name);
    progress(rollout, creates.as_deref(), &mut status);
    let mut plan = with_status(rollout, actions, &status);
    if let Some(delay) = until_deadline(rollout, &status) {
        plan.look_again_in(delay);
    }
    plan
}

/// As many new pods as wanted are available and no old one is left.
pub(super) fn is_complete(rollout: &Rollout<'_>) -> bool {
    complete(rollout.deployment, &counted(rollout))
}

fn complete(deployment: &Deployment, status: &DeploymentStatus) -> bool {
    let wanted = deployment.replicas();
    status.updated_replicas == wanted
        && status.replicas == wanted
        && status.available_replicas == wanted
        && status.observed_generation >= deployment.generation()
}

fn created_name(action: &Action) -> Option<String> {
    let Action::Create(create) = action else { return None };
    create.body.pointer("/metadata/name").and_then(Value::as_str).map(str::to_owned)
}

fn counted(rollout: &Rollout<'_>) -> DeploymentStatus {
    let deployment = rollout.deployment;
    let sum = |of: fn(&crate::objects::ReplicaStatus) -> i32| {
        rollout.all().map(|set| of(&set.status)).fold(0, i32::saturating_add)
    };
    let available = sum(|status| status.available_replicas);
    let terminating = sum(|status| status.terminating_replicas.unwrap_or(0));
    let mut conditions = deployment.status.conditions.clone();
    let least = deployment.replicas() - bounds::of(deployment).unavailable;
    let availability = if available >= least {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    set(&mut conditions, new_condition(AVAILABLE, availability, rollout.now));
    copy_failure(rollout, &mut conditions);
    DeploymentStatus {
        observed_generation: deployment.generation(),
        replicas: sum(|status| status.replicas),
        updated_replicas: rollout.new.as_ref().map_or(0, |new| new.status.replicas),
        ready_replicas: sum(|status| status.ready_replicas),
        available_replicas: available,
        unavailable_replicas: bounds::size(rollout.asked() - i64::from(available)),
        terminating_replicas: Some(terminating),
        collision_count: deployment.status.collision_count,
        conditions,
    }
}

fn new_condition(kind: &str, state: (&str, &str, &str), now: Timestamp) -> Condition {
    Condition { last_update_time: Some(Time(now)), ..Condition::new(kind, state, now) }
}

/// The same status for the same reason stays as it is; the same status for another one keeps its transition time.
fn set(conditions: &mut Vec<Condition>, new: Condition) {
    let current = condition(conditions, &new.kind);
    if current.is_none_or(|current| current.status != new.status || current.reason != new.reason) {
        let new = new.after(conditions);
        replace(conditions, new);
    }
}

fn replace(conditions: &mut Vec<Condition>, new: Condition) {
    conditions.retain(|own| own.kind != new.kind);
    conditions.push(new);
}

/// Trouble of the new set, else of an old one.
fn copy_failure(rollout: &Rollout<'_>, conditions: &mut Vec<Condition>) {
    let mut sets = rollout.new.iter().chain(rollout.old.iter());
    match sets.find_map(|set| condition(&set.status.conditions, REPLICA_FAILURE)) {
        Some(failure) => {
            let copied = Condition { last_update_time: failure.last_transition_time.clone(), ..failure.clone() };
            set(conditions, copied);
        }
        None => conditions.retain(|own| own.kind != REPLICA_FAILURE),
    }
}

fn has_deadline(deployment: &Deployment) -> Option<i64> {
    deployment.spec.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX).map(i64::from)
}

/// A paused deployment makes no progress and must not be told off for it.
fn pause_or_resume(rollout: &Rollout<'_>, conditions: &mut Vec<Condition>) {
    let deployment = rollout.deployment;
    let current = condition(conditions, PROGRESSING);
    let has_timed_out = current.is_some_and(|own| own.reason == DEADLINE_EXCEEDED);
    if has_deadline(deployment).is_none() || has_timed_out || deployment.is_deleting() {
        return;
    }
    let was_paused = current.is_some_and(|own| own.reason == PAUSED);
    if deployment.spec.paused && !was_paused {
        set(conditions, new_condition(PROGRESSING, ("Unknown", PAUSED, "Deployment is paused"), rollout.now));
    } else if !deployment.spec.paused && was_paused {
        set(conditions, new_condition(PROGRESSING, ("Unknown", RESUMED, "Deployment is resumed"), rollout.now));
    }
}

fn progress(rollout: &Rollout<'_>, creates: Option<&str>, status: &mut DeploymentStatus) {
    let (deployment, old) = (rollout.deployment, &rollout.deployment.status);
    if has_deadline(deployment).is_none() {
        status.conditions.retain(|own| own.kind != PROGRESSING);
        return;
    }
    if let Some(name) = creates {
        let message = format!("Created new replica set \"{name}\"");
        let created = new_condition(PROGRESSING, ("True", NEW_SET_CREATED, &message), rollout.now);
        return set(&mut status.conditions, created);
    }
    let subject = match &rollout.new {
        Some(new) => format!("ReplicaSet \"{}\"", new.name()),
        None => format!("Deployment \"{}\"", deployment.name()),
    };
    let current = condition(&old.conditions, PROGRESSING).cloned();
    let settled = current.as_ref().is_some_and(|own| own.reason == NEW_SET_AVAILABLE);
    if settled && status.replicas == status.updated_replicas {
        return;
    }
    // A return to an earlier set by `Recreate` never has old and new pods at once, so the old success would stay.
    let starts_over = settled && deployment.spec.strategy.kind == "Recreate";
    if complete(deployment, status) {
        let message = format!("{subject} has successfully progressed.");
        set(&mut status.conditions, new_condition(PROGRESSING, ("True", NEW_SET_AVAILABLE, &message), rollout.now));
    } else if starts_over || moved(old, status) {
        let message = format!("{subject} is progressing.");
        let new = new_condition(PROGRESSING, ("True", SET_UPDATED, &message), rollout.now);
        replace(&mut status.conditions, new.after(&old.conditions));
    } else if timed_out(rollout, status) {
        let message = format!("{subject} has timed out progressing.");
        set(&mut status.conditions, new_condition(PROGRESSING, ("False", DEADLINE_EXCEEDED, &message), rollout.now));
    } else if current.is_none() && rollout.new.is_some() {
        let message = match &rollout.new {
            Some(new) => format!("Found new replica set \"{}\"", new.name()),
            None => subject,
        };
        set(&mut status.conditions, new_condition(PROGRESSING, ("True", "FoundNewReplicaSet", &message), rollout.now));
    }
}

fn moved(old: &DeploymentStatus, new: &DeploymentStatus) -> bool {
    new.updated_replicas > old.updated_replicas
        || new.replicas - new.updated_replicas < old.replicas - old.updated_replicas
        || new.ready_replicas > old.ready_replicas
        || new.available_replicas > old.available_replicas
}

fn timed_out(rollout: &Rollout<'_>, status: &DeploymentStatus) -> bool {
    let Some(current) = condition(&status.conditions, PROGRESSING) else { return false };
    match current.reason.as_str() {
        NEW_SET_AVAILABLE => false,
        DEADLINE_EXCEEDED => true,
        _ => seconds_left(rollout, current).is_some_and(|left| left < 0),
    }
}

fn seconds_left(rollout: &Rollout<'_>, current: &Condition) -> Option<i64> {
    let deadline = has_deadline(rollout.deployment)?;
    let since = current.last_update_time.as_ref()?.0.as_second();
    Some(since + deadline - rollout.now.as_second())
}

/// When to look whether the deadline has passed.
fn until_deadline(rollout: &Rollout<'_>, status: &DeploymentStatus) -> Option<Duration> {
    let current = condition(&status.conditions, PROGRESSING)?;
    if complete(rollout.deployment, status) || current.reason == DEADLINE_EXCEEDED || current.reason == PAUSED {
        return None;
    }
    let left = seconds_left(rollout, current)?;
    Some(Duration::from_secs(u64::try_from(left).unwrap_or(0) + 1))
}

fn with_status(rollout: &Rollout<'_>, actions: Vec<Action>, status: &DeploymentStatus) -> Plan {
    let deployment = rollout.deployment;
    let mut plan = Plan::of(actions);
    if *status != deployment.status {
        let write = Action::merge_status(target(deployment), patch(deployment, status));
        plan.report(write, is_awaited(deployment, status));
    }
    plan
}

/// Clients wait for a change to be seen, for conditions, and for the end of a rollout; not for the counts on its way.
fn is_awaited(deployment: &Deployment, new: &DeploymentStatus) -> bool {
    let old = &deployment.status;
    let is_known = |own: &Condition| {
        condition(&old.conditions, &own.kind).is_some_and(|before| {
            let goes_on = before.reason == NEW_SET_CREATED && own.reason == SET_UPDATED;
            before.status == own.status && (before.reason == own.reason || goes_on)
        })
    };
    new.observed_generation != old.observed_generation
        || complete(deployment, new) != complete(deployment, old)
        || new.conditions.len() != old.conditions.len()
        || !new.conditions.iter().all(is_known)
}

fn patch(deployment: &Deployment, status: &DeploymentStatus) -> Body {
    let has_other_conditions = status.conditions != deployment.status.conditions;
    let conditions = || status.conditions.iter().map(Condition::to_sparse_json).collect::<Vec<_>>();

    let fields = Body::new()
        .with("observedGeneration", status.observed_generation)
        .with("replicas", status.replicas)
        .with("updatedReplicas", status.updated_replicas)
        .with("readyReplicas", status.ready_replicas)
        .with("availableReplicas", status.available_replicas)
        .with("unavailableReplicas", status.unavailable_replicas)
        .with_some("terminatingReplicas", status.terminating_replicas)
        .with_some("conditions", has_other_conditions.then(conditions));
    Body::at_uid(deployment.uid()).nest("status", &fields)
}
