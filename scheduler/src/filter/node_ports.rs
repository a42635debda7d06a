//! Host ports can be had once.

use super::{Candidate, CycleState, Filter, Status};

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    if cycle.pod.host_ports.is_empty() {
        return None;
    }
    let mut taken = candidate.pods().flat_map(|other| &other.host_ports);
    let conflict = taken.any(|taken| cycle.pod.host_ports.iter().any(|wanted| wanted.conflicts_with(taken)));
    conflict
        .then(|| Status::unschedulable(Filter::NodePorts, "node(s) didn't have free ports for the requested pod ports"))
}
