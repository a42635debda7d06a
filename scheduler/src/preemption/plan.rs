//! Which pods to preempt, on which node: the fewest and least important, within disruption budgets where there is a choice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::filter::{Candidate, CycleState};
use crate::pod::{PodInfo, PodKey};
use crate::sample;
use crate::view::{NodeRef, View};

/// The search stops at this many candidate nodes, unless all of them break a budget (upstream's `minCandidateNodesAbsolute`).
const CANDIDATES: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub node: String,
    /// The most important first.
    pub victims: Vec<PodKey>,
    /// How many of the victims a disruption budget does not allow.
    pub violations: usize,
}

/// Upstream's order of candidates, the best first: budget violations, the highest victim priority, the sum of priorities,
/// the number of victims, and the latest start among the most important victims.
type Cost = (usize, i64, i64, usize, Reverse<Timestamp>);

/// The pods that must leave together with a victim.
pub(crate) type Companions<'a> = &'a dyn Fn(&PodKey) -> Vec<PodKey>;

/// None if no set of lower-priority pods makes room, or if the pod may not preempt.
/// The pods that would leave with a victim count in the cost, but are not listed.
pub(crate) fn select_victims(view: &View, pod: &PodInfo, sequence: u64, companions: Companions<'_>) -> Option<Plan> {
    let cycle = CycleState::new(view, pod);
    if pod.never_preempts || cycle.pre_filter().is_some() {
        return None;
    }
    let mut best: Option<(Cost, Plan)> = None;
    let candidates = sample::order(view, sequence, CANDIDATES).filter_map(|state| on_node(&cycle, state, companions));
    for (found, candidate) in (1..).zip(candidates) {
        if best.as_ref().is_none_or(|(cost, _)| candidate.0 < *cost) {
            best = Some(candidate);
        }
        if found >= CANDIDATES && best.as_ref().is_some_and(|(_, plan)| plan.violations == 0) {
            break;
        }
    }
    best.map(|(_, plan)| plan)
}

/// Whether the pod's earlier victims are still terminating, in which case it waits instead of preempting more.
pub(crate) fn is_waiting(view: &View, pod: &PodInfo) -> bool {
    let Some(state) = view.preemption.nomination(&pod.key).and_then(|node| view.node_ref(node)) else { return false };
    state.pods.values().any(|other| other.priority < pod.priority && view.preemption.is_leaving(other))
        && CycleState::new(view, pod).filter(state).is_none_or(|status| status.is_resolvable)
}

/// Removes every pod of lower priority, then puts back as many as possible: first those that a budget protects, and within
/// each group the most important first.
fn on_node(original: &CycleState<'_>, node: NodeRef<'_>, companions: Companions<'_>) -> Option<(Cost, Plan)> {
    let (view, pod, state) = (original.view, original.pod, node.state);
    let mut lower: Vec<&PodInfo> = state.pods.values().filter(|other| other.priority < pod.priority).collect();
    if lower.is_empty() || !original.filter(node)?.is_resolvable {
        return None;
    }
    let (mut cycle, mut emptied) = (original.clone(), Candidate::of(node));
    for other in &lower {
        emptied.remove(other);
        cycle.remove_pod(other, &state.node);
    }
    if cycle.filter_candidate(&emptied).is_some() {
        return None;
    }
    let started = |pod: &PodInfo| view.preemption.started.get(&pod.key).copied().unwrap_or(Timestamp::MAX);
    let importance = |pod: &&PodInfo| {
        (view.preemption.is_leaving(pod), Reverse(pod.priority), Reverse(companions(&pod.key).len()), started(pod))
    };
    lower.sort_by_cached_key(importance);
    let mut order: Vec<(bool, &PodInfo)> = protected(view, &lower).into_iter().zip(lower).collect();
    order.sort_by_key(|(is_protected, _)| !is_protected);
    let mut victims = Vec::new();
    for (_, other) in order {
        emptied.add(other);
        cycle.restore_pod(original, other, &state.node);
        if cycle.filter_candidate(&emptied).is_some() {
            emptied.remove(other);
            cycle.remove_pod(other, &state.node);
            victims.push(other);
        }
    }
    victims.sort_by_key(|pod| (Reverse(pod.priority), started(pod)));
    let first = victims.first()?;
    let mut seen: BTreeSet<PodKey> = victims.iter().map(|victim| victim.key.clone()).collect();
    let further = victims.iter().flat_map(|victim| companions(&victim.key)).filter(|key| seen.insert(key.clone()));
    let all: Vec<&PodInfo> = victims.iter().copied().chain(further.filter_map(|key| view.placed(&key))).collect();
    let violations = protected(view, &all).into_iter().filter(|is_protected| *is_protected).count();
    // The offset makes every priority positive, so that fewer victims always sum to less.
    let sum = all.iter().map(|victim| victim.priority - i64::from(i32::MIN)).sum();
    let cost = (violations, first.priority, sum, all.len(), Reverse(started(first)));
    let victims = victims.iter().map(|victim| victim.key.clone()).collect();
    Some((cost, Plan { node: state.node.name.clone(), victims, violations }))
}

/// For each pod, whether deleting it after those before it would exceed a budget.
fn protected(view: &View, pods: &[&PodInfo]) -> Vec<bool> {
    let mut left: BTreeMap<&PodKey, i64> = BTreeMap::new();
    let mut verdicts = Vec::new();
    for pod in pods {
        let mut exceeds = false;
        for (key, budget) in view.preemption.budgets_of(pod) {
            let allowed = left.entry(key).or_insert(budget.allowed);
            *allowed -= 1;
            exceeds |= *allowed < 0;
        }
        verdicts.push(exceeds);
    }
    verdicts
}
