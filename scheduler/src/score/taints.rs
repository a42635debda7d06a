//! Fewer untolerated PreferNoSchedule taints are better.

use super::normalize;
use crate::pod::PodData;
use crate::view::{ClusterView, NodeRef};

pub(super) fn score(_view: &ClusterView, pod: &PodData, nodes: &[NodeRef<'_>]) -> Vec<i64> {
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
