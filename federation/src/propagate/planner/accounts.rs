//! Under a staged rollout: what becomes of a ServiceAccount that the latest revision has deleted or recreated.
//!
//! Both revoke its tokens, so neither waits for a stage, and no rollback takes either back. An account that was retired
//! with its workloads stays until no rollback can need it, since their pods could not start without it.

use super::versions::Wanted;
use super::{Inputs, Unit};
use crate::propagate::inputs::kinds::ObjectKey;
use crate::propagate::rollout::accounts::{former_users, is_revocable};

impl Unit {
    /// The latest revision, if the object is an account that has been recreated since revision `number`.
    pub(super) fn recreation_of_account(&self, key: &ObjectKey, number: u32) -> Option<u32> {
        let latest = self.progress().filter(|_| is_revocable(key))?.latest;
        let version_in = |number| self.revision(number)?.objects.get(&key.to_string());

        let new = version_in(latest)?;
        (new.predecessor.is_none() && new.uid != version_in(number)?.uid).then_some(latest)
    }
}

impl Inputs {
    /// Corrects what the clusters' revisions want of the object, if it is an account that the latest one has deleted.
    pub(super) fn withhold_deleted_account(&self, key: &ObjectKey, unit: &Unit, wanted: &mut Wanted) {
        let latest = unit.progress().filter(|_| is_revocable(key)).and_then(|progress| unit.revision(progress.latest));
        let Some(latest) = latest.filter(|latest| !latest.objects.contains_key(&key.to_string())) else { return };
        let users: Vec<_> = unit.staging.revisions.values().flat_map(|it| former_users(key, it, latest)).collect();

        let has_copy = |cluster: &String, key: &ObjectKey| {
            let copies = self.peers.get(cluster).map(|peer| peer.link.copies.lock());
            copies.is_some_and(|copies| copies.entries.get(key).is_some_and(|entry| entry.copy.is_some()))
        };
        let is_retired = !users.is_empty() && self.peers.keys().any(|cluster| has_copy(cluster, key));

        // A retired account follows its workloads into a new cluster, as in a failover.
        wanted.targets.retain(|cluster, _| is_retired && !users.iter().all(|user| has_copy(cluster, user)));
        if !users.is_empty() {
            wanted.deferred.extend(self.peers.keys().cloned());
        }
    }
}
