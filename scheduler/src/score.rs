//! How well a node suits a pod: each rule gives 0 to [`MAX_SCORE`], weighted as upstream's default plugins.

mod devices;
mod image_locality;
mod interpod;
mod node_affinity;
pub(crate) mod resources;
mod spread;
mod taints;

use crate::pod::PodInfo;
use crate::view::{NodeRef, View};

pub(crate) const MAX_SCORE: i64 = 100;
/// The rule whose strategy a profile chooses.
pub(crate) const RESOURCES_FIT: &str = "NodeResourcesFit";

/// A rule: its name upstream, its weight, and the raw scores of all feasible nodes at once, since some rules compare
/// nodes with each other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plugin {
    pub(crate) name: &'static str,
    pub(crate) weight: i64,
    pub(crate) score: fn(&View, &PodInfo, &[NodeRef<'_>]) -> Vec<i64>,
}

pub(crate) const SCORES: [Plugin; 8] = [
    Plugin { name: "TaintToleration", weight: 3, score: taints::score },
    Plugin { name: "NodeAffinity", weight: 2, score: node_affinity::score },
    Plugin { name: "PodTopologySpread", weight: 2, score: spread::score },
    Plugin { name: "InterPodAffinity", weight: 2, score: interpod::score },
    Plugin { name: RESOURCES_FIT, weight: 1, score: resources::least_allocated },
    Plugin { name: "NodeResourcesBalancedAllocation", weight: 1, score: resources::balanced },
    Plugin { name: "ImageLocality", weight: 1, score: image_locality::score },
    Plugin { name: "DynamicResources", weight: 2, score: devices::score },
];

/// Scales raw values so that the largest becomes [`MAX_SCORE`]; `reverse` prefers small ones (upstream's
/// `DefaultNormalizeScore`).
fn normalize(raw: Vec<i64>, reverse: bool) -> Vec<i64> {
    let max = raw.iter().copied().max().unwrap_or(0);
    let scale = |value: i64| if max == 0 { 0 } else { value * MAX_SCORE / max };
    raw.into_iter().map(|value| if reverse { MAX_SCORE - scale(value) } else { scale(value) }).collect()
}
