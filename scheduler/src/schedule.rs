//! The pure decision: which node, or why none.

use std::collections::BTreeMap;

use crate::filter::{CycleState, Filter, FilterSet, Status, fit_error};
use crate::pod::PodInfo;
use crate::profile::Profile;
use crate::view::{NodeRef, View};
use crate::{preemption, sample};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Bind { node: String },
    Unschedulable(Diagnosis),
}

/// Why no node would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Diagnosis {
    pub(crate) nodes: usize,
    /// What is in the way whatever the node.
    pub(crate) obstacle: Option<String>,
    /// Reason → on how many nodes.
    pub(crate) reasons: BTreeMap<String, usize>,
    /// The rules that objected anywhere: only what may turn one of them is worth another try.
    pub(crate) rules: FilterSet,
    /// What preemption has to say to it.
    pub(crate) preemption: Option<String>,
}

impl std::fmt::Display for Diagnosis {
    /// Upstream's `FitError`: `0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable. preemption:
    /// 0/2 nodes are available: …`
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.nodes == 0 {
            return f.write_str("no nodes available to schedule pods");
        }
        match &self.obstacle {
            Some(obstacle) => write!(f, "0/{} nodes are available: {obstacle}.", self.nodes)?,
            None => f.write_str(&fit_error(self.nodes, &self.reasons))?,
        }
        self.preemption.as_ref().map_or(Ok(()), |outlook| write!(f, " preemption: {outlook}"))
    }
}

/// `sequence` takes the place of upstream's random choice among equals: it makes pods rotate over nodes of equal score.
pub(crate) fn schedule(profile: &Profile, view: &View, pod: &PodInfo, sequence: u64) -> Decision {
    let cycle = CycleState::new(view, pod);
    if let Some((rule, obstacle)) = cycle.pre_filter() {
        return blocked(view, pod, obstacle, FilterSet::new(&[rule]));
    }
    let expected = view.preemption.nomination(&pod.key).or_else(|| sample::named_node(pod));
    if let Some(state) = expected.and_then(|name| view.node_ref(name)).filter(|state| cycle.filter(*state).is_none()) {
        return Decision::Bind { node: state.node.name.clone() };
    }
    let wanted = sample::size(view.nodes().len(), pod, profile);
    let (mut feasible, mut refused) = (Vec::new(), Vec::new());
    for state in sample::order(view, sequence, wanted) {
        match cycle.filter(state) {
            Some(status) => refused.push((state, status)),
            None => feasible.push(state),
        }
        if feasible.len() == wanted {
            break;
        }
    }
    if let Some(error) = cycle.error() {
        return blocked(view, pod, error.clone(), FilterSet::new(&[Filter::DeviceClaims]));
    }
    match best(&profile.score(view, pod, &feasible), &feasible, profile.fit.packs, sequence) {
        Some(state) => Decision::Bind { node: state.node.name.clone() },
        None => Decision::Unschedulable(diagnose(&cycle, &refused)),
    }
}

fn blocked(view: &View, pod: &PodInfo, obstacle: String, rules: FilterSet) -> Decision {
    let nodes = view.nodes().len();
    Decision::Unschedulable(Diagnosis {
        nodes,
        obstacle: Some(obstacle),
        reasons: BTreeMap::new(),
        // The nodes were not asked: any of them may be in the way too, once this is not.
        rules: if nodes == 0 { FilterSet::ALL } else { rules },
        preemption: Some(preemption::unresolvable_message(pod, nodes)),
    })
}

fn diagnose(cycle: &CycleState<'_>, refused: &[(NodeRef<'_>, Status)]) -> Diagnosis {
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    let mut rules = if refused.is_empty() { FilterSet::ALL } else { FilterSet::default() };
    for (_, status) in refused {
        rules.add(status.rule);
        for reason in &status.reasons {
            match reasons.get_mut(reason) {
                Some(count) => *count += 1,
                None => {
                    reasons.insert(reason.clone(), 1);
                }
            }
        }
    }
    let preemption = preemption::failure_message(cycle, refused);
    Diagnosis { nodes: refused.len(), obstacle: None, reasons, rules, preemption }
}

/// Scores are whole points, so a small pod changes none. Of equals, the node with the fewest pods wins, or the most if it `packs`.
fn best<'a>(totals: &[i64], feasible: &[NodeRef<'a>], packs: bool, sequence: u64) -> Option<NodeRef<'a>> {
    let highest = totals.iter().copied().max()?;
    let mut equals: Vec<NodeRef<'a>> =
        feasible.iter().zip(totals).filter(|(_, total)| **total == highest).map(|(s, _)| *s).collect();
    let counts = equals.iter().map(|state| state.pods.len());
    let count = if packs { counts.max() } else { counts.min() }?;
    equals.retain(|state| state.pods.len() == count);
    let turn = sequence % u64::try_from(equals.len()).ok()?;
    equals.get(usize::try_from(turn).ok()?).copied()
}

#[cfg(test)]
fn decide(view: &View, pod: &PodInfo, sequence: u64) -> Decision {
    schedule(&crate::profile::DEFAULT, view, pod, sequence)
}

#[cfg(test)]
mod scale_tests;
#[cfg(test)]
mod tests;
