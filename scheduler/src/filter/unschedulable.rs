//! Cordoned nodes take only pods that tolerate it.

use super::{Candidate, CycleState, Filter, Status};
use crate::node::Taint;

pub(super) fn filter(cycle: &CycleState<'_>, candidate: &Candidate<'_>) -> Option<Status> {
    if candidate.row.is_plain || !candidate.node().unschedulable {
        return None;
    }
    let cordon = Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        value: String::new(),
        effect: "NoSchedule".to_owned(),
    };
    let kept_off = !cordon.is_tolerated(cycle.pod.list(&["tolerations"]));
    kept_off.then(|| Status::unresolvable(Filter::Unschedulable, "node(s) were unschedulable"))
}
