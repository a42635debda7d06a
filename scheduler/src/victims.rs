//! Which pods must leave a node so that another fits: the fewest and least important, within disruption budgets where there
//! is a choice. A [`Policy`] says who may leave; preemption, reclaim and the rescheduler differ only in that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use quorate_api::requests::{CPU, MEMORY};

use crate::filter::{Candidate, CycleState};
use crate::pod::{PodInfo, PodKey};
use crate::sample;
use crate::view::{NodeRef, View};

/// The search stops at this many candidate nodes, unless all of them break a budget (upstream's `minCandidateNodesAbsolute`).
const CANDIDATES: usize = 100;
/// The rank of a pod that goes anyway, and so costs nothing.
pub(crate) const LEAVING: i64 = i64::MIN;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) node: String,
    /// The most important first.
    pub(crate) victims: Vec<PodKey>,
    /// How many of the victims a disruption budget does not allow.
    pub(crate) violations: usize,
}

/// Upstream's order of candidates, the best first: budget violations, the highest rank, the sum of ranks, the number of
/// victims, and the latest start among the most important victims. Before that last one comes the number of the pod's peers
/// on the node, so that ties do not pile preemptors on a few nodes.
type Cost = (usize, i64, i128, usize, usize, Reverse<Timestamp>);

#[derive(Clone)]
pub(crate) struct Policy<'a> {
    /// None for a pod that must stay. Lower ranks leave first.
    pub(crate) rank: &'a dyn Fn(&PodInfo) -> Option<i64>,
    /// The pods that leave whenever this one does.
    pub(crate) companions: &'a dyn Fn(&PodKey) -> Option<&'a BTreeSet<PodKey>>,
    pub(crate) spends_budgets: bool,
    pub(crate) quota: Option<Quota<'a>>,
}

/// What a reclaim must take from a pool, and may take from each tenant. Amounts are in the order of the pool's resources.
#[derive(Clone)]
pub(crate) struct Quota<'a> {
    /// Empty for a pod that does not count.
    pub(crate) amounts: &'a dyn Fn(&PodKey) -> &'a [i64],
    /// By namespace.
    pub(crate) allowance: BTreeMap<&'a str, Vec<i64>>,
    pub(crate) deficit: Vec<i64>,
    /// Pods that may cover the deficit, each with its companions, the least important first.
    pub(crate) spare: Vec<&'a PodKey>,
}

impl<'a> Policy<'a> {
    /// For pods that leave by themselves, or one by one and by other rules.
    pub(crate) fn ranking(rank: &'a dyn Fn(&PodInfo) -> Option<i64>) -> Self {
        Self { rank, companions: &|_| None, spends_budgets: false, quota: None }
    }

