//! Gangs in the loop: `minCount` pods of a PodGroup are placed together and bound by one request, or not at all.
//!
//! Only one waiting gang holds room ([`collect`]), so two gangs cannot wait for each other. Once enough members are bound,
//! further ones are ordinary pods, but for their domain.

mod api;
mod collect;
mod groups;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use futures::future::BoxFuture;

use super::bind::Outcome;
use super::{Bound, Done, Scheduler};
use crate::filter::FilterSet;
use crate::gang::{Member, Need};
use crate::planner::{self, Claim, Shortfall, Topology};
use crate::pod::{PodInfo, PodKey};
use crate::preemption;
use crate::profile::{self, Profile};
use crate::schedule::{Decision, schedule};
use crate::victims::Policy;
use crate::view::View;
pub(super) use api::watch;
pub(super) use groups::Update;
use groups::{Condition, Groups, Phase};

const UNMATCHED: &str = "didn't match Pod's";

/// What the loop knows of gangs.
#[derive(Default)]
pub(super) struct Gangs {
    groups: Groups,
    /// By group. The members are assumed on their nodes.
    attempts: BTreeMap<PodKey, Attempt>,
    collector: Option<collect::Collector>,
    /// Requests that the loop has yet to start.
    work: Vec<BoxFuture<'static, Done>>,
}

struct Attempt {
    placements: Vec<PodInfo>,
    count: u32,
    /// False while the claims of members are being bound.
    is_sent: bool,
}

/// How a request about a group ended.
pub(super) enum Settled {
    Binding(PodKey, Result<(), String>),
    /// For a reason that room does not cure: admission, or the size of the transaction.
    Denied(PodKey, String),
    /// With whether the conditions were written.
    Status(PodKey, bool),
}

impl Gangs {
    pub(super) fn forget(&mut self, pod: &PodKey) {
        self.groups.forget(pod);
    }

    pub(super) fn is_listed(&self) -> bool {
        self.groups.is_listed()
    }

    pub(super) fn pods(&self) -> impl Iterator<Item = &PodKey> {
        self.groups.pods()
    }

    pub(super) fn companions(&self, victim: &PodKey) -> Option<&BTreeSet<PodKey>> {
        self.groups.companions(victim)
    }

    pub(super) fn report_disruption(&mut self, victim: &PodKey) {
        self.groups.report_disruption(victim);
    }

    /// Whether the binding of the pod's gang was denied, so that room would not help it.
    pub(super) fn is_denied(&self, pod: &PodKey) -> bool {
        self.groups.of(pod).and_then(|group| self.groups.members(group)).is_some_and(|members| members.is_denied)
    }

    /// Whether the pod is bound with its gang, and not by itself.
    pub(super) fn binds(&self, pod: &PodKey) -> bool {
        let attempt = self.groups.of(pod).and_then(|group| self.attempts.get(group));
        attempt.is_some_and(|attempt| attempt.placements.iter().any(|member| member.key == *pod))
    }
}

/// Decides for each pod as its profile does.
pub(super) fn by_profile<'a>(
    profiles: &'a [Profile],
    sequence: &'a mut u64,
) -> impl FnMut(&View, &PodInfo) -> Decision + 'a {
    move |view, pod| {
        *sequence += 1;
        let profile = profiles.iter().find(|profile| profile.name == pod.scheduler_name);
        schedule(profile.unwrap_or(&profile::DEFAULT), view, pod, *sequence)
    }
}

impl Scheduler {
    pub(super) fn observe_groups(&mut self, update: Update) {
        for group in self.gangs.groups.apply(update) {
            self.wake_members(&group);
            self.report_if_scheduled(&group);
        }
    }

    /// After the pod itself has been taken in.
    pub(super) fn observe_member(&mut self, pod: &PodKey, name: String, member: Member, has_succeeded: bool) {
        let phase = match self.view.placed(pod).filter(|_| !self.assumed.contains_key(pod)) {
            _ if has_succeeded => Phase::Succeeded,
            Some(placed) if !placed.deleting => Phase::Bound,
            None if !self.pending.contains_key(pod) => return self.gangs.groups.forget(pod),
            _ => Phase::Unbound,
        };
        let group = (pod.0.clone(), name);
        let is_new = self.gangs.groups.put_member(pod, &group, member, phase);
        if phase != Phase::Unbound {
            self.report_if_scheduled(&group);
            // A gang that has its minimum gains nothing by one more.
            if is_new && (phase == Phase::Bound || !self.gangs.groups.has_spare_successes(&group)) {
                self.wake_members(&group);
            }
        }
    }

