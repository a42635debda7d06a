//! Keeps a Job, CronJob or Pod from running in two clusters.
//!
//! While its cluster stays assigned, it stays there, whatever the weights say. Otherwise its new cluster proves by a dry
//! run that it accepts it, and gets it when the old copy and its pods are gone. A failover cannot wait for that, so a
//! cluster that returns loses its copy without waiting for the rest of the move.

use std::time::Duration;

use super::leftover::Subject;
use super::members::Peer;
use super::targets::Among;
use super::versions::Wanted;
use super::{Inputs, Planner, Unit};
use crate::members::Reach;
use crate::placement::record::{Diversion, Record};
use crate::propagate::decisions::shares;
use crate::propagate::inputs::kinds::{self, CRON_JOB, ObjectKey};
use crate::propagate::inputs::template::{Template, is_finished};
use crate::propagate::link::{Entry, Listing, Observed, Want};
use crate::propagate::status::merge::count;

/// Without `failover`: how long the new copy waits for an old cluster that has become unreachable.
pub(super) const OUTAGE_WAIT: Duration = Duration::from_mins(1);

/// Whether the decision gives a Job, CronJob or Pod to one cluster. At-most-one has its Lease for that.
pub(super) fn runs_once(record: &Record) -> bool {
    (record.divided || record.clusters.len() == 1) && record.lease_seconds.is_none()
}

/// Whether it is a Job with pods that have not ended.
pub(super) fn has_pods(copy: &Observed) -> bool {
    count(&copy.status, "active") + count(&copy.status, "terminating") > 0
}

/// Whether the copy of a Job or Pod that runs once has finished, and its template does not say so.
pub(super) fn has_ended_unrecorded(subject: &Subject<'_>, copy: &Observed) -> bool {
    subject.runs_once
        && !copy.terminating
        && subject.template.is_some_and(|template| !template.finished && *template.uid == *copy.template_uid)
        && is_finished(&subject.key.kind, &copy.status)
}

impl Peer {
    /// Whether it may run the object. `if_unread` is the answer while its kind is not listed.
    fn has_old_copy(&self, key: &ObjectKey, if_unread: bool) -> bool {
        let copies = self.link.copies.lock();
        match copies.entries.get(key).map(Box::as_ref) {
            _ if self.link.hub.creations.may_land(key, &self.link.name) => true,
            Some(Entry { copy: Some(copy), want: Want::Keep(_), .. }) => has_pods(copy),
            // Without a copy, its creation may be under way.
            Some(entry) if entry.copy.is_some() || entry.busy || entry.target().is_some() => true,
            _ => if_unread && !copies.is_read() && copies.kinds.get(&key.kind) != Some(&Listing::Done),
        }
    }

    /// Whether it has a copy of this template that is not on its way out.
    fn runs(&self, template: &Template) -> bool {
        let copies = self.link.copies.lock();
        let entry = copies.entries.get(&template.key).filter(|entry| !matches!(entry.want, Want::Leave(_)));
        let copy = entry.and_then(|entry| entry.copy.as_deref());
        copy.is_some_and(|copy| *copy.template_uid == *template.uid && !copy.terminating && !copy.marks.was_stopped)
    }
}

impl Inputs {
    /// Whether the object's copies depend on each other, and so are planned together. Jobs are many, so only a moving
    /// one counts, or one that has turned up in a cluster where it was not planned.
    pub(super) fn may_hand_over(&self, key: &ObjectKey, among: Among<'_>) -> bool {
        let is_stray = |(_, peer): (_, &Peer)| {
            peer.link.copies.lock().entries.get(key).is_some_and(|it| it.copy.is_some() && it.target().is_none())
        };
        self.index.handovers.contains(key)
            || kinds::is_indivisible(&key.kind)
                && self.records(&key.namespace).any(runs_once)
                && (&*key.kind == CRON_JOB || self.peers_among(among).any(is_stray))
    }

    /// The cluster that runs the workload, if new weights would take it to another.
    pub(super) fn present_cluster(&self, template: &Template) -> Option<Diversion> {
        if !template.is_indivisible() || self.units_of(&template.key.namespace).all(|unit| unit.moving.is_none()) {
            return None;
        }
        let (unit, record) = self.fitter(template)?;
        let (chosen, _) = *shares::of(template, record, &unit.behaviour).first()?;

        let runs_in = |cluster: &str| self.peers.get(cluster).is_some_and(|peer| peer.runs(template));
        let present = record.clusters.iter().find(|it| runs_in(&it.name)).filter(|_| !runs_in(chosen))?;
        Some(Diversion { uid: template.uid.clone(), to: present.name.clone(), from: None })
    }

