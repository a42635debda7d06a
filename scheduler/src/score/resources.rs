//! Empty nodes are better (LeastAllocated) or full ones (MostAllocated), and nodes whose CPU and memory the pod brings
//! closer to being used alike (BalancedAllocation).

use quorate_api::requests::{CPU, MEMORY};

use super::MAX_SCORE;
use crate::pod::PodInfo;
use crate::view::row::Amounts;
use crate::view::{NodeRef, View};

const EPHEMERAL_STORAGE: &str = "ephemeral-storage";

/// The `scoringStrategy` of `NodeResourcesFit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fit {
    pub(crate) packs: bool,
    /// With their weights.
    pub(crate) resources: Vec<(String, i64)>,
}

impl Default for Fit {
    fn default() -> Self {
        Self { packs: false, resources: vec![(CPU.to_owned(), 1), (MEMORY.to_owned(), 1)] }
    }
}

pub(super) fn least_allocated(_view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    allocated(&Fit::default(), pod, nodes)
}

/// The weighted mean over the resources that a node has. An extended resource counts only for a pod that requests it.
pub(crate) fn allocated(fit: &Fit, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let mut sums = vec![(0_i64, 0_i64); nodes.len()];
    for (name, weight) in &fit.resources {
        let (wanted, is_cpu, is_memory) = (pod.assumed_requests.get(name), name == CPU, name == MEMORY);
        if wanted == 0 && !is_cpu && !is_memory && name != EPHEMERAL_STORAGE {
            continue;
        }
        for ((sum, weights), state) in sums.iter_mut().zip(nodes) {
            let row = state.row;
            let (capacity, used) = match (is_cpu, is_memory) {
                (true, _) => (row.allocatable.cpu, row.assumed.cpu),
                (_, true) => (row.allocatable.memory, row.assumed.memory),
                _ => (state.node.allocatable.get(name), state.assumed_requested.get(name)),
            };
            if capacity > 0 {
                let used = used.saturating_add(wanted).clamp(0, capacity);
                let counted = if fit.packs { used } else { capacity - used };
                *sum += weight * (counted.saturating_mul(MAX_SCORE) / capacity);
                *weights += weight;
            }
        }
    }
    sums.into_iter().map(|(sum, weights)| sum / weights.max(1)).collect()
}

/// From 50 to 100, and 75 where the pod leaves the balance as it is. Says nothing of a pod that requests neither.
pub(super) fn balanced(_view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let wanted = Amounts::of(&pod.requests);
    if wanted.cpu == 0 && wanted.memory == 0 {
        return vec![0; nodes.len()];
    }
    let gain = |state: &NodeRef<'_>| {
        let row = state.row;
        let Amounts { cpu, memory } = row.requested;
        let with_pod = Amounts { cpu: cpu.saturating_add(wanted.cpu), memory: memory.saturating_add(wanted.memory) };
        let gain = balance(with_pod, row.allocatable) - balance(row.requested, row.allocatable);
        MAX_SCORE / 2 + i64::midpoint(MAX_SCORE / 2, gain)
    };
    nodes.iter().map(gain).collect()
}

/// 100 less the standard deviation of the two used shares, which is half their difference.
#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "a score has two digits")]
fn balance(used: Amounts, capacity: Amounts) -> i64 {
    if capacity.cpu == 0 || capacity.memory == 0 {
        return MAX_SCORE;
    }
    let share = |used: i64, capacity: i64| (used as f64 / capacity as f64).min(1.0);
    let deviation = (share(used.cpu, capacity.cpu) - share(used.memory, capacity.memory)).abs() / 2.0;
    ((1.0 - deviation) * MAX_SCORE as f64) as i64
}
