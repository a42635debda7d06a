//! The oldest waiting gang of the highest priority collects the room that ending pods free, so that small pods cannot starve it.
//!
//! It holds only nodes on which it is proven to fit once pods that end by themselves have gone, and it evicts nothing. The hold
//! lives in memory: a new leader plans it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::groups::Seniority;
use super::{Gangs, by_profile};
use crate::filter::FilterSet;
use crate::planner::{self, Claim, Plan};
use crate::pod::{PodInfo, PodKey};
use crate::run::Scheduler;
use crate::sample;
use crate::schedule::Decision;
use crate::victims::{LEAVING, Policy};

/// After this the gang looks for better nodes, in case it waits for a pod that runs for long. The time doubles with each
/// plan, so that it comes to outlast the pods.
const FIRST_REVIEW: Duration = Duration::from_secs(30);
const LONGEST_REVIEW: Duration = Duration::from_secs(7 * 86_400);

pub(super) struct Collector {
    seniority: Seniority,
    placements: Vec<PodInfo>,
    members: BTreeSet<PodKey>,
    /// The Unix second by which the pods in its way are stopped, if all of them have a deadline.
    starts_by: Option<i64>,
    planned: Instant,
    review_after: Duration,
}

impl Collector {
    fn group(&self) -> &PodKey {
        &self.seniority.2
    }
}

impl Gangs {
    /// Whether room is being collected for another namespace than that of `members`.
    pub(in crate::run) fn collects_for_another(&self, members: &[PodInfo]) -> bool {
        self.collector.as_ref().is_some_and(|own| members.iter().any(|pod| pod.namespace() != own.group().0))
    }
}

impl Scheduler {
    /// Settles whether the next decisions, which are about `members`, may use the collected room.
    pub(in crate::run) fn open_collected(&mut self, members: &[PodInfo], always: bool) {
        let (state, groups) = (&mut self.view.preemption, &self.gangs.groups);
        let Some(collector) = &self.gangs.collector else { return };
        let now = self.env.clock.wall().as_second();
        let group = members.first().and_then(|pod| groups.seniority(groups.of(&pod.key)?));
        let is_exempt = |pod: &PodInfo| {
            pod.priority > collector.seniority.0.0
                || state.nomination(&pod.key).is_some()
                || sample::named_node(pod).is_some()
                || state.lifetimes.get(&pod.key).is_some_and(|own| own.ends_by(now, collector.starts_by))
        };
        let is_open = always || group.is_some_and(|own| own <= collector.seniority) || members.iter().all(is_exempt);
        state.holds_collected = !is_open;
    }

    /// Prepares the decision for a pod that is bound by itself. A waiting gang must not keep a service down, so a pod that does
    /// not end gets collected room if it fits nowhere else.
    pub(super) fn single(&mut self, pod: PodInfo) -> PodInfo {
        self.stop_collecting_for(&pod.key);
        self.open_collected(std::slice::from_ref(&pod), false);
        if self.view.preemption.holds_collected && !self.view.preemption.lifetimes.contains_key(&pod.key) {
            self.view.preemption.holds_collected = matches!(self.choose(&pod), Decision::Bind { .. });
        }
        pod
    }

    /// Ends the hold if it is for this pod.
    pub(in crate::run) fn stop_collecting_for(&mut self, pod: &PodKey) {
        if self.gangs.collector.as_ref().is_some_and(|collector| collector.members.contains(pod)) {
            self.hold(None);
        }
    }

    fn hold(&mut self, collector: Option<Collector>) {
        let mut collected: BTreeMap<String, Vec<PodInfo>> = BTreeMap::new();
        for pod in collector.iter().flat_map(|collector| &collector.placements) {
            collected
                .entry(pod.node_name.clone())
                .or_default()
                .push(PodInfo { node_name: String::new(), ..pod.clone() });
        }
        (self.view.preemption.collected, self.view.preemption.holds_collected) = (collected, false);
        if std::mem::replace(&mut self.gangs.collector, collector).is_some() {
            self.wake(FilterSet::FREED);
        }
    }

