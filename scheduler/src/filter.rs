//! The rules that a node must pass, in upstream's order, one file each. A rule answers with upstream's words for what
//! was in the way, because people and autoscalers read them.

mod candidate;
mod devices;
mod interpod;
mod node_affinity;
mod node_name;
mod node_ports;
mod resources_fit;
mod taints;
mod topology_spread;
mod unschedulable;
pub(crate) mod volumes;

use std::collections::BTreeMap;

pub(crate) use self::candidate::Candidate;
use crate::node::NodeInfo;
use crate::pod::{PLACEHOLDER, PodInfo};
use crate::view::selection::Selection;
use crate::view::{NodeRef, View};

/// The rules, in the order in which they are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    Unschedulable,
    NodeName,
    Taints,
    NodeAffinity,
    NodePorts,
    /// What a node has free, its devices included.
    Resources,
    Volumes,
    TopologySpread,
    InterPod,
    /// A ResourceClaim or DeviceClass is missing or unusable, whatever the node.
    DeviceClaims,
}

/// Some of the rules: those that kept a pod waiting, or those that a change may have turned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FilterSet(u16);

/// Why a rule rejects a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) rule: Filter,
    pub(crate) reasons: Vec<String>,
    /// Whether preemption might help (else upstream's `UnschedulableAndUnresolvable`).
    pub(crate) is_resolvable: bool,
}

/// The scheduling cycle of one pod: what the rules about other pods count is counted once, not once per node.
#[derive(Clone, Debug)]
pub(crate) struct CycleState<'a> {
    pub(crate) view: &'a View,
    pub(crate) pod: &'a PodInfo,
    requests: resources_fit::Requests<'a>,
    selection: Option<Selection>,
    spread: Vec<topology_spread::Count<'a>>,
    neighbours: interpod::Neighbours<'a>,
    volumes: volumes::Needs<'a>,
    devices: Option<devices::Needs<'a>>,
}

type FilterFn = fn(&CycleState<'_>, &Candidate<'_>) -> Option<Status>;

/// The first rule that rejects a node decides the reason, as upstream.
const FILTERS: [FilterFn; 10] = [
    unschedulable::filter,
    node_name::filter,
    taints::filter,
    node_affinity::filter,
    node_ports::filter,
    resources_fit::filter,
    volumes::filter,
    topology_spread::filter,
    interpod::filter,
    devices::filter,
];

/// Upstream's `FitError`: none of so many nodes will do, with the number of nodes for each reason.
pub(crate) fn fit_error(nodes: usize, reasons: &BTreeMap<String, usize>) -> String {
    let mut texts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    texts.sort();
    let texts = if texts.is_empty() { String::new() } else { format!(" {}.", texts.join(", ")) };
    format!("0/{nodes} nodes are available:{texts}")
}

/// Equal for pods to which [`may_depend_on`] gives the same answer for every node.
pub(crate) type NodeChoice = Option<Box<str>>;

pub(crate) fn node_choice(pod: &PodInfo) -> NodeChoice {
    let text = |path: &[&str]| pod.value(path).map_or_default(ToString::to_string);
    let choice = || format!("{};{}", text(&["nodeSelector"]), text(&["affinity", "nodeAffinity"])).into();
    (!looks_at_other_nodes(pod)).then(choice)
}

/// False if the pod cannot run on the node whatever room it has, and its own rules look at no other node.
pub(crate) fn may_depend_on(pod: &PodInfo, node: &NodeInfo) -> bool {
    looks_at_other_nodes(pod) || node_affinity::matches(pod, node)
}

fn looks_at_other_nodes(pod: &PodInfo) -> bool {
    let has_neighbours = !(pod.affinity.required.is_empty() && pod.affinity.required_anti.is_empty());
    pod.is_in_group() || has_neighbours || !pod.spread.is_empty()
}

// === impl FilterSet ===

impl FilterSet {
    pub(crate) const ALL: Self = Self(u16::MAX);
    /// The rules that look at pods which stand.
    pub(crate) const NEIGHBOURS: Self = Self::new(&[Filter::TopologySpread, Filter::InterPod]);
    /// What a pod that leaves a node, or asks for less, may free.
    pub(crate) const FREED: Self =
        Self::new(&[Filter::NodePorts, Filter::Resources, Filter::TopologySpread, Filter::InterPod]);

    pub(crate) const fn new(rules: &[Filter]) -> Self {
        let (mut bits, mut at) = (0_u16, 0);
        while at < rules.len() {
            bits |= 1 << rules[at] as u16;
            at += 1;
        }
        Self(bits)
    }

