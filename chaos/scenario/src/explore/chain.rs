//! Lets trials share a run. If the objects after one trial's fault are those of the clean runs, the cluster is in the state
//! from which a trial of a later step starts.
//!
//! A shared run only ever clears its trials. If anything differs, each runs alone.

use std::ops::RangeInclusive;

use super::trial::Trial;
use crate::spec::operator::ApiFaultKind;

/// Keeps the order of the trials that begin a chain. `stages` are those of [`super::trial::stages`].
pub(super) fn chains<'a>(trials: &[&'a Trial], stages: &[RangeInclusive<usize>]) -> Vec<Vec<&'a Trial>> {
    let mut chains: Vec<Vec<&Trial>> = Vec::new();
    for trial in trials {
        let fits = |other: &&Trial| may_follow(trial, other, stages) || may_follow(other, trial, stages);
        match chains.iter_mut().find(|chain| chain.iter().all(fits)) {
            Some(chain) => chain.push(trial),
            None => chains.push(vec![trial]),
        }
    }
    chains
}

/// Whether the fault of `later` hides nothing that the earlier trial would show by itself.
fn may_follow(later: &Trial, earlier: &Trial, stages: &[RangeInclusive<usize>]) -> bool {
    let ([(first, before)], [(second, window)]) = (&earlier.faults[..], &later.faults[..]) else { return false };
    let is_stale = second.kind == ApiFaultKind::StaleReads;

    // Objects are compared at the end of each stage. Stale reads begin only after their steps.
    let keeps_comparisons =
        is_stale || stages.iter().any(|it| it.start() == window.start() && window.end() <= it.end());
    // A restart repairs what an earlier fault did to the operator's memory, and so may its answer to a fault of another kind.
    let is_last = is_stale && stages.last().is_some_and(|it| it.end() == window.end());
    let restarts = is_stale || second.kind == ApiFaultKind::KillOperator;
    let keeps_memory = (first.kind == second.kind && !restarts) || is_last;

    before.end() < window.start() && keeps_comparisons && keeps_memory
}

/// One run with the faults of all.
pub(super) fn joined(chain: &[&Trial]) -> Trial {
    let mut faults: Vec<_> = chain.iter().flat_map(|trial| trial.faults.clone()).collect();
    faults.sort_by_key(|(_, window)| *window.start());

    let steps = chain.first().map_or_default(|first| first.steps.clone());
    Trial { steps, faults, assertion: None }.retaining(|step| chain.iter().all(|trial| trial.steps.contains(&step)))
}