    /// What the gang holds, if that still answers its claim.
    fn held_by(&self, key: &PodKey, claim: &Claim<'_>) -> Option<Vec<PodInfo>> {
        let collector = self.gangs.collector.as_ref().filter(|own| own.group() == key)?;
        let ready = claim.members.iter().filter(|pod| collector.members.contains(&pod.key)).count();
        (ready == claim.need.count && ready == collector.members.len()).then(|| collector.placements.clone())
    }

    /// The held placements, once they are free. A greedy search might not find them again.
    pub(super) fn collected_plan(&mut self, key: &PodKey, claim: &Claim<'_>) -> Option<Plan> {
        let placements = self.held_by(key, claim)?;
        self.fits_now(&placements).then(|| Plan { placements, victims: Vec::new() })
    }

    /// For a gang that neither fits nor can preempt.
    pub(super) fn collect(&mut self, key: &PodKey, claim: &Claim<'_>) {
        let Some(seniority) = self.gangs.groups.seniority(key) else { return };
        let current = self.gangs.collector.as_ref();
        if current.is_some_and(|own| own.seniority < seniority) {
            return;
        }
        let earlier = current.filter(|own| own.group() == key).map(|own| (own.planned, own.review_after));
        let (now, ends) = (self.env.clock.now(), self.expected_ends(key));
        let is_due = earlier.is_some_and(|(planned, after)| now >= planned + after);
        let all_end = |pod: &PodInfo| ends.contains_key(&pod.key).then_some(LEAVING);
        if let Some(held) = self.held_by(key, claim).filter(|_| !is_due)
            && planner::confirm(&mut self.view, &held, &Policy::ranking(&all_end)).is_some()
        {
            return;
        }
        let rank = |pod: &PodInfo| ends.get(&pod.key).map(|(expected, _)| *expected);
        let may_hold = !ends.is_empty() && claim.members.iter().all(|pod| self.tenancy.may_displace(pod));
        let plan = may_hold.then(|| {
            let mut choose = by_profile(&self.profiles, &mut self.sequence);
            planner::plan(&mut self.view, claim, &mut choose, Some(&Policy::ranking(&rank))).ok()
        });
        let collector = plan.flatten().map(|Plan { placements, victims }| {
            let stops: Option<Vec<i64>> = victims.iter().map(|pod| ends.get(&pod.key)?.1).collect();
            let after = earlier.map_or(FIRST_REVIEW, |(_, after)| if is_due { after * 2 } else { after });
            Collector {
                seniority,
                members: placements.iter().map(|pod| pod.key.clone()).collect(),
                placements,
                starts_by: stops.and_then(|stops| stops.into_iter().max()),
                planned: now,
                review_after: after.min(LONGEST_REVIEW),
            }
        });
        if collector.is_some() || earlier.is_some() {
            self.hold(collector);
        }
    }

    /// For each placed pod that ends by itself, in Unix seconds: when it is expected to, and its deadline. Without one, a pod is
    /// expected to run as long again as it has. The gang's own pods may be waiting for the rest of it.
    fn expected_ends(&self, group: &PodKey) -> BTreeMap<PodKey, (i64, Option<i64>)> {
        let (state, now) = (&self.view.preemption, self.env.clock.wall().as_second());
        let is_other = |key: &PodKey| self.view.placed(key).is_some() && self.gangs.groups.of(key) != Some(group);
        let ends = state.lifetimes.iter().filter(|(key, _)| is_other(key)).map(|(key, lifetime)| {
            let start = state.started.get(key).map_or(now, |time| time.as_second());
            let stop = lifetime.stopped_at(start);
            (key.clone(), (stop.unwrap_or(now.saturating_mul(2).saturating_sub(start)), stop))
        });
        ends.collect()
    }

    /// A sentence for the diagnosis of a pod, or of the gang `own`.
    pub(in crate::run) fn collection_note(&self, own: Option<&PodKey>) -> &'static str {
        match &self.gangs.collector {
            Some(collector) if Some(collector.group()) == own => " It collects the room that ending pods free.",
            Some(_) if self.view.preemption.holds_collected => {
                " Freed room is held for a PodGroup that has waited longer."
            }
            _ => "",
        }
    }
}