    /// `victims`, followed by their companions.
    pub(crate) fn whole<'v>(&self, view: &'v View, victims: &[&'v PodInfo]) -> Vec<&'v PodInfo> {
        let mut all = victims.to_vec();
        let mut seen: BTreeSet<&PodKey> = victims.iter().map(|victim| &victim.key).collect();
        let mut groups: Vec<_> = victims.iter().filter_map(|victim| (self.companions)(&victim.key)).collect();
        groups.dedup_by(|a, b| std::ptr::eq(*a, *b));
        let further = groups.into_iter().flatten().filter_map(|key| view.placed(key));
        all.extend(further.filter(|other| (self.rank)(other).is_some() && seen.insert(&other.key)));
        all
    }

    pub(crate) fn allows(&self, victims: &[&PodInfo]) -> bool {
        let Some(quota) = &self.quota else { return true };
        let mut left = quota.allowance.clone();
        for victim in victims {
            subtract(left.get_mut(victim.namespace()), (quota.amounts)(&victim.key), 1);
        }
        left.values().flatten().all(|amount| *amount >= 0)
    }

    /// Counts a victim in (1) or out (-1).
    pub(crate) fn spend(&mut self, victim: &PodInfo, times: i64) {
        if let Some(quota) = &mut self.quota {
            let amounts = (quota.amounts)(&victim.key);
            subtract(quota.allowance.get_mut(victim.namespace()), amounts, times);
            subtract(Some(&mut quota.deficit), amounts, times);
        }
    }

    pub(crate) fn has_deficit(&self) -> bool {
        self.quota.as_ref().is_some_and(|quota| quota.deficit.iter().any(|amount| *amount > 0))
    }
}

fn subtract(total: Option<&mut Vec<i64>>, amounts: &[i64], times: i64) {
    for (own, amount) in total.into_iter().flatten().zip(amounts) {
        *own = own.saturating_sub(amount.saturating_mul(times));
    }
}

/// The best node for a pod that fits nowhere. Companions count in the cost, but are not listed.
pub(crate) fn select(view: &View, pod: &PodInfo, sequence: u64, policy: &Policy<'_>) -> Option<Plan> {
    let cycle = CycleState::new(view, pod);
    if cycle.pre_filter().is_some() {
        return None;
    }
    let mut best: Option<(Cost, Plan)> = None;
    let candidates = sample::order(view, sequence, CANDIDATES).filter_map(|state| search(&cycle, state, policy));
    for (found, candidate) in (1..).zip(candidates) {
        if best.as_ref().is_none_or(|(cost, _)| candidate.0 < *cost) {
            best = Some(candidate);
        }
        if best.as_ref().is_some_and(|(cost, plan)| cost.1 == LEAVING || (found >= CANDIDATES && plan.violations == 0))
        {
            break;
        }
    }
    best.map(|(_, plan)| plan)
}

/// The victims on one node, which the pod does not fit on.
pub(crate) fn on_node(cycle: &CycleState<'_>, node: NodeRef<'_>, policy: &Policy<'_>) -> Option<Vec<PodKey>> {
    search(cycle, node, policy).map(|(_, plan)| plan.victims)
}

fn search<'a>(cycle: &CycleState<'a>, node: NodeRef<'a>, policy: &Policy<'_>) -> Option<(Cost, Plan)> {
    let view = cycle.view;
    let mut pods: Vec<&PodInfo> = node.state.pods.values().filter(|other| (policy.rank)(other).is_some()).collect();
    if pods.is_empty() || !cycle.filter(node)?.is_resolvable {
        return None;
    }
    let weight = |pod: &PodInfo| Reverse(((policy.rank)(pod), (policy.companions)(&pod.key).map_or(0, BTreeSet::len)));
    pods.sort_by_cached_key(|pod| (weight(pod), started(view, pod)));
    let attempt = |pods: &[&'a PodInfo]| rate(cycle, node, policy, reprieve(cycle, node, policy, pods)?);
    let mut best = attempt(&pods);
    // The youngest pods may be many small ones where one large one would do.
    if best.as_ref().is_none_or(|(cost, _)| cost.3 > 1) && pods.iter().any(|pod| pod.requests != pods[0].requests) {
        let mut by_size = pods.clone();
        by_size.sort_by_cached_key(|pod| (weight(pod), size(pod, cycle.pod)));
        best = best.into_iter().chain(attempt(&by_size)).min_by(|a, b| a.0.cmp(&b.0));
    }
    if best.is_some() || policy.quota.is_none() {
        return best;
    }
    // Only as many as their tenants can spare, and none that the pod must run beside.
    let is_wanted = |other: &PodInfo| {
        cycle.pod.affinity.required.iter().any(|term| term.matches(other, view.namespace_labels(other.namespace())))
    };
    let mut some: Vec<&PodInfo> = Vec::new();
    for other in pods.into_iter().rev().filter(|other| !is_wanted(other)) {
        some.insert(0, other);
        if !policy.allows(&policy.whole(view, &some)) {
            some.remove(0);
        }
    }
    attempt(&some)
}

fn started(view: &View, pod: &PodInfo) -> Timestamp {
    view.preemption.started.get(&pod.key).copied().unwrap_or(Timestamp::MAX)
}

/// How much `pod` has of what `claimant` requests, the scarcer resources first.
fn size(pod: &PodInfo, claimant: &PodInfo) -> [i64; 3] {
    let others = claimant.requests.iter().filter(|(name, _)| name.contains('/'));
    let others = others.map(|(name, _)| pod.requests.get(name)).fold(0, i64::saturating_add);
    [others, pod.requests.get(CPU), pod.requests.get(MEMORY)]
}

/// Removes all of `pods`, then puts back as many as possible: first those that a budget protects, and otherwise in their order.
fn reprieve<'a>(
    original: &CycleState<'a>,
    node: NodeRef<'a>,
    policy: &Policy<'_>,
    pods: &[&'a PodInfo],
) -> Option<Vec<&'a PodInfo>> {
    let (mut cycle, mut emptied) = (original.clone(), Candidate::of(node));
    for other in pods {
        emptied.remove(other);
        cycle.remove_pod(other, &node.state.node);
    }
    if cycle.filter_candidate(&emptied).is_some() {
        return None;
    }
    let (mut victims, staying): (Vec<&PodInfo>, Vec<_>) =
        pods.iter().partition(|pod| (policy.rank)(pod) == Some(LEAVING));
    let mut order: Vec<(bool, &PodInfo)> =
        protected(original.view, policy, &staying).into_iter().zip(staying).collect();
    order.sort_by_key(|(is_protected, _)| !is_protected);
    for (_, other) in order {
        emptied.add(other);
        cycle.restore_pod(original, other, &node.state.node);
        if cycle.filter_candidate(&emptied).is_some() {
            emptied.remove(other);
            cycle.remove_pod(other, &node.state.node);
            victims.push(other);
        }
    }
    Some(victims)
}