    fn report_if_scheduled(&mut self, key: &PodKey) {
        let groups = &self.gangs.groups;
        let (Some(group), Some(members)) = (groups.get(key), groups.members(key)) else { return };
        let first = members.bound.first().and_then(|pod| self.view.placed(pod));
        if members.bound.len() >= group.rules.min_count && first.is_some_and(|pod| self.is_ours(pod)) {
            self.gangs.groups.report(key, Condition::scheduled());
        }
    }

    /// The members that wait for a node.
    fn waiting_members(&self, group: &PodKey) -> impl Iterator<Item = &PodInfo> {
        let unbound = self.gangs.groups.members(group).into_iter().flat_map(|members| &members.unbound);
        unbound.filter(|key| !self.assumed.contains_key(*key)).filter_map(|key| self.pending.get(key))
    }

    fn wake_members(&mut self, group: &PodKey) {
        let waiting: Vec<(PodKey, i64)> =
            self.waiting_members(group).map(|pod| (pod.key.clone(), pod.priority)).collect();
        for (key, priority) in waiting {
            self.queue.put(key, priority);
        }
    }

    fn park(&mut self, pod: &PodInfo, attempts: u32, rules: FilterSet) {
        let wait = (rules, crate::filter::node_choice(pod));
        self.queue.put_unschedulable(pod.key.clone(), pod.priority, attempts, wait, self.env.clock.now());
    }

