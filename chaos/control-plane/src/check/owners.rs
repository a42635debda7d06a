//! Garbage collection.

use std::collections::BTreeSet;

use crate::history::{CONFIG_MAPS, Cluster};
use crate::object::{is_deleting, is_owned_by, key, owners, uid};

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
