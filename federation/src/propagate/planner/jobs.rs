//! Keeps a Job or CronJob that changes clusters from running in both for as long as the move is blocked.
//!
//! A CronJob stays beside the old copies: its new cluster proves by a dry run that it accepts it, and gets it when the old
//! copy is gone. A failover cannot wait for that, so a cluster that returns loses its copy without waiting for the rest of
//! the move. No dry run proves that a Job's pods can run, so its old copy goes as soon as the new one has a ready pod.

use std::time::Duration;

use super::members::Peer;
use super::versions::Wanted;
use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::record::Record;
use crate::propagate::inputs::kinds::{CRON_JOB, JOB, ObjectKey};
use crate::propagate::link::{Listing, Observed, Want};
use crate::propagate::status::merge::count;

/// Without `failover`: how long a CronJob waits for an old cluster that has become unreachable.
const OUTAGE_WAIT: Duration = Duration::from_mins(1);

/// Whether the decision gives a Job or CronJob to one cluster. At-most-one has its Lease for that.
fn runs_once(record: &Record) -> bool {
    (record.divided || record.clusters.len() == 1) && record.lease_seconds.is_none()
}

impl Peer {
    /// Whether it has a copy that must leave. `if_unread` is the answer while its kind is not listed.
    fn has_old_copy(&self, key: &ObjectKey, if_unread: bool) -> bool {
        let copies = self.link.copies.lock();
        if let Some(entry) = copies.entries.get(key)
            && let Some(copy) = &entry.copy
        {
            return !copy.terminating && !matches!(entry.want, Want::Keep(_));
        }
        if_unread && !copies.is_read() && copies.kinds.get(&key.kind) != Some(&Listing::Done)
    }

    fn has_taken_over(&self, key: &ObjectKey) -> bool {
        let has_run = |copy: &Observed| count(&copy.status, "ready") > 0 || count(&copy.status, "succeeded") > 0;
        let copies = self.link.copies.lock();
        let applied = copies.entries.get(key).filter(|entry| entry.is_applied()).and_then(|it| it.copy.as_deref());

        self.is_writable() && applied.is_some_and(|copy| &*key.kind == CRON_JOB || has_run(copy))
    }
}

impl Inputs {
    /// Whether the object's copies depend on each other, and so are planned together. Jobs are many, so only a moving
    /// one counts.
    pub(super) fn may_hand_over(&self, key: &ObjectKey) -> bool {
        &*key.kind == CRON_JOB && self.records(&key.namespace).any(runs_once) || self.index.handovers.contains(key)
    }

    /// Orders the new and the old copies of a Job or CronJob in `wanted`. Returns whether there may be an old one.
    pub(super) fn hand_over(&self, key: &ObjectKey, unit: &Unit, wanted: &mut Wanted) -> bool {
        let Some((policy, record)) = unit.settled() else { return false };
        if !matches!(&*key.kind, JOB | CRON_JOB) || !runs_once(record) || wanted.targets.len() != 1 {
            return false;
        }
        let Some((home, target)) = wanted.targets.iter_mut().next() else { return false };

        // A duplicate does work of its own, which the copy in the remaining cluster does not replace.
        let is_replacement = (record.divided || policy.spec.count().is_some())
            && !unit.behaviour.runs_in_each_cluster(&target.template.body);
        if &*key.kind == JOB && !is_replacement {
            return false;
        }

        let may_have_run = |name: &String| record.former.contains(name) || record.moving && record.assigns(name);
        let others = self.peers.iter().filter(|(name, _)| *name != home && !wanted.untouched.contains(*name));
        let old: Vec<_> = others.filter(|(name, peer)| peer.has_old_copy(key, may_have_run(name))).collect();

        let wait = policy.spec.failover_after().unwrap_or(OUTAGE_WAIT);
        let may_return = |peer: &Peer| peer.member.reach != Reach::Unreachable || self.now() < peer.member.since + wait;
        // The old copy gets no updates, so only its removal suspends it.
        let waits = &*key.kind == CRON_JOB && target.template.body["spec"]["suspend"] != true;
        target.adaptation.has_old_copy = waits && old.iter().any(|(_, peer)| may_return(peer));

        wanted.is_handed_over = is_replacement && self.peers.get(home).is_some_and(|peer| peer.has_taken_over(key));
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

    /// No event marks the end of the wait for an unreachable cluster.
    pub(super) fn check_handovers(&mut self) {
        if self.inputs.peers.values().any(|peer| peer.member.reach == Reach::Unreachable) {
            let waiting = self.inputs.index.handovers.iter().filter(|key| &*key.kind == CRON_JOB);
            self.dirty.objects.extend(waiting.cloned());
        }
    }

    /// Each copy of such an object changes with the state of the others.
    pub(super) fn replan_handovers(&mut self, namespace: &str) {
        let due = self.inputs.index.handovers.iter().filter(|key| *key.namespace == *namespace);
        for key in due.cloned().collect::<Vec<_>>() {
            self.plan_object(&key);
        }
    }
}