    pub(crate) const fn add(&mut self, rule: Filter) {
        self.0 |= Self::new(&[rule]).0;
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The rules that a node's change may turn in favour of a pending pod. Images only weigh.
    pub(crate) fn turned_by(old: &NodeInfo, new: &NodeInfo) -> Self {
        let has_lost_taint = old.taints.iter().any(|taint| !new.taints.contains(taint));
        let is_uncordoned = old.unschedulable && !new.unschedulable;

        if has_lost_taint || is_uncordoned || old.labels != new.labels || old.allocatable != new.allocatable {
            Self::ALL
        } else if old.taints == new.taints && old.unschedulable == new.unschedulable {
            Self::default()
        } else {
            // The node takes fewer pods than before, but its domain may no longer count as the emptiest.
            Self::new(&[Filter::TopologySpread])
        }
    }
}

// === impl Status ===

impl Status {
    fn unschedulable(rule: Filter, reason: &str) -> Self {
        Self { rule, reasons: vec![reason.to_owned()], is_resolvable: true }
    }

    fn unresolvable(rule: Filter, reason: &str) -> Self {
        Self { rule, reasons: vec![reason.to_owned()], is_resolvable: false }
    }
}

// === impl CycleState ===

impl<'a> CycleState<'a> {
    pub(crate) fn new(view: &'a View, pod: &'a PodInfo) -> Self {
        let spread = topology_spread::counts(view, pod);
        Self {
            view,
            pod,
            requests: resources_fit::Requests::of(pod),
            selection: view.selection(pod),
            spread,
            neighbours: interpod::Neighbours::of(view, pod),
            volumes: volumes::Needs::of(view, pod),
            devices: devices::Needs::of(view, pod),
        }
    }

    /// As if a pod that stands on `node` were not there.
    pub(crate) fn remove_pod(&mut self, gone: &PodInfo, node: &NodeInfo) {
        self.change(gone, node, -1);
        self.volumes.remove(gone);
    }

    /// Undoes [`Self::remove_pod`]; `original` is the state before any removal.
    pub(crate) fn restore_pod(&mut self, original: &Self, pod: &PodInfo, node: &NodeInfo) {
        self.change(pod, node, 1);
        self.volumes.restore(&original.volumes, pod);
    }

    fn change(&mut self, other: &PodInfo, node: &NodeInfo, delta: i64) {
        for count in &mut self.spread {
            count.tally.change(self.view, other, node, delta);
        }
        self.neighbours.change(self.view, self.pod, other, node, delta);
    }

    /// What keeps the pod off every node, whatever they are like, and the rule that says so.
    pub(crate) fn pre_filter(&self) -> Option<(Filter, String)> {
        match volumes::missing(self.view, self.pod) {
            Some(obstacle) => Some((Filter::Volumes, obstacle)),
            None => Some((Filter::DeviceClaims, self.devices.as_ref()?.demand.obstacle.clone()?)),
        }
    }

    /// What the filters have found so far that keeps the pod off every node.
    pub(crate) fn error(&self) -> Option<&String> {
        self.devices.as_ref()?.error.get()
    }

    /// What keeps the pod off the node, if anything.
    pub(crate) fn filter(&self, node: NodeRef<'_>) -> Option<Status> {
        self.filter_candidate(&Candidate::of(node))
    }

    pub(crate) fn filter_candidate(&self, candidate: &Candidate<'_>) -> Option<Status> {
        self.run_filters(candidate).or_else(|| self.filter_with_nominees(candidate))
    }

    /// The pod must also fit once the pods nominated for the node have arrived, unless it outranks them.
    fn filter_with_nominees(&self, candidate: &Candidate<'_>) -> Option<Status> {
        let nominees = self.view.preemption.nominees(&candidate.node().name);
        // The binding of a group's pod takes no reservation, whatever its priority.
        let holds = |other: &PodInfo| {
            other.priority >= self.pod.priority || (self.pod.is_in_group() && other.key.1.starts_with(PLACEHOLDER))
        };
        let mut nominees = nominees.filter(|other| holds(other) && other.key != self.pod.key).peekable();
        nominees.peek()?;
        let (mut cycle, mut filled) = (self.clone(), candidate.clone());
        for nominee in nominees {
            cycle.change(nominee, candidate.node(), 1);
            filled.add(nominee);
        }
        cycle.run_filters(&filled)
    }

    fn run_filters(&self, candidate: &Candidate<'_>) -> Option<Status> {
        FILTERS.iter().find_map(|filter| filter(self, candidate))
    }
}
