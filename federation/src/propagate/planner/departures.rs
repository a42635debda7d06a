//! Lets the deletion of a Cluster finish: once its copies are deleted, or else once nothing runs there that starts elsewhere.

use futures::FutureExt;
use serde_json::json;

use super::Planner;
use super::jobs::{OUTAGE_WAIT, has_pods};
use super::members::Peer;
use crate::cluster::{CLUSTERS, COPIES_FINALIZER, LEAVE_FINALIZER};
use crate::members::Reach;
use crate::propagate::inputs::deletion::Options;
use crate::propagate::inputs::kinds;
use crate::propagate::link::{Entry, Kept, Neighbours, Observed, Step, Want};
use crate::propagate::writes::outbox::{Slot, Written};

/// What becomes of a copy in a cluster that leaves with `--delete-copies`.
pub(super) fn purged(key: &kinds::ObjectKey, copy: &Observed, neighbours: Neighbours<'_>) -> Want {
    let has_own_claims = neighbours.holdings.is_some_and(|holdings| holdings.names != holdings.copies);
    let is_kept = copy.marks.is_adopted(false) || key.is_namespace() && has_own_claims;
    Want::Leave(if is_kept { Step::Release } else { Step::Delete(Options::default()) })
}

/// What becomes of a copy in a cluster that leaves and keeps its copies. `usual` is its fate in any other cluster, and
/// `is_awaited` says that it runs once, and is to start elsewhere.
pub(super) fn left_behind(usual: Want, copy: &Observed, is_awaited: bool) -> Want {
    match usual {
        Want::Leave(Step::Delete(_)) | Want::Keep(_) => usual,
        _ if copy.marks.was_stopped => Want::Keep(Kept::Stopped),
        _ if is_awaited => Want::Leave(if copy.marks.is_stoppable { Step::Stop } else { Step::Remove }),
        _ => Want::Keep(Kept::Orphaned),
    }
}

fn is_stopping(entry: &Entry) -> bool {
    match (&entry.want, &entry.copy) {
        (Want::Undecided | Want::Wait(..) | Want::Leave(Step::Stop | Step::Remove), _) => true,
        (Want::Keep(Kept::Stopped), Some(copy)) => has_pods(copy),
        _ => false,
    }
}

impl Planner {
    /// Call it after planning. A failed write is repeated at the next tick.
    pub(super) fn release_clusters(&mut self) {
        let is_held = |name: &String| [COPIES_FINALIZER, LEAVE_FINALIZER].contains(&name.as_str());
        for (name, peer) in self.inputs.peers.iter().filter(|(_, peer)| peer.member.cluster.is_leaving()) {
            let metadata = &peer.member.cluster.metadata;
            if !metadata.finalizers.iter().any(is_held) || !self.inputs.members.may_leave(name) || !self.is_done(peer) {
                continue;
            }

            let others: Vec<_> = metadata.finalizers.iter().filter(|name| !is_held(name)).collect();
            let patch = json!({ "metadata": { "resourceVersion": metadata.resource_version, "finalizers": others } });
            let rest = self.inputs.hub.rest.clone();
            let path = CLUSTERS.path("", name);
            let write = async move { rest.patch(&path, &patch).await.map_or_else(Written::Failed, |_| Written::Done) };
            self.outbox.push(Slot::Cluster(name.clone()), write.boxed());
        }
    }

    fn is_done(&self, peer: &Peer) -> bool {
        let copies = peer.link.copies.lock();
        if peer.is_purging() {
            return peer.member.is_reachable() && copies.is_complete() && copies.entries.is_empty();
        }

        let is_planned = |namespace: &str| {
            !self.dirty.namespaces.contains(namespace) && self.inputs.units_of(namespace).all(|unit| !unit.writing)
        };
        let mut single = copies.entries.iter().filter(|(key, _)| kinds::is_indivisible(&key.kind));
        match peer.member.reach {
            Reach::Unknown => false,
            // After that wait it is given up, as in a failover.
            Reach::Unreachable => {
                self.inputs.now() >= peer.member.since + OUTAGE_WAIT || !single.any(|(_, entry)| entry.copy.is_some())
            }
            Reach::Reachable => {
                copies.is_read()
                    && single.all(|(key, entry)| is_planned(&key.namespace) && !is_stopping(entry))
                    && !copies.entries.values().any(|entry| entry.is_guarded())
            }
        }
    }
}
