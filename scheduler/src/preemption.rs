//! Preemption: the planner's policy for priorities. `failure_message` says in upstream's words why there are no victims.

use std::collections::BTreeMap;

use crate::filter::{Candidate, CycleState, Status, fit_error};
use crate::pod::PodInfo;
use crate::victims::{self, LEAVING, Plan, Policy};
use crate::view::{NodeRef, View};

const NEVER: &str = "not eligible due to preemptionPolicy=Never.";
const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";

/// The rank of `other` as a victim of `pod`.
pub(crate) fn rank(pod: &PodInfo, other: &PodInfo, is_leaving: bool) -> Option<i64> {
    (!pod.never_preempts && other.priority < pod.priority).then_some(if is_leaving { LEAVING } else { other.priority })
}

/// The victims of one pod, whatever groups and pools they are in. None if no set of lower-priority pods makes room.
pub(crate) fn select_victims(view: &View, pod: &PodInfo, sequence: u64) -> Option<Plan> {
    let rank = |other: &PodInfo| rank(pod, other, view.preemption.is_leaving(other));
    victims::select(view, pod, sequence, &Policy { spends_budgets: true, ..Policy::ranking(&rank) })
}

/// Whether the pod's earlier victims are still terminating, in which case it waits instead of preempting more.
pub(crate) fn is_waiting(view: &View, pod: &PodInfo) -> bool {
    let Some(state) = view.preemption.nomination(&pod.key).and_then(|node| view.node_ref(node)) else { return false };
    state.pods.values().any(|other| other.priority < pod.priority && view.preemption.is_leaving(other))
        && CycleState::new(view, pod).filter(state).is_none_or(|status| status.is_resolvable)
}

/// What preemption has to say where something is in the way on every one of so many nodes.
pub(crate) fn unresolvable_message(pod: &PodInfo, nodes: usize) -> String {
    if pod.never_preempts {
        return NEVER.to_owned();
    }
    fit_error(nodes, &BTreeMap::from([(NOT_HELPFUL.to_owned(), nodes)]))
}

/// What preemption has to say; nothing where it would help.
pub(crate) fn failure_message(cycle: &CycleState<'_>, refused: &[(NodeRef<'_>, Status)]) -> Option<String> {
    if cycle.pod.never_preempts {
        return Some(NEVER.to_owned());
    }
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    for (state, status) in refused {
        let told = if status.is_resolvable { without_victims(cycle, *state)? } else { vec![NOT_HELPFUL.to_owned()] };
        for reason in told {
            *reasons.entry(reason).or_default() += 1;
        }
    }
    Some(fit_error(refused.len(), &reasons))
}

/// What still objects once every pod of lower priority has left the node; nothing if the pod would fit.
fn without_victims(cycle: &CycleState<'_>, node: NodeRef<'_>) -> Option<Vec<String>> {
    let state = node.state;
    let mut victims = state.pods.values().filter(|other| other.priority < cycle.pod.priority).peekable();
    if victims.peek().is_none() {
        return Some(vec!["No preemption victims found for incoming pod".to_owned()]);
    }
    let (mut cycle, mut emptied) = (cycle.clone(), Candidate::of(node));
    for gone in victims {
        emptied.remove(gone);
        cycle.remove_pod(gone, &state.node);
    }
    cycle.filter_candidate(&emptied).map(|status| status.reasons)
}
