//! A pod that names its node goes there or nowhere.

use super::{Candidate, CycleState, Filter, Status};

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    let named = &cycle.pod.node_name;
    let other = !named.is_empty() && *named != candidate.node().name;
    other.then(|| Status::unresolvable(Filter::NodeName, "node(s) didn't match the requested node name"))
}
