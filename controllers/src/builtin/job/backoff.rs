//! The delay before a failed pod is replaced: 10 s, doubling with each further failure, at most 10 minutes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::pods;
use crate::objects::batch::Job;
use crate::objects::{Pod, Projected};

const INITIAL_SECONDS: i64 = 10;
const MAX_SECONDS: i64 = 600;
/// More failures than these do not lengthen the delay.
const REMEMBERED: usize = 7;

/// A Job's failures since its last success. Seeing a pod twice changes nothing, and a new leader rebuilds the record from
/// the failed pods that still exist.
#[derive(Debug, Default)]
pub(super) struct Failures {
    job_uid: String,
    /// The Unix second of the last success.
    succeeded: Option<i64>,
    /// The Unix second of each failure, by pod uid.
    failed: BTreeMap<String, i64>,
}

impl Failures {
    pub(super) fn updated(earlier: Option<Self>, job: &Job, observed: &[Arc<Pod>]) -> Self {
        let mut record = earlier.filter(|record| record.job_uid == job.uid()).unwrap_or_default();
        job.uid().clone_into(&mut record.job_uid);
        for pod in observed {
            // The controller removes the finalizer from surplus pods before it deletes them. They are no failures.
            let was_surplus = pod.is_deleting() && !pods::is_tracked(pod);
            if pods::has_succeeded(pod) {
                record.succeeded = record.succeeded.max(Some(pods::finished_at(pod)));
            } else if pods::has_failed(job, pod) && !was_surplus {
                record.failed.entry(pod.uid().to_owned()).or_insert_with(|| pods::finished_at(pod));
            }
        }
        let mut recent: Vec<(String, i64)> = std::mem::take(&mut record.failed).into_iter().collect();
        recent.retain(|(_, second)| Some(*second) > record.succeeded);
        recent.sort_by_key(|(_, second)| *second);
        record.failed = recent.into_iter().rev().take(REMEMBERED).collect();
        record
    }

    /// The Unix second from which pods may be created again.
    pub(super) fn retry_at(&self) -> Option<i64> {
        self.failed.values().max().map(|last| last + delay(self.failed.len()))
    }
}

/// With `backoffLimitPerIndex`, each index has its own delay, which its last failed pod carries.
pub(super) fn retry_index_at(failed: &Pod) -> i64 {
    pods::finished_at(failed) + delay(pods::earlier_failures(failed) + 1)
}

/// Whether a back-off that ends at this Unix second is still running. One that ends implausibly late was stamped by a clock
/// that was ahead, and would hold the Job until that date.
pub(super) fn is_pending(second: i64, now: jiff::Timestamp) -> bool {
    (1..=2 * MAX_SECONDS).contains(&(second - now.as_second()))
}

fn delay(failures: usize) -> i64 {
    (INITIAL_SECONDS << (failures.clamp(1, REMEMBERED) - 1)).min(MAX_SECONDS)
}
