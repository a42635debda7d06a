//! Preferred pod affinity and anti-affinity, in both directions, and the required affinity of placed pods.

use super::MAX_SCORE;
use crate::pod::PodInfo;
use crate::view::tally::{Held, Query, Tally};
use crate::view::{NodeRef, View};

pub(super) fn score(view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    let preferred = pod.affinity.preferred.iter().map(|(weight, term)| (*weight, term));
    let terms = preferred.chain(pod.affinity.preferred_anti.iter().map(|(weight, term)| (-weight, term)));
    let own: Vec<(i64, Tally)> = terms.map(|(weight, term)| (weight, view.tally(Query::term(term)))).collect();
    let labels = view.namespace_labels(pod.namespace());
    let held: Vec<&Held> = view.held().filter(|held| held.weight.is_some() && held.term.matches(pod, labels)).collect();
    if own.is_empty() && held.is_empty() {
        return vec![0; nodes.len()];
    }
    let sum = |state: &NodeRef<'_>| {
        let node = state.row;
        let own = own.iter().filter_map(|(weight, tally)| Some(weight * tally.at(node)?));
        let held = held.iter().filter_map(|held| Some(held.weight? * held.at(node)));
        own.chain(held).sum()
    };
    stretched(&nodes.iter().map(sum).collect::<Vec<i64>>())
}

/// The least becomes 0, the largest the maximum; equal ones say nothing.
fn stretched(sums: &[i64]) -> Vec<i64> {
    let (min, max) = (sums.iter().min().copied().unwrap_or(0), sums.iter().max().copied().unwrap_or(0));
    sums.iter().map(|sum| if max == min { 0 } else { MAX_SCORE * (sum - min) / (max - min) }).collect()
}
