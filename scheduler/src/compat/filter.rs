//! The released rules, and the filters for any `NodeState`.

use super::pod::PodInfo;
use super::view::{Detached, NodeState, View};
use crate::filter::{CycleState, Filter, RuleSet, Status};
use crate::node::NodeInfo;
use crate::pod::PodData;
use crate::preemption;

/// The rules, in the order in which they are asked.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Unschedulable,
    NodeName,
    Taints,
    NodeAffinity,
    NodePorts,
    Resources,
    Volumes,
    TopologySpread,
    InterPod,
}

impl Rule {
    /// `Volumes` stands for claims of both kinds.
    fn of(filter: Filter) -> Self {
        match filter {
            Filter::Unschedulable => Self::Unschedulable,
            Filter::NodeName => Self::NodeName,
            Filter::Taints => Self::Taints,
            Filter::NodeAffinity => Self::NodeAffinity,
            Filter::NodePorts => Self::NodePorts,
            Filter::Resources => Self::Resources,
            Filter::Volumes | Filter::DeviceClaims => Self::Volumes,
            Filter::TopologySpread => Self::TopologySpread,
            Filter::InterPod => Self::InterPod,
        }
    }

    const fn successor(self) -> Filter {
        match self {
            Self::Unschedulable => Filter::Unschedulable,
            Self::NodeName => Filter::NodeName,
            Self::Taints => Filter::Taints,
            Self::NodeAffinity => Filter::NodeAffinity,
            Self::NodePorts => Filter::NodePorts,
            Self::Resources => Filter::Resources,
            Self::Volumes => Filter::Volumes,
            Self::TopologySpread => Filter::TopologySpread,
            Self::InterPod => Filter::InterPod,
        }
    }
}

impl RuleSet {
    #[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
    pub const fn of(mut rules: &[Rule]) -> Self {
        let mut set = Self::new(&[]);
        while let [rule, rest @ ..] = rules {
            set.add(rule.successor());
            rules = rest;
        }
        set
    }

    #[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
    pub fn insert(&mut self, rule: Rule) {
        self.add(rule.successor());
    }
}

/// What a rule holds against a node.
#[deprecated(note = "internal to the scheduler; `why` gives the reasons")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reasons: Vec<String>,
    /// Whether it might go away with pods that stand on the node (else upstream's `UnschedulableAndUnresolvable`).
    pub removable: bool,
}

/// A refusal with its rule.
#[deprecated(note = "internal to the scheduler; `why` gives the reasons")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objection {
    pub rule: Rule,
    pub refusal: Refusal,
}

/// One pod before the whole view.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
#[derive(Clone, Debug)]
pub struct Situation<'a> {
    pub view: &'a View,
    pub pod: &'a PodInfo,
    /// What the counts were made for. The caller may since have assigned to the public fields.
    first_view: &'a View,
    first_pod: PodData,
    removals: Vec<Removal<'a>>,
}

/// A call of [`Situation::remove`], with the public fields as they were then.
#[derive(Clone, Debug)]
struct Removal<'a> {
    view: &'a View,
    pod: PodData,
    gone: PodData,
    node: NodeInfo,
}

impl<'a> Situation<'a> {
    pub fn of(view: &'a View, pod: &'a PodInfo) -> Self {
        Self { view, pod, first_view: view, first_pod: pod.successor(), removals: Vec::new() }
    }

    /// As if a pod that stands on `node` were not there.
    pub fn remove(&mut self, gone: &PodInfo, node: &NodeInfo) {
        let pod = self.pod.successor();
        self.removals.push(Removal { view: self.view, pod, gone: gone.successor(), node: node.clone() });
    }

    /// What keeps the pod off every node, whatever they are like (upstream's `PreFilter`), and the rule that says so.
    pub fn obstacle(&self) -> Option<(Rule, String)> {
        let (filter, obstacle) = self.cycle(&self.pod.successor()).pre_filter()?;
        Some((Rule::of(filter), obstacle))
    }

    /// What keeps the pod off the node, if anything.
    pub fn objection(&self, state: &NodeState) -> Option<Objection> {
        let Status { rule, reasons, is_resolvable } =
            self.cycle(&self.pod.successor()).filter(Detached::new(self.view, state).node_ref())?;
        Some(Objection { rule: Rule::of(rule), refusal: Refusal { reasons, removable: is_resolvable } })
    }

    /// A cycle borrows the converted pod, so it is rebuilt for each call.
    fn cycle<'b>(&'b self, pod: &'b PodData) -> CycleState<'b> {
        let mut cycle = CycleState::new(&self.first_view.inner, &self.first_pod);
        for removal in &self.removals {
            cycle.view = &removal.view.inner;
            cycle.pod = &removal.pod;
            cycle.remove_pod(&removal.gone, &removal.node);
        }

        cycle.view = &self.view.inner;
        cycle.pod = pod;
        cycle
    }
}

/// What preemption has to say where something is in the way on every one of so many nodes.
#[deprecated(note = "use `Diagnosis::preemption`")]
pub fn outlook_everywhere(situation: &Situation<'_>, nodes: usize) -> String {
    preemption::unresolvable_message(&situation.pod.successor(), nodes)
}

/// What preemption has to say; nothing where it would help.
#[deprecated(note = "use `Diagnosis::preemption`")]
pub fn outlook(situation: &Situation<'_>, refused: &[(&NodeState, Objection)]) -> Option<String> {
    let nodes: Vec<_> = refused.iter().map(|(state, _)| Detached::new(situation.view, state)).collect();
    let statuses = refused.iter().map(|(_, Objection { rule, refusal })| Status {
        rule: rule.successor(),
        reasons: refusal.reasons.clone(),
        is_resolvable: refusal.removable,
    });
    let refused: Vec<_> = nodes.iter().map(Detached::node_ref).zip(statuses).collect();

    preemption::failure_message(&situation.cycle(&situation.pod.successor()), &refused)
}
