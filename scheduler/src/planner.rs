//! Proves that a pod or a gang fits, and finds who must leave for it. Nothing is evicted or held without such a plan.
//!
//! Members are placed one after the other on the view itself, with the scheduler's own filters, and taken off again. Each
//! gets the victims that are cheapest for it; then every victim that the whole can do without is put back. The search is
//! greedy, as upstream's: it can miss a placement of members that differ, or that depend on each other.

mod domains;
#[cfg(test)]
mod tests;
mod trial;

use std::cmp::Reverse;

use quorate_api::requests::{CPU, MEMORY};

pub(crate) use self::domains::{Topology, confine};
use self::trial::Trial;
use crate::filter::FilterSet;
use crate::gang::{Member, Need};
use crate::pod::PodInfo;
use crate::schedule::{Decision, Diagnosis};
use crate::victims::{self, LEAVING, Policy};
use crate::view::View;

/// Domains whose victims are compared.
const COMPARED_DOMAINS: usize = 8;

/// The scheduler's decision for one pod.
pub(crate) type Choose<'a> = &'a mut dyn FnMut(&View, &PodInfo) -> Decision;

#[derive(Clone, Debug)]
pub(crate) struct Claim<'a> {
    /// Pending pods.
    pub(crate) members: &'a [PodInfo],
    pub(crate) need: Need,
    pub(crate) topology: Option<Topology>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// Members with their nodes, in an order in which each binding is valid.
    pub(crate) placements: Vec<PodInfo>,
    /// What must leave first, beside the pods that are leaving already.
    pub(crate) victims: Vec<PodInfo>,
}

/// Why too few members have a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shortfall {
    pub(crate) placed: usize,
    /// Of the first member that found none, with the rules against all of them.
    pub(crate) diagnosis: Option<Diagnosis>,
    /// The domain in which most were placed.
    pub(crate) domain: Option<String>,
}

impl<'a> Claim<'a> {
    pub(crate) fn all_of(members: &'a [PodInfo]) -> Self {
        Self { members, need: Need::of(members.len()), topology: None }
    }
}

impl Shortfall {
    /// The rules whose change is worth another try. Other domains may have been refused by other rules.
    pub(crate) fn rules(&self) -> FilterSet {
        self.diagnosis.as_ref().filter(|_| self.domain.is_none()).map_or(FilterSet::ALL, |diagnosis| diagnosis.rules)
    }
}

/// Places the needed members; with a `policy`, also in the place of the pods that it lets go. Leaves the view as it was.
pub(crate) fn plan(
    view: &mut View,
    claim: &Claim<'_>,
    choose: Choose<'_>,
    policy: Option<&Policy<'_>>,
) -> Result<Plan, Shortfall> {
    let Some(topology) = &claim.topology else { return place(view, claim.members, &claim.need, choose, policy) };
    let mut shortfall = Shortfall::default();
    if !topology.is_required {
        match place(view, claim.members, &claim.need, choose, policy) {
            Err(found) => shortfall = found,
            planned => return planned,
        }
    }
    let cost = |plan: &Plan| {
        let ranks = plan.victims.iter().filter_map(|victim| (policy?.rank)(victim));
        (ranks.max().unwrap_or(LEAVING), plan.victims.len())
    };
    let mut plans = Vec::new();
    for domain in domains::worth_trying(view, claim.members, claim.need.count, topology, policy.is_some()) {
        let confined: Vec<PodInfo> = claim.members.iter().map(|pod| confine(pod, &topology.key, &domain)).collect();
        match place(view, &confined, &claim.need, choose, policy) {
            Ok(plan) => plans.push(plan),
            Err(found) if shortfall.diagnosis.is_none() || found.placed > shortfall.placed => {
                shortfall = Shortfall { domain: Some(domain), ..found };
            }
            Err(_) => {}
        }
        if plans.len() == COMPARED_DOMAINS || plans.last().is_some_and(|plan| plan.victims.is_empty()) {
            break;
        }
    }
    plans.into_iter().min_by_key(cost).ok_or(shortfall)
}