    /// Continues for a pod that is scheduled by itself, confined to its group's domain. Otherwise its gang has been dealt with.
    pub(super) fn decide_gang(
        &mut self,
        pod: PodInfo,
        attempts: u32,
    ) -> ControlFlow<Option<BoxFuture<'static, Done>>, PodInfo> {
        let Some(key) = self.gangs.groups.of(&pod.key).cloned() else { return ControlFlow::Continue(self.single(pod)) };
        match self.gangs.groups.get(&key).map(|group| group.priority) {
            _ if !self.gangs.groups.is_listed() || self.gangs.attempts.contains_key(&key) => {}
            None => self.reporter.unschedulable(&pod, &format!("PodGroup {:?} does not exist; create it", key.1)),
            Some(priority) if priority != pod.priority => {
                let why = format!(
                    "pod {} has priority {} and PodGroup {:?} has {priority}; give both the same priorityClassName",
                    pod.key.1, pod.priority, key.1
                );
                self.reporter.unschedulable(&pod, &why);
                self.gangs.groups.report(&key, Condition::unschedulable("SchedulerError", why));
            }
            Some(_) if !self.gangs.groups.is_complete(&key) => self.report_missing(&key, &pod, None),
            Some(_) => {
                let mut need = self.gangs.groups.need(&key, |pod| self.assumed.contains_key(pod));
                match self.topology(&key) {
                    _ if need.count > 0 => {}
                    // Its first pod chooses the domain for all.
                    Some(Topology { domain: None, .. }) => need = Need::of(1),
                    Some(Topology { key, domain: Some(domain), .. }) => {
                        return ControlFlow::Continue(self.single(planner::confine(&pod, &key, &domain)));
                    }
                    None => return ControlFlow::Continue(self.single(pod)),
                }
                let is_ready = |other: &&PodInfo| other.priority == pod.priority && !self.tenancy.holds_back(other);
                let ready: Vec<&PodInfo> = self.waiting_members(&key).filter(is_ready).collect();
                let role = need.lacking_role(&self.gangs.groups.roles(ready.iter().map(|pod| &pod.key)));
                if ready.len() >= need.count && role.is_none() {
                    let members: Vec<PodInfo> = ready.into_iter().cloned().collect();
                    self.try_gang(&key, &self.claim(&members, need), attempts);
                    // The loop starts the rest of the work when this has ended.
                    return ControlFlow::Break(self.gangs.work.pop());
                }
                self.report_missing(&key, &pod, role);
            }
        }
        if !self.gangs.attempts.contains_key(&key) {
            self.stop_collecting_for(&pod.key);
        }
        self.park(&pod, 0, FilterSet::default());
        self.start_reports();
        ControlFlow::Break(self.gangs.work.pop())
    }

    fn report_missing(&mut self, key: &PodKey, pod: &PodInfo, role: Option<(&str, usize)>) {
        let min_count = self.gangs.groups.get(key).map_or(0, |group| group.rules.min_count);
        let pods = match role {
            Some((role, count)) => format!("{count} pods of the role {role:?} and"),
            None => format!("{min_count} pods (minCount)"),
        };
        let why = format!("waiting for {pods} of one scheduler, within quota and without scheduling gates");
        // The group's condition is final once the gang has run, and an earlier reason of the pod's must not stay.
        if self.gangs.groups.was_scheduled(key) || self.reporter.has_reported(&pod.key) {
            self.reporter.unschedulable(pod, &format!("PodGroup {:?} is {why}", key.1));
        }
        self.gangs.groups.report(key, Condition::unschedulable("Unschedulable", why));
    }

    /// The members that have a node and stay there.
    fn placed_members(&self, key: &PodKey) -> impl Iterator<Item = &PodInfo> {
        let members = self.gangs.groups.members(key).into_iter();
        members
            .flat_map(|own| own.bound.iter().chain(&own.unbound))
            .filter_map(|pod| self.view.placed(pod))
            .filter(|pod| !pod.deleting)
    }

    /// What the group itself requires.
    fn topology(&self, group: &PodKey) -> Option<Topology> {
        let key = self.gangs.groups.get(group)?.rules.topology.clone()?;
        let domain = self.placed_members(group).find_map(|pod| self.view.node(&pod.node_name)?.node.labels.get(&key));
        Some(Topology { domain: domain.cloned(), key, is_required: true })
    }

    /// `members` are one pod, or pods of one group.
    pub(super) fn claim<'a>(&self, members: &'a [PodInfo], need: Need) -> Claim<'a> {
        let topology = members.first().and_then(|pod| self.gangs.groups.of(&pod.key)).and_then(|group| {
            let is_fresh = || self.placed_members(group).next().is_none();
            self.topology(group).or_else(|| Topology::implied_by(&self.view, members).filter(|_| is_fresh()))
        });
        Claim { members, need, topology }
    }

    fn try_gang(&mut self, key: &PodKey, claim: &Claim<'_>, attempts: u32) {
        let members = claim.members;
        self.open_collected(members, false);
        let planned = planner::plan(&mut self.view, claim, &mut by_profile(&self.profiles, &mut self.sequence), None);
        let shortfall = match planned.or_else(|shortfall| self.collected_plan(key, claim).ok_or(shortfall)) {
            Ok(plan) => return self.assume_gang(key, members, plan.placements, attempts),
            Err(shortfall) => shortfall,
        };
        // While earlier victims are terminating, the gang waits instead of preempting more.
        let waits = |pod: &PodInfo| {
            self.gangs.is_denied(&pod.key)
                || self.tenancy.is_promised(&pod.key)
                || preemption::is_waiting(&self.view, pod)
        };
        if !members.iter().any(waits) {
            let plan = self.plan_preemption(claim, None).unwrap_or_default();
            // Its own nominations may have been all that stood in its way.
            if plan.victims.is_empty() && !plan.placements.is_empty() && self.fits_now(&plan.placements) {
                return self.assume_gang(key, members, plan.placements, attempts);
            }
            let is_hopeless = plan.placements.is_empty();
            let work = self.carry_out(members, plan, attempts);
            self.gangs.work.extend(work);
            if is_hopeless {
                self.collect(key, claim);
            }
        }
        let why = self.describe(key, claim, &shortfall);
        self.metrics.attempts.with_label_values(&["unschedulable"]).inc();
        if let Some(pod) = members.first() {
            self.timing.unschedulable(pod);
        }
        for pod in members {
            self.reporter.unschedulable(pod, &why);
            self.park(pod, attempts, shortfall.rules());
        }
        self.gangs.groups.report(key, Condition::unschedulable("Unschedulable", why));
        self.start_reports();
    }

    fn fits_now(&mut self, placements: &[PodInfo]) -> bool {
        planner::confirm(&mut self.view, placements, &Policy::ranking(&|_| None)).is_some()
    }

    fn describe(&self, key: &PodKey, claim: &Claim<'_>, shortfall: &Shortfall) -> String {
        let count = claim.need.count;
        let mut why = format!("PodGroup {:?} needs {count} pod{} at once", key.1, if count == 1 { "" } else { "s" });
        if !claim.need.roles.is_empty() {
            let role = |(role, count): (&String, &usize)| match role.as_str() {
                "" => format!("{count} without a controller"),
                _ => format!("{count} of the role {role:?}"),
            };
            why = format!("{why} (at least {})", claim.need.roles.iter().map(role).collect::<Vec<_>>().join(", "));
        }
        let why = match (&claim.topology, &shortfall.domain) {
            (Some(Topology { key, .. }), Some(domain)) => {
                format!("{why} in one {key}, and only {} fit in {domain:?}", shortfall.placed)
            }
            (Some(Topology { key, is_required: true, .. }), None) => {
                format!("{why} in one {key}, and no node has that label")
            }
            _ => format!("{why}, and only {} fit", shortfall.placed),
        };
        let cause = shortfall.diagnosis.as_ref().map_or_default(|diagnosis| format!(": {diagnosis}"));
        // A domain is tried as a node selector.
        let outside =
            if shortfall.domain.is_some() { "are in another domain or didn't match Pod's" } else { UNMATCHED };
        let cause = cause.replace(UNMATCHED, outside);
        format!("{why}{cause}{}", self.collection_note(Some(key)))
    }

    fn assume_gang(&mut self, key: &PodKey, members: &[PodInfo], placements: Vec<PodInfo>, count: u32) {
        // Those beyond minCount are woken when the attempt ends.
        for pod in members {
            self.withdraw_nomination(&pod.key);
            self.park(pod, count, FilterSet::default());
        }
        for pod in &placements {
            self.queue.forget(&pod.key);
            self.assumed.insert(pod.key.clone(), pod.uid.clone());
            self.timing.assumed(&pod.key);
            self.view.put_pod(pod.clone());
            if self.must_wait(pod) {
                let writes = self.bind_claims(pod.clone(), count, pod.node_name.clone());
                self.gangs.work.extend(writes);
            }
        }
        self.gangs.attempts.insert(key.clone(), Attempt { placements, count, is_sent: false });
        self.review_attempts();
    }

    /// Sends the attempts whose claims are bound, and gives up those that have lost a member.
    fn review_attempts(&mut self) {
        let mut broken = Vec::new();
        for (key, attempt) in self.gangs.attempts.iter_mut().filter(|(_, attempt)| !attempt.is_sent) {
            if let Some(lost) = attempt.placements.iter().find(|pod| self.assumed.get(&pod.key) != Some(&pod.uid)) {
                broken.push((key.clone(), format!("pod {} is gone, or its claims could not be bound", lost.key.1)));
            } else if !attempt.placements.iter().any(|pod| self.waiting.contains_key(&pod.key)) {
                attempt.is_sent = true;
                let claims = self.view.devices.writes(&attempt.placements);
                self.gangs.work.push(api::bind(&self.client, key, &attempt.placements, claims));
            }
        }
        for (key, why) in broken {
            self.settle_gang(Settled::Binding(key, Err(why)));
        }
    }

    fn start_reports(&mut self) {
        for (key, uid, conditions) in self.gangs.groups.take_reports() {
            self.gangs.work.push(api::report(&self.client, key, &uid, &conditions));
        }
    }

    /// The requests that are due.
    pub(super) fn review_gangs(&mut self) -> Vec<BoxFuture<'static, Done>> {
        self.review_attempts();
        self.start_reports();
        std::mem::take(&mut self.gangs.work)
    }

    pub(super) fn settle_gang(&mut self, settled: Settled) {
        let (key, outcome) = match settled {
            Settled::Status(key, is_written) => return self.gangs.groups.reported(&key, is_written),
            Settled::Binding(key, outcome) => (key, outcome),
            Settled::Denied(key, why) => {
                self.gangs.groups.deny(&key);
                (key, Err(why))
            }
        };
        let Some(Attempt { placements, count, .. }) = self.gangs.attempts.remove(&key) else { return };
        for pod in placements {
            self.waiting.remove(&pod.key);
            let (node, outcome) =
                (pod.node_name.clone(), outcome.clone().map_or_else(Outcome::Refused, |()| Outcome::Bound));
            self.settle(Bound { pod, attempts: count, node, outcome });
        }
        let Err(why) = outcome else { return self.wake_members(&key) };
        let others: Vec<(PodKey, i64)> =
            self.waiting_members(&key).map(|pod| (pod.key.clone(), pod.priority)).collect();
        for (pod, priority) in others {
            self.queue.put_backoff(pod, priority, count, self.env.clock.now());
        }
        self.gangs.groups.report(&key, Condition::unschedulable("SchedulerError", format!("binding the gang: {why}")));
    }
}
