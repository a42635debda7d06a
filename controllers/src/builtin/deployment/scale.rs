//! Resizing: one set to a number, or all sets in proportion when the deployment itself was scaled.

use std::cmp::Reverse;
use std::sync::Arc;

use super::{Rollout, bounds, revision};
use crate::body::Body;
use crate::builtin::reference;
use crate::kind::Kind;
use crate::objects::{Deployment, Projected, ReplicaSet};
use crate::plan::{Action, Event, Target};

/// Sets `replicas` and the sizes the set knows; tells of it if the number changes.
pub(super) fn resize(deployment: &Deployment, set: &ReplicaSet, size: i32) -> Vec<Action> {
    let sizes = revision::sizes(deployment);
    let known = sizes.iter().all(|(key, value)| set.annotations().get(key) == Some(value));
    // Only sets with pods are scaled by their annotations.
    if set.replicas() == size && (known || size == 0) {
        return Vec::new();
    }
    let annotations: std::collections::BTreeMap<_, _> = sizes.into_iter().collect();
    let target = Target::namespaced(Kind::ReplicaSet.resource(), set.namespace(), set.name());
    let metadata = Body::new().with("uid", set.uid()).with("annotations", annotations);
    let body = Body::new().nest("metadata", &metadata).nest("spec", &Body::new().with("replicas", size));
    let mut actions = vec![Action::merge(target, body)];
    if set.replicas() != size {
        let direction = if size > set.replicas() { "up" } else { "down" };
        actions.push(Action::Event(Event {
            about: reference(Kind::Deployment, deployment),
            warning: false,
            reason: "ScalingReplicaSet",
            action: "ScalingReplicaSet",
            text: format!("Scaled {direction} replica set {} from {} to {size}", set.name(), set.replicas()),
        }));
    }
    actions
}

/// Was the deployment scaled since a set was last sized?
pub(super) fn is_wanted(rollout: &Rollout<'_>) -> bool {
    let desired = rollout.deployment.replicas().to_string();
    let mut active = rollout.all().filter(|set| set.replicas() > 0);
    active.any(|set| set.annotations().get(revision::DESIRED).is_some_and(|known| *known != desired))
}

/// Brings the sets to the deployment's size without rolling.
pub(super) fn to_size(rollout: &Rollout<'_>) -> Vec<Action> {
    let deployment = rollout.deployment;
    if let Some(only) = active_or_latest(rollout) {
        return resize(deployment, only, deployment.replicas());
    }
    if rollout.new.as_ref().is_some_and(|new| is_saturated(deployment, new)) {
        return rollout.active_old().flat_map(|set| resize(deployment, set, 0)).collect();
    }
    if deployment.spec.strategy.kind == "Recreate" {
        return Vec::new();
    }
    in_proportion(rollout)
}

/// The one set that has pods; with none, the new one or the youngest.
fn active_or_latest<'a>(rollout: &'a Rollout<'_>) -> Option<&'a Arc<ReplicaSet>> {
    let active: Vec<&Arc<ReplicaSet>> = rollout.all().filter(|set| set.replicas() > 0).collect();
    match active.as_slice() {
        [] => rollout.new.as_ref().or_else(|| rollout.old.last()),
        [only] => Some(only),
        _ => None,
    }
}

fn is_saturated(deployment: &Deployment, set: &ReplicaSet) -> bool {
    let desired = deployment.replicas();
    let known = set.annotations().get(revision::DESIRED).and_then(|known| known.parse().ok());
    set.replicas() == desired && known == Some(desired) && set.status.available_replicas == desired
}

/// Spreads the difference over the active sets by their size; what rounding leaves goes to the largest.
fn in_proportion(rollout: &Rollout<'_>) -> Vec<Action> {
    let deployment = rollout.deployment;
    let mut sets: Vec<&Arc<ReplicaSet>> = rollout.all().filter(|set| set.replicas() > 0).collect();
    let total = rollout.asked();
    // A surge beyond the wanted size means "no limit" to a roll, and must not be filled with pods here.
    let useful = total.max(2 * i64::from(deployment.replicas()));
    let allowed = i64::from(bounds::most(deployment)).min(useful);
    let to_add = allowed - total;
    // Of two sets of one size the newer grows first and the older shrinks first.
    if to_add > 0 {
        sets.sort_by_key(|set| (Reverse(set.replicas()), Reverse(set.created())));
    } else {
        sets.sort_by_key(|set| (Reverse(set.replicas()), set.created()));
    }
    let mut added = 0;
    let mut sizes = Vec::with_capacity(sets.len());
    for set in &sets {
        let share = share(deployment, set, to_add, added);
        added += share;
        sizes.push(i64::from(set.replicas()) + share);
    }
    if let Some(first) = sizes.first_mut() {
        *first += to_add - added;
    }
    sets.iter().zip(sizes).flat_map(|(set, size)| resize(deployment, set, bounds::size(size))).collect()
}

fn share(deployment: &Deployment, set: &ReplicaSet, to_add: i64, added: i64) -> i64 {
    if set.replicas() == 0 || to_add == 0 || to_add == added {
        return 0;
    }
    let (fraction, left) = (fraction(deployment, set), to_add - added);
    if to_add > 0 { fraction.min(left) } else { fraction.max(left) }
}

/// By how much the set would change if the deployment's size before the scaling became its size now.
fn fraction(deployment: &Deployment, set: &ReplicaSet) -> i64 {
    let before = i64::from(set.replicas());
    if deployment.replicas() == 0 {
        return -before;
    }
    let max_now = i64::from(bounds::most(deployment));
    let known = set.annotations().get(revision::MAX).and_then(|max| max.parse::<i64>().ok());
    let max_before = known.filter(|max| *max > 0).unwrap_or(i64::from(deployment.status.replicas).max(1));
    // Rounded half up, in whole numbers.
    i64::from(bounds::size((before * max_now + max_before / 2) / max_before)) - before
}
