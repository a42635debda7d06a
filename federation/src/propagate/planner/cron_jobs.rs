//! Keeps a CronJob that changes clusters from starting its Jobs in both.
//!
//! Other workloads run twice during a move, which can be blocked for any time. A CronJob stays beside the old copies
//! instead: its new cluster proves by a dry run that it accepts it, and gets it when the old copy is gone. A failover
//! cannot wait for that, so a cluster that returns loses its copy without waiting for the rest of the move.

use super::members::Peer;
use super::versions::Wanted;
use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::record::Record;
use crate::propagate::kinds::{CRON_JOB, ObjectKey};
use crate::propagate::link::{Listing, Want};

/// Whether the decision gives a CronJob to one cluster. At-most-one has its Lease for that.
fn runs_once(record: &Record) -> bool {
    (record.divided || record.clusters.len() == 1) && record.lease_seconds.is_none()
}

impl Peer {
    /// Whether it has a copy that must leave. `if_unread` is the answer while its CronJobs are not listed.
    fn has_old_copy(&self, key: &ObjectKey, if_unread: bool) -> bool {
        let copies = self.link.copies.lock();
        if let Some(entry) = copies.entries.get(key)
            && let Some(copy) = &entry.copy
        {
            return !copy.terminating && !matches!(entry.want, Want::Keep(_));
        }
        if_unread && !copies.is_read() && copies.kinds.get(&key.kind) != Some(&Listing::Done)
    }

    fn has_applied(&self, key: &ObjectKey) -> bool {
        let copies = self.link.copies.lock();
        self.is_writable() && copies.entries.get(key).is_some_and(|entry| entry.is_applied() && entry.copy.is_some())
    }
}

impl Inputs {
    /// Whether the object is a CronJob whose copies depend on each other, and so are planned together.
    pub(super) fn may_hand_over(&self, key: &ObjectKey) -> bool {
        &*key.kind == CRON_JOB && self.records(&key.namespace).any(runs_once)
    }

    /// Orders the new and the old copies of a CronJob in `wanted`. Returns whether there may be an old one.
    pub(super) fn hand_over(&self, key: &ObjectKey, unit: &Unit, wanted: &mut Wanted) -> bool {
        let Some((policy, record)) = unit.settled() else { return false };
        if &*key.kind != CRON_JOB || !runs_once(record) || wanted.targets.len() != 1 {
            return false;
        }
        let Some((home, target)) = wanted.targets.iter_mut().next() else { return false };

        let may_have_run = |name: &String| record.former.contains(name) || record.moving && record.assigns(name);
        let others = self.peers.iter().filter(|(name, _)| *name != home && !wanted.untouched.contains(*name));
        let old: Vec<_> = others.filter(|(name, peer)| peer.has_old_copy(key, may_have_run(name))).collect();
        target.adaptation.has_old_copy = old.iter().any(|(_, peer)| peer.member.reach != Reach::Unreachable);

        // A duplicate has Jobs of its own, which the copy in the remaining cluster does not replace.
        let is_replacement = record.divided || policy.spec.count().is_some();
        wanted.is_handed_over = is_replacement && self.peers.get(home).is_some_and(|peer| peer.has_applied(key));
        !old.is_empty()
    }
}

impl Planner {
    pub(super) fn note_handover(&mut self, key: &ObjectKey, has_old_copy: bool) {
        if has_old_copy {
            self.inputs.index.handovers.insert(key.clone());
        } else {
            self.inputs.index.handovers.remove(key);
        }
    }

    /// Each copy of such a CronJob changes with the state of the others.
    pub(super) fn replan_handovers(&mut self, namespace: &str) {
        let due = self.inputs.index.handovers.iter().filter(|key| *key.namespace == *namespace);
        for key in due.cloned().collect::<Vec<_>>() {
            self.plan_object(&key);
        }
    }
}
