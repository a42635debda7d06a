//! The node selector and the required node affinity.

use quorate_api::placement::chooses_node;

use super::{Candidate, CycleState, Filter, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let chosen = cycle.selection.as_ref()?.get_or(candidate.slot, || matches(cycle.pod, candidate.node()));
    (!chosen).then(|| Status::unresolvable(Filter::NodeAffinity, "node(s) didn't match Pod's node affinity/selector"))
}

/// Whether selector and required affinity let the pod onto the node.
pub(super) fn matches(pod: &PodInfo, node: &NodeInfo) -> bool {
    chooses_node(&pod.spec, &node.name, &node.labels)
}
