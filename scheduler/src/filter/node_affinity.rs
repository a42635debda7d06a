//! The node selector and the required node affinity.

use quorate_api::placement::chooses_node;

use super::{Candidate, Refusal, Situation};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    let chosen = situation.selection.as_ref()?.get_or(candidate.slot, || matches(situation.pod, candidate.node()));
    (!chosen).then(|| Refusal::lasting("node(s) didn't match Pod's node affinity/selector"))
}

/// Whether selector and required affinity let the pod onto the node.
fn matches(pod: &PodInfo, node: &NodeInfo) -> bool {
    chooses_node(&pod.spec, &node.name, &node.labels)
}