    /// Orders the new and the old copies of such a workload in `wanted`. Returns whether there may be an old one.
    pub(super) fn hand_over(&self, key: &ObjectKey, unit: &Unit, wanted: &mut Wanted) -> bool {
        let Some((policy, record)) = unit.settled() else { return false };
        if !kinds::is_indivisible(&key.kind) || !runs_once(record) || wanted.targets.len() != 1 {
            return false;
        }
        let Some((home, target)) = wanted.targets.iter_mut().next() else { return false };
        let is_duplicated = unit.behaviour.runs_in_each_cluster(&target.template.body);
        if target.template.finished || is_duplicated && record.clusters.len() > 1 {
            return false;
        }

        let may_have_run = |name: &String| record.former.contains(name) || record.moving && record.assigns(name);
        let others = self.peers.iter().filter(|(name, _)| *name != home && !wanted.untouched.contains(*name));
        // A former leader's creation may land after the survey has found nothing of this kind there.
        for (_, peer) in others.clone().filter(|(name, _)| record.former.contains(*name) || record.assigns(name)) {
            peer.link.watch(&key.kind);
        }
        let old: Vec<_> = others.filter(|(name, peer)| peer.has_old_copy(key, may_have_run(name))).collect();

        let wait = policy.spec.failover_after().unwrap_or(OUTAGE_WAIT);
        let is_given_up = |name: &String, peer: &Peer| {
            let is_lost = peer.member.reach == Reach::Unreachable && self.now() >= peer.member.since + wait;
            // The pods of a cluster without nodes never end.
            let lacks_nodes = record.displaced.contains(name) && peer.member.cluster.lacks_ready_nodes();
            is_lost && !record.assigns(name) || lacks_nodes
        };
        // The old copy gets no updates, so only its removal suspends it.
        let waits =
            target.template.body["spec"]["suspend"] != true && !quorate_env::bugs::happens("job-starts-beside-old");
        target.adaptation.has_old_copy = waits && old.iter().any(|(name, it)| !is_given_up(name, it));

        let new = self.peers.get(home).filter(|peer| peer.runs(&target.template));
        // A duplicate does work of its own, which the copy in the remaining cluster does not replace.
        let is_replacement = (record.divided || policy.spec.count().is_some()) && !is_duplicated;
        wanted.is_handed_over = is_replacement && new.is_some_and(Peer::is_writable);
        wanted.runs_once = is_replacement || new.is_none();
        !old.is_empty()
    }

    /// An at-most-one copy is not written while one that no Lease stops runs in another cluster. Returns
    /// whether that is so.
    pub(super) fn await_unfenced(&self, key: &ObjectKey, unit: &Unit, wanted: &mut Wanted) -> bool {
        if unit.decision.as_ref().is_none_or(|record| record.lease_seconds.is_none()) || wanted.targets.is_empty() {
            return false;
        }

        let runs_unfenced = |peer: &Peer| {
            let copies = peer.link.copies.lock();
            let copy = copies.entries.get(key).and_then(|entry| entry.copy.as_deref());
            copy.is_some_and(|copy| copy.marks.is_running() && !copy.marks.runs_no_pods)
        };
        let has_pods =
            wanted.targets.values().any(|it| it.template.is_workload() || it.template.kind.definition.is_some());
        let mut others = self.peers.iter().filter(|(name, _)| !wanted.targets.contains_key(*name));
        let waits = has_pods && others.any(|(_, peer)| runs_unfenced(peer));
        wanted.targets.values_mut().for_each(|target| target.adaptation.has_unfenced_copy = waits);
        waits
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

    /// No event marks the end of the wait for an unreachable cluster, or for a creation without an answer.
    pub(super) fn check_handovers(&mut self) {
        self.dirty.objects.extend(self.inputs.hub.creations.expire());

        if self.inputs.peers.values().any(|peer| peer.member.reach == Reach::Unreachable) {
            self.dirty.objects.extend(self.inputs.index.handovers.iter().cloned());
        }
    }

    /// Each copy of such an object changes with the state of the others.
    pub(super) fn replan_handovers(&mut self, namespace: &str) {
        let due = self.inputs.index.handovers.range(ObjectKey::before(namespace)..);
        let due = due.take_while(|key| *key.namespace == *namespace);
        for key in due.cloned().collect::<Vec<_>>() {
            self.plan_object(&key);
        }
    }
}
