//! The pure decision for a gang: a node for each of enough members, or for none.
//!
//! Members are placed one after the other on the view itself, with the scheduler's own filters, and taken off again. The
//! search is greedy, as upstream's: it can miss a placement of members that differ, or that depend on each other.

use std::cmp::Reverse;

use crate::filter::RuleSet;
use crate::pod::PodInfo;
use crate::preemption::{self, Companions};
use crate::schedule::{Decision, Diagnosis};
use crate::view::View;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// Members with their nodes, in an order in which each binding is valid.
    pub(crate) placements: Vec<PodInfo>,
    /// What must leave first.
    pub(crate) victims: Vec<PodInfo>,
}

/// Why too few members have a node.
#[derive(Clone, Debug)]
pub(crate) struct Shortfall {
    pub(crate) placed: usize,
    /// Of the first member that found none, with the rules against all of them.
    pub(crate) diagnosis: Option<Diagnosis>,
}

/// Places `needed` of `members`; with `preempting`, also in the place of pods of lower priority. Leaves the view as it was.
pub(crate) fn plan(
    view: &mut View,
    members: &[PodInfo],
    needed: usize,
    mut choose: impl FnMut(&View, &PodInfo) -> Decision,
    preempting: Option<Companions<'_>>,
) -> Result<Plan, Shortfall> {
    let mut order: Vec<&PodInfo> = members.iter().collect();
    // Nominated members have their room already. Of the others the large ones go first, while there is most choice.
    order.sort_by_key(|pod| {
        (view.preemption.nomination(&pod.key).is_none(), Reverse((pod.requests.get("cpu"), pod.requests.get("memory"))))
    });
    let budgets = preempting.map(|_| (view.preemption.budgets.clone(), view.preemption.victims.clone()));
    let (mut plan, mut nominations) = (Plan::default(), Vec::new());
    let (mut failed, mut diagnosis): (Option<&PodInfo>, Option<Diagnosis>) = (None, None);
    for (index, pod) in order.into_iter().enumerate() {
        if plan.placements.len() == needed || plan.placements.len() + members.len() - index < needed {
            break;
        }
        if failed.is_some_and(|failed| asks_the_same(failed, pod)) {
            continue;
        }
        let node = match choose(view, pod) {
            Decision::Bind { node } => Some(node),
            Decision::Unschedulable(found) => {
                // Members that differ may be kept out by different rules.
                let rules = found.rules;
                let first = diagnosis.get_or_insert(found);
                if first.rules != rules {
                    first.rules = RuleSet::ALL;
                }
                preempting.and_then(|companions| make_room(view, pod, companions, &mut plan.victims))
            }
        };
        let Some(node_name) = node else {
            failed = Some(pod);
            continue;
        };
        failed = None;
        // It would be counted twice.
        if let Some(nominated) = view.preemption.nomination(&pod.key).map(str::to_owned) {
            view.preemption.withdraw(&pod.key);
            nominations.push((pod, nominated));
        }
        plan.placements.push(PodInfo { node_name, ..pod.clone() });
        view.put_pod(plan.placements[plan.placements.len() - 1].clone());
    }
    for placed in &plan.placements {
        view.remove_pod(&placed.key);
    }
    for victim in &plan.victims {
        view.put_pod(victim.clone());
    }
    for (pod, node) in nominations {
        view.preemption.nominate(pod, &node);
    }
    if let Some(before) = budgets {
        (view.preemption.budgets, view.preemption.victims) = before;
    }
    if plan.placements.len() == needed { Ok(plan) } else { Err(Shortfall { placed: plan.placements.len(), diagnosis }) }
}

/// Takes the victims for one member off the view, and spends their budgets so that the next member's choice sees that.
fn make_room(view: &mut View, pod: &PodInfo, companions: Companions<'_>, victims: &mut Vec<PodInfo>) -> Option<String> {
    let found = preemption::select_victims(view, pod, victims.len() as u64, companions)?;
    for key in found.victims.iter().flat_map(|key| companions(key).into_iter().chain([key.clone()])) {
        if view.placed(&key).is_some_and(|other| other.priority < pod.priority)
            && let Some(victim) = view.remove_pod(&key)
        {
            view.preemption.mark_victim(&victim);
            victims.push(victim);
        }
    }
    Some(found.node)
}

/// Whether `pod` fits nowhere if `failed` does not. Labels are left out, since members often differ in an index.
fn asks_the_same(failed: &PodInfo, pod: &PodInfo) -> bool {
    failed.requests == pod.requests
        && failed.spec == pod.spec
        && failed.spread == pod.spread
        && failed.host_ports == pod.host_ports
        && failed.claims == pod.claims
}

impl Shortfall {
    /// The rules whose change is worth another try.
    pub(crate) fn rules(&self) -> RuleSet {
        self.diagnosis.as_ref().map_or(RuleSet::ALL, |diagnosis| diagnosis.rules)
    }
}
