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
/// Stands for the uid of every evicted pod of a PodGroup. Counted singly, one eviction of seven pods would hold the Job for 10 minutes.
const DISRUPTION: &str = "disruption";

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
                let second = pods::finished_at(pod);
                if is_evicted_from_group(job, pod) {
                    let last = record.failed.entry(DISRUPTION.to_owned()).or_insert(second);
                    *last = second.max(*last);
                } else {
                    record.failed.entry(pod.uid().to_owned()).or_insert(second);
                }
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

fn is_evicted_from_group(job: &Job, pod: &Pod) -> bool {
    (job.spec.scheduling.is_object() || job.spec.template["spec"]["schedulingGroup"].is_object())
        && pod.status.conditions.iter().any(|own| own.kind == "DisruptionTarget" && own.status == "True")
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn delay_after_eight_failures(spec: &Value, conditions: &Value) -> Option<i64> {
        let job = serde_json::from_value(json!({"metadata": {"name": "job", "uid": "job"}, "spec": spec})).unwrap();
        let pod = |number: usize| {
            let metadata =
                json!({"name": "pod", "uid": number.to_string(), "creationTimestamp": "1970-01-01T00:00:00Z"});
            let status = json!({"phase": "Failed", "conditions": conditions});
            Arc::new(serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap())
        };
        Failures::updated(None, &job, &(0..8).map(pod).collect::<Vec<_>>()).retry_at()
    }

    #[test]
    fn the_eviction_of_a_gang_is_one_failure() {
        let gang = json!({"scheduling": {"schedulingPolicy": {"gang": {}}}});
        let evicted = json!([{"type": "DisruptionTarget", "status": "True"}]);
        assert_eq!(delay_after_eight_failures(&gang, &evicted), Some(INITIAL_SECONDS));
        assert_eq!(delay_after_eight_failures(&gang, &json!([])), Some(MAX_SECONDS));
        assert_eq!(delay_after_eight_failures(&json!({}), &evicted), Some(MAX_SECONDS));
    }
}