/// None if the victims' tenants cannot spare them.
fn rate<'a>(
    cycle: &CycleState<'a>,
    node: NodeRef<'_>,
    policy: &Policy<'_>,
    mut victims: Vec<&'a PodInfo>,
) -> Option<(Cost, Plan)> {
    let (view, rank) = (cycle.view, |pod: &PodInfo| (policy.rank)(pod).unwrap_or(LEAVING));
    victims.sort_by_cached_key(|pod| (Reverse(rank(pod)), started(view, pod)));
    let first = *victims.first()?;
    let staying: Vec<&PodInfo> = victims.iter().copied().filter(|pod| rank(pod) != LEAVING).collect();
    let mut all = policy.whole(view, &staying);
    all.retain(|pod| rank(pod) != LEAVING);
    if !policy.allows(&all) {
        return None;
    }
    let violations = protected(view, policy, &all).into_iter().filter(|is_protected| *is_protected).count();
    // The offset makes every priority positive, so that fewer victims always sum to less.
    let sum = all.iter().map(|victim| i128::from(rank(victim)) - i128::from(i32::MIN)).sum();
    let name = &node.state.node.name;
    let peers = node.state.pods.values().filter(|other| other.priority == cycle.pod.priority).count();
    let peers = peers + view.preemption.nominated(name).count();
    let cost = (violations, rank(first), sum, all.len(), peers, Reverse(started(view, first)));
    let victims = victims.iter().map(|victim| victim.key.clone()).collect();
    Some((cost, Plan { node: name.clone(), victims, violations }))
}

/// For each pod, whether deleting it after those before it would exceed a budget.
pub(crate) fn protected(view: &View, policy: &Policy<'_>, pods: &[&PodInfo]) -> Vec<bool> {
    let mut left: BTreeMap<&PodKey, i64> = BTreeMap::new();
    let mut verdicts = Vec::new();
    for pod in pods {
        let mut exceeds = false;
        for (key, budget) in view.preemption.budgets_of(pod).filter(|_| policy.spends_budgets) {
            let allowed = left.entry(key).or_insert(budget.allowed);
            *allowed -= 1;
            exceeds |= *allowed < 0;
        }
        verdicts.push(exceeds);
    }
    verdicts
}