/// Whether earlier `placements` still hold once the pods that the policy ranks as leaving have gone. If so, the plan has
/// these placements, and no victims but for a pool's deficit.
pub(crate) fn confirm(view: &mut View, placements: &[PodInfo], policy: &Policy<'_>) -> Option<Plan> {
    let mut trial = Trial::new(view, Some(policy.clone()));
    for placed in placements {
        trial.clear_leaving(&placed.node_name);
        trial.clear_distant_holders(placed, false);
        trial.place(placed.clone());
    }
    trial.finish()
}

fn place(
    view: &mut View,
    members: &[PodInfo],
    need: &Need,
    choose: Choose<'_>,
    policy: Option<&Policy<'_>>,
) -> Result<Plan, Shortfall> {
    let mut order: Vec<&PodInfo> = members.iter().collect();
    // Nominated members have their room already. Of the others the large ones go first, while there is most choice.
    order.sort_by_key(|pod| {
        (view.preemption.nomination(&pod.key).is_none(), Reverse((pod.requests.get(CPU), pod.requests.get(MEMORY))))
    });
    let (mut trial, mut left) = (Trial::new(view, policy.cloned()), need.clone());
    for pod in members.iter().filter(|_| policy.is_some()) {
        trial.withdraw(&pod.key);
    }
    let (mut failed, mut diagnosis): (Option<&PodInfo>, Option<Diagnosis>) = (None, None);
    for (index, pod) in order.into_iter().enumerate() {
        if left.count == 0 || members.len() - index < left.count {
            break;
        }
        let role = if left.roles.is_empty() { String::new() } else { Member::of(pod).role };
        if !left.wants(&role) || failed.is_some_and(|failed| asks_the_same(failed, pod)) {
            continue;
        }
        let node = match choose(trial.view, pod) {
            Decision::Bind { node } => Some(node),
            Decision::Unschedulable(found) => {
                // Members that differ may be kept out by different rules.
                let rules = found.rules;
                let first = diagnosis.get_or_insert(found);
                if first.rules != rules {
                    first.rules = FilterSet::ALL;
                }
                make_room(&mut trial, pod, choose)
            }
        };
        failed = node.is_none().then_some(pod);
        if let Some(node_name) = node {
            left.take(&role);
            trial.place(PodInfo { node_name, ..pod.clone() });
        }
    }
    let plan = if left.count == 0 { trial.finish() } else { None };
    plan.ok_or(Shortfall { placed: need.count - left.count, diagnosis, domain: None })
}

/// Victims on the pod's own node come before those that hold its devices on other nodes.
fn make_room(trial: &mut Trial<'_, '_>, pod: &PodInfo, choose: Choose<'_>) -> Option<String> {
    trial.policy.as_ref()?;
    for evicts in [false, true] {
        let has_changed = trial.clear_distant_holders(pod, evicts);
        if has_changed && let Decision::Bind { node } = choose(trial.view, pod) {
            return Some(node);
        }
        if (has_changed || !evicts)
            && let Some(node) = evict_on_one_node(trial, pod)
        {
            return Some(node);
        }
    }
    None
}

fn evict_on_one_node(trial: &mut Trial<'_, '_>, pod: &PodInfo) -> Option<String> {
    let sequence = trial.view.preemption.victims.len() + trial.placed();
    let found = victims::select(trial.view, pod, sequence as u64, trial.policy.as_ref()?)?;
    found.victims.iter().for_each(|key| trial.evict(key));
    Some(found.node)
}

/// Whether `pod` fits nowhere if `failed` does not. Labels are left out, since members often differ in an index.
pub(crate) fn asks_the_same(failed: &PodInfo, pod: &PodInfo) -> bool {
    failed.requests == pod.requests
        && failed.spec == pod.spec
        && failed.devices == pod.devices
        && failed.spread == pod.spread
        && failed.host_ports == pod.host_ports
        && failed.claims == pod.claims
}
