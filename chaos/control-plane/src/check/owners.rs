//! Garbage collection.

use std::collections::BTreeSet;

use crate::history::{CONFIG_MAPS, Change, Cluster, History, NAMESPACES, REPLICA_SETS};
use crate::object::{is_deleting, is_owned_by, key, namespace, number, owners, uid};
use crate::world::MEMBER_CLUSTERS;

/// The beginnings of the resources that users create.
const KEPT: [&str; 7] =
    ["apps/", "batch/", "policy/", "scheduling.k8s.io/", "core/services", "core/resourcequotas", "core/namespaces"];

/// The workloads delete only pods, ConfigMaps and what they record, with all that a deleted namespace has,
/// so the checks of the final state see all else that they created.
pub(super) fn wrongly_deleted(history: &History) -> Vec<String> {
    let is_wrong = |change: &Change| match (change.resource.as_str(), &change.old, &change.new) {
        (REPLICA_SETS, Some(set), None) => number(&set["spec"]["replicas"]) > 0,
        (resource, Some(object), None) => {
            let is_asked = history.deletions.iter().any(|deletion| deletion.uid == uid(object));
            !is_asked && owners(object).next().is_none() && KEPT.iter().any(|kept| resource.starts_with(kept))
        }
        _ => false,
    };
    // A hub deletes copies in its members.
    let clusters = history.all_clusters().filter(|(name, _)| !MEMBER_CLUSTERS.contains(name));
    let mut found = Vec::new();
    for (_, cluster) in clusters {
        cluster.replay(&mut |change, state| {
            let home = change.old.as_deref().and_then(|object| state.get(NAMESPACES, namespace(object)));
            if is_wrong(change) && !home.is_some_and(is_deleting) {
                found.push(format!("{} {} is deleted at {}", change.resource, change.key, change.revision));
            }
        });
    }
    found
}

/// Of ConfigMaps, whose dependents nothing but the garbage collector deletes.
pub(super) fn collected_too_early(cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    cluster.replay(&mut |change, state| {
        if let (CONFIG_MAPS, Some(deleted), None) = (change.resource.as_str(), &change.old, &change.new)
            && let Some(owner) = state.all(CONFIG_MAPS).find(|owner| is_owned_by(deleted, owner) && !is_deleting(owner))
        {
            found.push(format!("{} is deleted at {} while {} lives", change.key, change.revision, key(owner)));
        }
    });
    found
}

/// In the final state.
pub(super) fn orphans(cluster: &Cluster) -> Vec<String> {
    let living: BTreeSet<&str> = cluster.state.everything().map(|(_, object)| uid(object)).collect();
    let orphans = cluster.state.everything().filter(|(_, object)| owners(object).any(|uid| !living.contains(uid)));
    orphans.map(|(resource, object)| format!("{resource} {} has outlived its owner", key(object))).collect()
}
