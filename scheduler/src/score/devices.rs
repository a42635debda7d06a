//! Nodes on which a claim gets an earlier item of its `firstAvailable` lists are better.

use super::normalize;
use crate::devices::{Budget, Demand};
use crate::pod::PodInfo;
use crate::view::{NodeRef, View};

pub(super) fn score(view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let Some(demand) = Demand::of(&view.devices, pod).filter(Demand::has_alternatives) else {
        return vec![0; nodes.len()];
    };
    let budget = Budget::default();
    let rate = |state: &NodeRef<'_>| i64::try_from(demand.preference(&state.node, &budget)).unwrap_or(i64::MAX);
    normalize(nodes.iter().map(rate).collect(), false)
}
