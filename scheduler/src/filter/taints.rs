//! Taints with effect NoSchedule or NoExecute must be tolerated.

use super::{Candidate, CycleState, Filter, Status};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let is_repelled = !candidate.row.is_plain && !tolerates(cycle.pod, candidate.node());
    is_repelled.then(|| Status::unresolvable(Filter::Taints, "node(s) had untolerated taint(s)"))
}

/// Whether the pod tolerates every taint that keeps pods away.
fn tolerates(pod: &PodInfo, node: &NodeInfo) -> bool {
    let tolerations = pod.list(&["tolerations"]);
    node.taints.iter().filter(|taint| taint.repels()).all(|taint| taint.is_tolerated(tolerations))
}
