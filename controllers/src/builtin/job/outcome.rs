//! Whether a Job has succeeded or failed, and why.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::indexes::Indexes;
use super::pods::{self, Verdict};
use super::tally::Tally;
use crate::objects::batch::{Job, SuccessRule};

const DEFAULT_BACKOFF_LIMIT: usize = 6;
const SUCCESS_CRITERIA_MET: &str = "SuccessCriteriaMet";
const FAILURE_TARGET: &str = "FailureTarget";
const POD_FAILURE_POLICY: &str = "PodFailurePolicy";
const BACKOFF_LIMIT: &str = "BackoffLimitExceeded";
const DEADLINE: &str = "DeadlineExceeded";
const MAX_FAILED_INDEXES: &str = "MaxFailedIndexesExceeded";
const FAILED_INDEXES: &str = "FailedIndexes";

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl Outcome {
    fn new(success: bool, reason: &str, message: &str) -> Self {
        Self { success, reason: reason.to_owned(), message: message.to_owned() }
    }

    /// The types of the interim and the terminal condition.
    pub(super) fn condition_types(&self) -> (&'static str, &'static str) {
        if self.success { (SUCCESS_CRITERIA_MET, "Complete") } else { (FAILURE_TARGET, "Failed") }
    }

    /// The reason of the event about a failure. A client that set `FailureTarget` itself may have given any.
    pub(super) fn event_reason(&self) -> &'static str {
        let known = [POD_FAILURE_POLICY, BACKOFF_LIMIT, DEADLINE, MAX_FAILED_INDEXES, FAILED_INDEXES];
        known.into_iter().find(|reason| *reason == self.reason).unwrap_or("Failed")
    }
}

/// A stored decision stands. Otherwise failure goes before success.
pub(super) fn decide(tally: &Tally<'_>, started: Option<&Time>, now: Timestamp) -> Option<Outcome> {
    let stored = |kind: &str, success: bool| {
        let condition = tally.job.true_condition(kind)?;
        let text = |field: &str| condition[field].as_str().unwrap_or_default();
        Some(Outcome::new(success, text("reason"), text("message")))
    };
    stored(SUCCESS_CRITERIA_MET, true)
        .or_else(|| stored(FAILURE_TARGET, false))
        .or_else(|| failure(tally, started, now))
        .or_else(|| success(tally))
}

/// The Unix second at which `activeDeadlineSeconds` runs out.
pub(super) fn deadline(job: &Job, started: Option<&Time>) -> Option<i64> {
    let seconds = job.spec.active_deadline_seconds.filter(|_| !job.spec.suspend)?;
    Some(started?.0.as_second().saturating_add(seconds))
}

fn failure(tally: &Tally<'_>, started: Option<&Time>, now: Timestamp) -> Option<Outcome> {
    let job = tally.job;
    for pod in tally.pods.iter().filter(|pod| pods::is_tracked(pod) && pods::has_failed(job, pod)) {
        if let Verdict::FailJob(message) = pods::verdict(job, pod) {
            return Some(Outcome::new(false, POD_FAILURE_POLICY, &message));
        }
    }
    let limit = job.spec.backoff_limit.unwrap_or(DEFAULT_BACKOFF_LIMIT);
    let failed_indexes = tally.failed_indexes.count();
    let (reason, message) = if tally.failed > limit || restarts(tally) >= limit.max(1) {
        (BACKOFF_LIMIT, "Job has reached the specified backoff limit")
    } else if deadline(job, started).is_some_and(|deadline| deadline <= now.as_second()) {
        (DEADLINE, "Job was active longer than specified deadline")
    } else if job.spec.max_failed_indexes.is_some_and(|most| failed_indexes > most) {
        (MAX_FAILED_INDEXES, "Job has exceeded the specified maximal number of failed indexes")
    } else if failed_indexes > 0 && Some(failed_indexes + tally.succeeded) >= job.spec.completions {
        (FAILED_INDEXES, "Job has failed indexes")
    } else {
        return None;
    };
    Some(Outcome::new(false, reason, message))
}

/// With `restartPolicy: OnFailure` pods do not fail, so the restarts of their containers count instead.
fn restarts(tally: &Tally<'_>) -> usize {
    if tally.job.spec.template["spec"]["restartPolicy"] != "OnFailure" {
        return 0;
    }
    let running = tally.pods.iter().filter(|pod| !pod.is_finished());
    let statuses =
        running.flat_map(|pod| pod.status.container_statuses.iter().chain(&pod.status.init_container_statuses));
    statuses.map(|status| usize::try_from(status.restart_count).unwrap_or(0)).sum()
}

fn success(tally: &Tally<'_>) -> Option<Outcome> {
    let spec = &tally.job.spec;
    if let Some(position) = spec.success_policy.rules.iter().position(|rule| is_met(rule, tally)) {
        return Some(Outcome::new(true, "SuccessPolicy", &format!("Matched rules at index {position}")));
    }
    // Without `completions`, the pods share a work queue, and one success says that it is empty.
    let reached = tally.succeeded >= spec.completions.unwrap_or(1) && tally.active.is_empty();
    reached.then(|| Outcome::new(true, "CompletionsReached", "Reached expected number of succeeded pods"))
}

fn is_met(rule: &SuccessRule, tally: &Tally<'_>) -> bool {
    let done = &tally.completed_indexes;
    let Some(listed) = &rule.succeeded_indexes else {
        return rule.succeeded_count.is_some_and(|count| done.count() >= count);
    };
    let listed = Indexes::parse(listed, tally.job.spec.completions.unwrap_or(0));
    let common = listed.count() + done.count() - listed.union(done).count();
    common > 0 && (common == listed.count() || rule.succeeded_count.is_some_and(|count| common >= count))
}
