//! Which pods a running Job creates or deletes next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use super::tally::Tally;
use super::{BURST, backoff, pods};
use crate::builtin::rank::first_to_go;
use crate::objects::Pod;
use crate::plan::Create;

/// One pass either deletes or creates.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) delete: Vec<Arc<Pod>>,
    pub(super) create: Vec<Create>,
    /// The Unix second at which a pod that is held back may be created.
    pub(super) wait_until: Option<i64>,
}

pub(super) fn step(tally: &Tally<'_>, retry_at: Option<i64>, now: Timestamp) -> Step {
    let job = tally.job;
    let parallelism = job.spec.parallelism.unwrap_or(1);
    let wanted = match job.spec.completions {
        _ if job.spec.suspend => 0,
        Some(completions) => completions.saturating_sub(tally.succeeded).min(parallelism),
        // After the first success, the remaining pods of a work queue run to their end, and none is added.
        None if tally.succeeded > 0 => tally.active.len(),
        None => parallelism,
    };
    let delete = surplus(tally, wanted, now);
    let lingering = if pods::awaits_termination(job) { tally.terminating } else { 0 };
    let missing = wanted.saturating_sub(tally.active.len() + lingering).min(BURST);
    if !delete.is_empty() || missing == 0 {
        return Step { delete, ..Step::default() };
    }
    let wait_until =
        retry_at.filter(|second| backoff::is_pending(*second, now) && job.spec.backoff_limit_per_index.is_none());
    if wait_until.is_some() {
        return Step { wait_until, ..Step::default() };
    }
    let pod = pods::from_template(job);
    let missing = pod.in_burst(missing);
    if job.is_indexed() {
        start_indexes(tally, missing, now)
    } else {
        Step { create: vec![pod; missing], ..Step::default() }
    }
}

/// Pods with an invalid or duplicate index always go. Of the others, those that have come least far go first.
fn surplus(tally: &Tally<'_>, wanted: usize, now: Timestamp) -> Vec<Arc<Pod>> {
    let job = tally.job;
    let valid: BTreeSet<usize> = tally.active.iter().filter_map(|pod| pods::index(job, pod)).collect();
    if tally.active.len() <= wanted && (!job.is_indexed() || valid.len() == tally.active.len()) {
        return Vec::new();
    }
    let mut unclaimed = valid;
    let best_first = first_to_go(&tally.active, &BTreeMap::new(), now).into_iter().rev();
    let (kept, mut delete): (Vec<Arc<Pod>>, Vec<Arc<Pod>>) = best_first
        .partition(|pod| !job.is_indexed() || pods::index(job, pod).is_some_and(|index| unclaimed.remove(&index)));
    delete.extend(kept.into_iter().skip(wanted).rev());
    delete.truncate(BURST);
    delete
}

/// The lowest indexes that neither run nor have ended come first.
fn start_indexes(tally: &Tally<'_>, missing: usize, now: Timestamp) -> Step {
    let job = tally.job;
    let occupies = |pod: &&Arc<Pod>| pod.is_active() || (pods::awaits_termination(job) && pods::is_terminating(pod));
    let running = tally.pods.iter().filter(occupies).filter_map(|pod| pods::index(job, pod)).collect();
    let taken = tally.completed_indexes.union(&tally.failed_indexes).with(running);
    let mut step = Step::default();
    for index in taken.missing(job.spec.completions.unwrap_or(0)).take(missing) {
        let replaced = tally.awaiting_replacement.get(&index).copied();
        match replaced.map(backoff::retry_index_at).filter(|second| backoff::is_pending(*second, now)) {
            Some(second) => step.wait_until = Some(step.wait_until.map_or(second, |sooner| sooner.min(second))),
            None => step.create.push(pods::for_index(job, index, replaced)),
        }
    }
    step
}
