//! Fewer untolerated PreferNoSchedule taints are better.

use super::normalize;
use crate::pod::PodInfo;
use crate::view::{NodeRef, View};

pub(super) fn score(_view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let tolerations = pod.list(&["tolerations"]);
    let soft = |state: &NodeRef<'_>| {
        if state.row.is_plain {
            return 0;
        }
        let taints = state.node.taints.iter().filter(|taint| taint.effect == "PreferNoSchedule");
        i64::try_from(taints.filter(|taint| !taint.is_tolerated(tolerations)).count()).unwrap_or(i64::MAX)
    };
    normalize(nodes.iter().map(soft).collect(), true)
}
