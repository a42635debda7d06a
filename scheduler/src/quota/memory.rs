//! What a pool's controller knows and the watches do not show: evictions, refusals, and the planner's verdicts. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::foreign::{Foreign, REST};
use super::model::Pod;
use super::plan::{Plan, RECLAIMING};
use super::units::{Outlook, Pods, Unit};
use crate::planner::asks_the_same;

/// A verdict, and the refusal of an eviction, hold for so long.
const REVIEW: Duration = Duration::from_secs(2);
/// The time doubles so often while the planner keeps refusing, so that a long backlog does not occupy it.
const MAX_DOUBLINGS: u32 = 3;
/// An admitted pod that is still pending after this may lack a node, whatever its condition says.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Keys are the UIDs of pods.
#[derive(Debug, Default)]
pub(super) struct Memory {
    pub(super) evicted: BTreeSet<String>,
    /// Until when, and why the eviction was refused.
    pub(super) protected: BTreeMap<String, (Instant, String)>,
    pub(super) outlooks: BTreeMap<String, Outlook>,
    pub(super) foreign: Foreign,
    /// When the planner may be asked again.
    reviews: BTreeMap<String, Instant>,
    /// In a row.
    refusals: BTreeMap<String, u32>,
    /// Since when.
    admitted: BTreeMap<String, Instant>,
    /// The message last written. Another scheduler may overwrite the condition; the two must not take turns.
    pub(super) reported: BTreeMap<String, String>,
}

impl Memory {
    /// Forgets what the watch has overtaken, or what has expired.
    pub(super) fn refresh(&mut self, pods: &[Pods], now: Instant) {
        self.foreign.adopt(pods);
        if !self.evicted.is_empty() || !self.outlooks.is_empty() || !self.foreign.is_empty() {
            let is_bound: BTreeMap<&String, bool> = pods.iter().flatten().map(|pod| (&pod.uid, pod.bound)).collect();
            self.evicted.retain(|uid| is_bound.contains_key(uid));
            self.outlooks.retain(|uid, _| is_bound.get(uid) == Some(&false));
            self.foreign.refresh(&is_bound);
            self.refusals.retain(|uid, _| self.outlooks.contains_key(uid));
        }
        self.protected.retain(|_, (until, _)| now < *until);
        self.reviews.retain(|_, at| now < *at);
        for (_, outlook) in self.outlooks.iter_mut().filter(|(uid, _)| !self.reviews.contains_key(*uid)) {
            if *outlook != Outlook::Promised {
                *outlook = Outlook::Open;
            }
        }
        // The scheduler has preempted for it, or an earlier leader has reclaimed for it.
        let is_promised = |pod: &&Arc<Pod>| {
            pod.nominated
                && !self.reviews.contains_key(&pod.uid)
                && (self.admitted.contains_key(&pod.uid) || pod.reported.ends_with(RECLAIMING))
        };
        self.outlooks.extend(pods.iter().flatten().filter(is_promised).map(|pod| (pod.uid.clone(), Outlook::Promised)));
    }

    pub(super) fn note_admitted(&mut self, plan: &Plan, now: Instant) {
        let since = |pod: &Arc<Pod>| (pod.uid.clone(), self.admitted.get(&pod.uid).copied().unwrap_or(now));
        self.admitted = plan.admitted.iter().map(since).collect();
    }

    /// Whether time alone may change the next plan.
    pub(super) fn is_waiting(&self) -> bool {
        !self.protected.is_empty() || !self.reviews.is_empty() || !self.admitted.is_empty()
    }

    /// The first claimant that lacks room in the pool or on the nodes, and whose verdict is due.
    pub(super) fn next_claimant<'a>(&self, plan: &'a Plan, now: Instant) -> Option<&'a Unit> {
        let is_stuck = |pod: &Arc<Pod>| {
            let since = self.admitted.get(&pod.uid).filter(|_| !pod.reported.is_empty());
            pod.unschedulable || since.is_some_and(|since| now >= *since + STUCK_AFTER)
        };
        let lacks_pool = |unit: &Unit| unit.deficit.iter().any(|amount| *amount > 0);
        plan.claimants().find(|unit| {
            let is_due = !unit.pods.iter().all(|pod| self.reviews.contains_key(&pod.uid));
            let is_lacking = lacks_pool(unit) || unit.outlook == Outlook::Promised || unit.pods.iter().any(is_stuck);
            is_lacking && (is_due || (unit.outlook == Outlook::Open && lacks_pool(unit)))
        })
    }

    /// A refusal also holds for the units that ask for the same, which spares the planner a long queue of replicas.
    pub(super) fn note_verdict(&mut self, plan: &Plan, claimant: &Unit, outlook: Outlook, now: Instant) {
        let is_refusal = matches!(outlook, Outlook::Blocked | Outlook::Unfit);
        // Refused evictions are forgotten sooner, and the pool's condition would come and go.
        let counts = is_refusal && self.protected.is_empty();
        let refusals =
            self.refusals.get(&claimant.pods[0].uid).filter(|_| counts).map_or(0, |count| count + 1).min(MAX_DOUBLINGS);
        let is_alike = |unit: &Unit| {
            let shape = |unit: &Unit| (unit.tenant, unit.priority, unit.standing(), unit.outlook, unit.pods.len());
            let (own, other) = (&claimant.pods[0], &unit.pods[0]);
            is_refusal
                && claimant.outlook == Outlook::Open
                && self.foreign.may_evict(&own.uid)
                && shape(unit) == shape(claimant)
                && own.group == other.group
                && own
                    .placement
                    .as_ref()
                    .zip(other.placement.as_ref())
                    .is_some_and(|(own, other)| asks_the_same(own, other))
        };
        let later = plan.units.iter().skip_while(|unit| !std::ptr::eq(*unit, claimant)).skip(1);
        for pod in later.filter(|unit| !unit.bound && is_alike(unit)).chain([claimant]).flat_map(|unit| &unit.pods) {
            self.outlooks.insert(pod.uid.clone(), outlook);
            self.refusals.insert(pod.uid.clone(), refusals);
            self.reviews.insert(pod.uid.clone(), now + REVIEW * (1 << refusals));
        }
    }

    /// Ends the promise to a claimant that its scheduler has not bound.
    pub(super) fn abandon(&mut self, claimant: &Unit, now: Instant) {
        for pod in &claimant.pods {
            self.outlooks.insert(pod.uid.clone(), Outlook::Unfit);
            self.reviews.insert(pod.uid.clone(), now + REST);
        }
    }

    pub(super) fn protect(&mut self, uid: String, why: String, now: Instant) {
        self.protected.insert(uid, (now + REVIEW, why));
    }
}
