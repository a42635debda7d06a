//! The filters, for any `NodeState`. It may be a changed copy of one of the view's, so its row is made for each call.

use crate::filter::{CycleState, Rule, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::preemption;
use crate::view::row::Row;
use crate::view::{NodeRef, NodeState, View};

/// What a rule holds against a node.
#[deprecated(note = "internal to the scheduler; `schedule_with` returns a `Diagnosis`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reasons: Vec<String>,
    /// Whether it might go away with pods that stand on the node (else upstream's `UnschedulableAndUnresolvable`).
    pub removable: bool,
}

/// A refusal with its rule.
#[deprecated(note = "internal to the scheduler; `schedule_with` returns a `Diagnosis`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objection {
    pub rule: Rule,
    pub refusal: Refusal,
}

/// One pod before the whole view: what the rules about other pods count is counted once, not once per node.
#[deprecated(note = "internal to the scheduler; use `schedule_with` or `feasible_nodes`")]
#[derive(Clone, Debug)]
pub struct Situation<'a> {
    pub view: &'a View,
    pub pod: &'a PodInfo,
    cycle: CycleState<'a>,
}

impl<'a> Situation<'a> {
    pub fn of(view: &'a View, pod: &'a PodInfo) -> Self {
        Self { view, pod, cycle: CycleState::new(view, pod) }
    }

    /// As if a pod that stands on `node` were not there.
    pub fn remove(&mut self, gone: &PodInfo, node: &NodeInfo) {
        self.cycle = self.cycle();
        self.cycle.remove_pod(gone, node);
    }

    /// What keeps the pod off every node, whatever they are like (upstream's `PreFilter`), and the rule that says so.
    pub fn obstacle(&self) -> Option<(Rule, String)> {
        self.cycle().pre_filter()
    }

    /// What keeps the pod off the node, if anything.
    pub fn objection(&self, state: &NodeState) -> Option<Objection> {
        let Status { rule, reasons, is_resolvable } =
            self.cycle().filter(detached(state, &self.view.names.row(state)))?;
        Some(Objection { rule, refusal: Refusal { reasons, removable: is_resolvable } })
    }

    /// The caller may have assigned to the public fields.
    fn cycle(&self) -> CycleState<'a> {
        let mut cycle = self.cycle.clone();
        (cycle.view, cycle.pod) = (self.view, self.pod);
        cycle
    }
}

pub(super) fn detached<'a>(state: &'a NodeState, row: &'a Row) -> NodeRef<'a> {
    NodeRef { state, row, slot: None }
}

/// What preemption has to say where something is in the way on every one of so many nodes.
#[deprecated(note = "use `Diagnosis::preemption`")]
pub fn outlook_everywhere(situation: &Situation<'_>, nodes: usize) -> String {
    preemption::unresolvable_message(situation.pod, nodes)
}

/// What preemption has to say; nothing where it would help.
#[deprecated(note = "use `Diagnosis::preemption`")]
pub fn outlook(situation: &Situation<'_>, refused: &[(&NodeState, Objection)]) -> Option<String> {
    let rows: Vec<Row> = refused.iter().map(|(state, _)| situation.view.names.row(state)).collect();
    let status =
        |Objection { rule, refusal }| Status { rule, reasons: refusal.reasons, is_resolvable: refusal.removable };
    let refused =
        refused.iter().zip(&rows).map(|((state, objection), row)| (detached(state, row), status(objection.clone())));
    preemption::failure_message(&situation.cycle(), &refused.collect::<Vec<_>>())
}
