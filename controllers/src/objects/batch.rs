//! Jobs and CronJobs.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::projected;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: JobSpec,
    pub(crate) status: JobStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct JobSpec {
    pub(crate) parallelism: Option<usize>,
    pub(crate) completions: Option<usize>,
    pub(crate) completion_mode: String,
    pub(crate) active_deadline_seconds: Option<i64>,
    pub(crate) backoff_limit: Option<usize>,
    pub(crate) backoff_limit_per_index: Option<usize>,
    pub(crate) max_failed_indexes: Option<usize>,
    pub(crate) pod_failure_policy: FailurePolicy,
    pub(crate) success_policy: SuccessPolicy,
    pub(crate) pod_replacement_policy: String,
    pub(crate) ttl_seconds_after_finished: Option<i64>,
    pub(crate) suspend: bool,
    pub(crate) managed_by: Option<String>,
    pub(crate) scheduling: Value,
    pub(crate) selector: Value,
    pub(crate) template: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct FailurePolicy {
    pub(crate) rules: Vec<FailureRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct FailureRule {
    pub(crate) action: String,
    pub(crate) on_exit_codes: Option<ExitCodes>,
    pub(crate) on_pod_conditions: Option<Vec<super::Condition>>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ExitCodes {
    pub(crate) container_name: Option<String>,
    pub(crate) operator: String,
    pub(crate) values: Vec<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct SuccessPolicy {
    pub(crate) rules: Vec<SuccessRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SuccessRule {
    pub(crate) succeeded_indexes: Option<String>,
    pub(crate) succeeded_count: Option<usize>,
}

/// Serializes as a merge patch that sets or clears each of its fields.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct JobStatus {
    /// Kept whole, because other clients add conditions of their own.
    pub(crate) conditions: Vec<Value>,
    pub(crate) start_time: Option<Time>,
    pub(crate) completion_time: Option<Time>,
    pub(crate) active: usize,
    pub(crate) ready: Option<usize>,
    pub(crate) terminating: Option<usize>,
    pub(crate) succeeded: usize,
    pub(crate) failed: usize,
    pub(crate) completed_indexes: String,
    pub(crate) failed_indexes: Option<String>,
    pub(crate) uncounted_terminated_pods: Uncounted,
}

/// The uids of finished pods that are recorded, but still have their finalizer.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Uncounted {
    pub(crate) succeeded: Vec<String>,
    pub(crate) failed: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct CronJob {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: CronJobSpec,
    pub(crate) status: CronJobStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CronJobSpec {
    pub(crate) schedule: String,
    pub(crate) time_zone: Option<String>,
    pub(crate) starting_deadline_seconds: Option<i64>,
    pub(crate) concurrency_policy: String,
    pub(crate) suspend: bool,
    pub(crate) successful_jobs_history_limit: Option<usize>,
    pub(crate) failed_jobs_history_limit: Option<usize>,
    pub(crate) job_template: Value,
}

/// Serializes as a merge patch that sets or clears each of its fields.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CronJobStatus {
    pub(crate) active: Vec<ObjectReference>,
    pub(crate) last_schedule_time: Option<Time>,
    pub(crate) last_successful_time: Option<Time>,
}

projected!(Job, NamespaceResourceScope);
projected!(CronJob, NamespaceResourceScope);

impl Job {
    /// The condition of this type, if it is true.
    pub(crate) fn true_condition(&self, kind: &str) -> Option<&Value> {
        self.status.conditions.iter().find(|condition| condition["type"] == kind && condition["status"] == "True")
    }

    /// The type of the terminal condition: `Complete` or `Failed`.
    pub(crate) fn outcome(&self) -> Option<&'static str> {
        ["Complete", "Failed"].into_iter().find(|kind| self.true_condition(kind).is_some())
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.outcome().is_some()
    }

    pub(crate) fn finished_at(&self) -> Option<Timestamp> {
        self.true_condition(self.outcome()?)?["lastTransitionTime"].as_str()?.parse().ok()
    }

    pub(crate) fn is_indexed(&self) -> bool {
        self.spec.completion_mode == "Indexed"
    }

    /// Whether `spec.managedBy` leaves the Job to another controller.
    pub(crate) fn is_managed_externally(&self) -> bool {
        self.spec.managed_by.as_deref().is_some_and(|name| name != "kubernetes.io/job-controller")
    }
}
