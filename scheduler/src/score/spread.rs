//! Pods of one kind spread over host names and zones: those of a soft constraint, else those that services or an owner
//! select alike (upstream's system defaults).

use super::MAX_SCORE;
use crate::constraint::Spread;
use crate::node::{HOSTNAME_LABEL, ZONE_LABEL};
use crate::pod::PodInfo;
use crate::view::row::Row;
use crate::view::tally::{Query, Tally};
use crate::view::{NodeRef, View};

/// Upstream's default constraints and their skews.
const DEFAULTS: [(&str, i64); 2] = [(HOSTNAME_LABEL, 3), (ZONE_LABEL, 5)];

pub(super) fn score(view: &View, pod: &PodInfo, nodes: &[NodeRef<'_>]) -> Vec<i64> {
    // A node without a zone still takes part in spreading by default, but not in what a pod asks for itself.
    let defaulted = pod.spread.is_empty();
    let constraints =
        if defaulted { defaults(view, pod) } else { pod.spread.iter().filter(|c| !c.hard).cloned().collect() };
    if constraints.is_empty() {
        return vec![0; nodes.len()];
    }
    let required = constraints.iter().filter(|_| !defaulted);
    let keys: Vec<String> = required.map(|constraint| constraint.topology_key.clone()).collect();
    let tallies: Vec<Tally> =
        constraints.iter().map(|constraint| view.tally(Query::spread(constraint, pod, keys.clone()))).collect();
    let counts_in = |row: &Row| defaulted || tallies.iter().all(|tally| tally.domain(row).is_some());
    let rated: Vec<&Row> = nodes.iter().map(|state| state.row).filter(|row| counts_in(row)).collect();
    let mut crowds = vec![0.0; rated.len()];
    for (constraint, tally) in constraints.iter().zip(&tallies) {
        weigh(constraint, tally, &rated, &mut crowds);
    }
    let mut scores = spread_out(&crowds).into_iter();
    nodes.iter().map(|state| if counts_in(state.row) { scores.next().unwrap_or(0) } else { 0 }).collect()
}

/// The more domains there are, the more a pod in one of them counts; a larger skew waters differences down.
#[expect(clippy::cast_precision_loss, reason = "counts of pods and nodes are far below 2^52")]
fn weigh(constraint: &Spread, tally: &Tally, nodes: &[&Row], crowds: &mut [f64]) {
    let domains: Vec<_> = nodes.iter().map(|row| tally.domain(row)).collect();
    let mut distinct = domains.clone();
    if constraint.topology_key != HOSTNAME_LABEL {
        distinct.sort_unstable();
        distinct.dedup();
    }
    let weight = ((distinct.len() + 2) as f64).ln();
    for (crowd, domain) in crowds.iter_mut().zip(domains) {
        *crowd += domain.map_or(0.0, |domain| tally.get(domain) as f64 * weight + (constraint.max_skew - 1) as f64);
    }
}

/// The emptiest gets the maximum, the fullest the least.
#[expect(clippy::cast_possible_truncation, reason = "sums of weighed counts of pods are far below 2^63")]
fn spread_out(crowds: &[f64]) -> Vec<i64> {
    let crowds: Vec<i64> = crowds.iter().map(|crowd| crowd.round() as i64).collect();
    let (min, max) = (crowds.iter().min().copied().unwrap_or(0), crowds.iter().max().copied().unwrap_or(0));
    crowds.iter().map(|crowd| if max == 0 { MAX_SCORE } else { MAX_SCORE * (max + min - crowd) / max }).collect()
}

fn defaults(view: &View, pod: &PodInfo) -> Vec<Spread> {
    let selector = view.default_selector(pod);
    if selector.is_everything() {
        return Vec::new();
    }
    DEFAULTS.map(|(key, skew)| Spread::default_for(key, skew, selector.clone())).to_vec()
}
