//! Cordoned nodes take only pods that tolerate it.

use super::{Candidate, Refusal, Situation};
use crate::node::Taint;

pub(super) fn judge(situation: &Situation<'_>, candidate: &Candidate<'_>) -> Option<Refusal> {
    if candidate.row.is_plain || !candidate.node().unschedulable {
        return None;
    }
    let cordon = Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        value: String::new(),
        effect: "NoSchedule".to_owned(),
    };
    let kept_off = !cordon.is_tolerated(situation.pod.list(&["tolerations"]));
    kept_off.then(|| Refusal::lasting("node(s) were unschedulable"))
}
