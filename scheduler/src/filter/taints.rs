//! Taints with effect NoSchedule or NoExecute must be tolerated.

use super::{Candidate, Refusal, Situation};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    let is_repelled = !candidate.row.is_plain && !tolerates(situation.pod, candidate.node());
    is_repelled.then(|| Refusal::lasting("node(s) had untolerated taint(s)"))
}

/// Whether the pod tolerates every taint that keeps pods away.
fn tolerates(pod: &PodInfo, node: &NodeInfo) -> bool {
    let tolerations = pod.list(&["tolerations"]);
    node.taints.iter().filter(|taint| taint.repels()).all(|taint| taint.is_tolerated(tolerations))
}
