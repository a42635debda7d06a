//! One step of a rolling update.

use super::{Rollout, bounds, scale};
use crate::objects::{Projected, ReplicaSet};
use crate::plan::Action;

/// Grow the new set as far as surge allows; only if it need not grow, shrink the old ones as far as availability allows.
pub(super) fn steps(rollout: &Rollout<'_>, new: &ReplicaSet) -> Vec<Action> {
    let wanted = rollout.deployment.replicas();
    let size = new_size(rollout, new);
    if size != new.replicas() {
        return scale::resize(rollout.deployment, new, size);
    }
    let mut sizes: Vec<i32> = rollout.old.iter().map(|set| set.replicas()).collect();
    if sizes.iter().all(|size| *size == 0) {
        return Vec::new();
    }
    let least = wanted - bounds::of(rollout.deployment).unavailable;
    let least = if quorate_env::bugs::happens("rollout-ignores-availability") { 0 } else { least };
    shrink(rollout, new, least, &mut sizes);
    let changed = rollout.old.iter().zip(sizes).filter(|(set, size)| set.replicas() != *size);
    changed.flat_map(|(set, size)| scale::resize(rollout.deployment, set, size)).collect()
}

fn new_size(rollout: &Rollout<'_>, new: &ReplicaSet) -> i32 {
    let wanted = rollout.deployment.replicas();
    if new.replicas() >= wanted {
        return wanted;
    }
    new.replicas() + rollout.headroom().min(wanted - new.replicas())
}

/// Takes pods from the old sets, first those that serve nobody, then as many as are available beyond `least`.
fn shrink(rollout: &Rollout<'_>, new: &ReplicaSet, least: i32, sizes: &mut [i32]) {
    let not_yet = new.replicas() - available(new);
    let mut removable = rollout.asked() - i64::from(least) - i64::from(not_yet);
    if removable <= 0 {
        return;
    }
    for (set, size) in rollout.old.iter().zip(sizes.iter_mut()) {
        let unhealthy = idle(set).clamp(0, bounds::size(removable));
        *size -= unhealthy;
        removable -= i64::from(unhealthy);
    }
    let serving = rollout.old.iter().map(|set| i64::from(available(set))).sum::<i64>() + i64::from(available(new));
    let mut surplus = serving - i64::from(least);
    for size in sizes.iter_mut() {
        let less = (*size).min(bounds::size(surplus));
        *size -= less;
        surplus -= i64::from(less);
    }
}

/// What surely serves. A status that has not seen the last resize may speak of pods that are going; and no more can be
/// available than are asked for.
fn available(set: &ReplicaSet) -> i32 {
    let seen = set.status.observed_generation >= set.generation();
    if seen { set.status.available_replicas.min(set.replicas()) } else { 0 }
}

/// Pods that surely serve nobody.
fn idle(set: &ReplicaSet) -> i32 {
    let seen = set.status.observed_generation >= set.generation();
    if seen { set.replicas() - available(set) } else { 0 }
}
