//! Jobs: runs pods until enough of them have succeeded.
//!
//! Counts stay exact across a crash because each pod carries a finalizer and is counted in three steps, any of which may be
//! repeated: its uid enters `status.uncountedTerminatedPods`, its finalizer is removed, and the uid moves into the counter.
//! A Job ends in two steps likewise: an interim condition fixes the outcome, and the terminal one follows when no pod is left.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::condition;
use quorate_api::name::ObjectKey;
use quorate_env::Env;
use quorate_reflector::client::Client;

use self::backoff::Failures;
use self::outcome::Outcome;
use self::tally::Tally;
use super::claim::claim_with_finalizer;
use super::{look_again_at, owners_of, reference, selector_of};
use super::{target, whole_second};
use crate::body::Body;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::batch::{Job, JobStatus};
use crate::objects::{Pod, Projected};
use crate::plan::{Action, Announce, Delete, Event, Plan, Words};
use crate::settings::Settings;

mod backoff;
mod group;
mod indexes;
mod manage;
pub(crate) mod orphans;
mod outcome;
mod pods;
mod tally;
pub(crate) mod ttl;

/// Pods that one pass creates, deletes or records at most; the next pass goes on.
const BURST: usize = 500;
const ACCOUNT: &str = "job-controller";

pub(crate) struct JobController {
    client: Client,
    /// The `minCount` that the PodGroup of each running Job was last seen with.
    groups: Mutex<BTreeMap<ObjectKey, Option<usize>>>,
    /// The recent failures of each running Job that has any. Failed pods may be deleted before their back-off is over.
    failures: Mutex<BTreeMap<ObjectKey, Failures>>,
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job"
    }

    fn account(&self) -> &'static str {
        ACCOUNT
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Job, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::Job(delta) => vec![delta.key.clone()],
            Change::Pod(delta) => owners_of(delta, Kind::Job, |pod| {
                let adopts = |job: &Job| !job.is_finished() && selector_of(&job.spec.selector).matches(pod.labels());
                cache.jobs.selecting(pod, adopts)
            }),
            _ => Vec::new(),
        }
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move {
            let mut plan = self.sync(&pass, key.clone());
            let first = self.sync_group(&pass, key, &plan).await?;
            plan.actions.splice(..0, first);
            Ok(plan)
        })
    }
}

impl JobController {
    pub(crate) fn new(settings: &Settings, env: &Env) -> Self {
        let client = Client::new((settings.client_for)(ACCOUNT), env.clone());
        Self { client, groups: Mutex::default(), failures: Mutex::default() }
    }

    /// The writes to the Job's PodGroup that must precede `plan`. The group is read before pods are created, and until it
    /// shows the wanted `minCount`.
    async fn sync_group(&self, pass: &Pass, key: ObjectKey, plan: &Plan) -> Result<Vec<Action>, PassError> {
        let groups = || self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = groups().remove(&key);
        let is_ours = |job: &Arc<Job>| !job.is_finished() && !job.is_managed_externally() && !job.is_deleting();
        let Some(job) = pass.cache.jobs.get(&key).filter(|job| is_ours(job) && group::name(job).is_some()) else {
            return Ok(Vec::new());
        };
        let min_count = group::min_count(&Tally::of(&job, &pass.cache.pods.controlled_by(job.namespace(), job.uid())));
        let creates = plan.actions.iter().any(|action| matches!(action, Action::CreatePods { .. }));
        let is_due = creates || seen != Some(min_count);
        let actions = if is_due { group::sync(&self.client, &job, min_count, creates).await? } else { Vec::new() };
        if actions.is_empty() {
            groups().insert(key, min_count);
        }
        Ok(actions)
    }

    fn sync(&self, pass: &Pass, key: ObjectKey) -> Plan {
        let mut remembered = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = remembered.remove(&key);
        let job = pass.cache.jobs.get(&key).filter(|job| !job.is_finished() && !job.is_managed_externally());
        let Some(job) = job else { return Plan::nothing() };
        let mut candidates = pass.cache.pods.controlled_by(job.namespace(), job.uid());
        candidates.extend(pass.cache.pods.controlled_by(job.namespace(), ""));
        let selector = selector_of(&job.spec.selector);
        let claim = claim_with_finalizer((Kind::Job, &*job), &selector, Kind::Pod, &candidates, Some(pods::FINALIZER));
        let failures = Failures::updated(earlier, &job, &claim.owned);
        let retry_at = failures.retry_at();
        if retry_at.is_some() {
            remembered.insert(key, failures);
        }
        if !claim.actions.is_empty() {
            return Plan::of(claim.actions);
        }
        let skipped = job.status.start_time.as_ref().map_or(0, |started| pass.grace.skipped_seconds(started.0));
        let refused = pass.last_failure.is_some();
        plan(&Observed { job: &job, pods: &claim.owned, retry_at, skipped, refused }, pass.now)
    }
}

struct Observed<'a> {
    job: &'a Job,
    pods: &'a [Arc<Pod>],
    /// The Unix second at which the back-off after failed pods ends.
    retry_at: Option<i64>,
    /// The seconds that the wall clock has jumped over since the Job started. They extend its deadline.
    skipped: i64,
    /// The last pass could not create or delete its pods, so the status does not count on this one's.
    refused: bool,
}

fn plan(observed: &Observed<'_>, now: Timestamp) -> Plan {
    let job = observed.job;
    let tally = Tally::of(job, observed.pods);
    let mut status = job.status.clone();
    if status.start_time.is_none() && !job.spec.suspend {
        status.start_time = Some(whole_second(now));
    }
    let lived = now.checked_sub(jiff::SignedDuration::from_secs(observed.skipped)).unwrap_or(now);
    let outcome = outcome::decide(&tally, status.start_time.as_ref(), lived);
    let counted = tally.record(&mut status, outcome.as_ref());
    match outcome {
        Some(outcome) => finish(observed, &tally, &outcome, status, &counted, now),
        None => proceed(observed, &tally, status, &counted, now),
    }
}

/// A Job whose outcome is open: creates or deletes pods, then records those that have finished.
fn proceed(
    observed: &Observed<'_>,
    tally: &Tally<'_>,
    mut status: JobStatus,
    counted: &[Arc<Pod>],
    now: Timestamp,
) -> Plan {
    let job = observed.job;
    let mut plan = Plan::nothing();
    let mut note = None;
    if !job.is_deleting() {
        let step = manage::step(tally, observed.retry_at, now);
        if !observed.refused {
            expect_deleted(&mut status, &step.delete);
            status.active += step.create.len();
        }
        // Surplus pods lose their finalizer first, so that they do not count as failures.
        plan.actions.extend(untrack(&step.delete));
        plan.actions.extend(delete(job, &step.delete));
        if !step.create.is_empty() {
            plan.actions.push(Action::CreatePods { pods: step.create, announce: announce(job) });
        }
        if let Some(second) = step.wait_until {
            look_again_at(&mut plan, second, now);
        }
        note = record_suspension(job, &mut status, now);
    }
    if let Some(deadline) = outcome::deadline(job, status.start_time.as_ref()) {
        look_again_at(&mut plan, deadline.saturating_add(observed.skipped), now);
    }
    plan.actions.extend(write_status(job, &status));
    plan.actions.extend(note.map(Action::Event));
    plan.actions.extend(untrack(counted));
    plan
}

/// A Job whose outcome is decided: stores the decision, then stops its pods, and ends it when none is left.
fn finish(
    observed: &Observed<'_>,
    tally: &Tally<'_>,
    outcome: &Outcome,
    mut status: JobStatus,
    counted: &[Arc<Pod>],
    now: Timestamp,
) -> Plan {
    let job = observed.job;
    let (interim, terminal) = outcome.condition_types();
    set_condition(&mut status, interim, true, (&outcome.reason, &outcome.message), now);
    // A pod that could not be recorded in this pass keeps its finalizer, and is deleted in a later one.
    let recorded = |pod: &&Arc<Pod>| !pods::is_tracked(pod) || counted.iter().any(|own| Arc::ptr_eq(own, pod));
    let stopped: Vec<Arc<Pod>> = tally.active.iter().filter(recorded).take(BURST).cloned().collect();
    if !observed.refused {
        expect_deleted(&mut status, &stopped);
    }
    let mut note = None;
    if observed.pods.iter().all(|pod| pod.is_finished() && !pods::is_tracked(pod)) {
        set_condition(&mut status, terminal, true, (&outcome.reason, &outcome.message), now);
        if job.spec.completions != Some(0) {
            // A suspended Job has no start time, but a finished one needs it.
            status.start_time.get_or_insert_with(|| whole_second(now));
        }
        let about = reference(Kind::Job, job);
        note = Some(if outcome.success {
            // The clock of a new leader may be behind that of the one that started the Job.
            status.completion_time = Some(whole_second(now)).max(status.start_time.clone());
            Event::normal(about, "Completed", "Job completed")
        } else {
            Event::warning(about, outcome.event_reason(), &outcome.message)
        });
    }
    let steps = write_status(job, &status).into_iter().chain(note.map(Action::Event));
    Plan::of(steps.chain(untrack(counted)).chain(delete(job, &stopped)).collect())
}

fn expect_deleted(status: &mut JobStatus, deleted: &[Arc<Pod>]) {
    status.active -= deleted.len();
    status.ready = status.ready.map(|ready| ready - deleted.iter().filter(|pod| pod.is_ready()).count());
    status.terminating = status.terminating.map(|terminating| terminating + deleted.len());
}

/// Suspending clears the start time and resuming sets it, so that the deadline runs anew.
fn record_suspension(job: &Job, status: &mut JobStatus, now: Timestamp) -> Option<Event> {
    let suspended = job.spec.suspend;
    if suspended == job.true_condition("Suspended").is_some() {
        return None;
    }
    let (event, reason, message) = if suspended {
        ("Suspended", "JobSuspended", "Job suspended")
    } else {
        ("Resumed", "JobResumed", "Job resumed")
    };
    set_condition(status, "Suspended", suspended, (reason, message), now);
    status.start_time = (!suspended).then(|| whole_second(now));
    Some(Event::normal(reference(Kind::Job, job), event, message))
}

fn set_condition(status: &mut JobStatus, kind: &str, holds: bool, (reason, message): (&str, &str), now: Timestamp) {
    let truth = condition::status(holds);
    if status.conditions.iter().find(|old| old["type"] == kind).is_some_and(|old| old["status"] == truth) {
        return;
    }

    let mut new = condition::new(kind, truth, reason, message, super::seconds(now));
    new["lastProbeTime"] = super::seconds(now);
    condition::set(&mut status.conditions, new);
}

/// The write fails if the Job has changed since it was observed: the counters are derived from their old values.
fn write_status(job: &Job, status: &JobStatus) -> Option<Action> {
    (*status != job.status).then(|| {
        let body = Body::at_version(job.resource_version()).with("status", status);
        Action::merge_status(target(Kind::Job, job), body)
    })
}

fn untrack(finished: &[Arc<Pod>]) -> impl Iterator<Item = Action> {
    finished.iter().filter(|pod| pods::is_tracked(pod)).map(|pod| finalizer_removal(pod, None))
}

fn finalizer_removal(pod: &Pod, resource_version: Option<&str>) -> Action {
    let metadata = Body::new()
        .with("uid", pod.uid())
        .with_some("resourceVersion", resource_version)
        .with("$deleteFromPrimitiveList/finalizers", [pods::FINALIZER]);
    Action::strategic(target(Kind::Pod, pod), Body::new().nest("metadata", &metadata))
}

fn delete(job: &Job, surplus: &[Arc<Pod>]) -> Option<Action> {
    let one = |pod: &Arc<Pod>| Delete::of(target(Kind::Pod, &**pod), Some(pod.uid().to_owned()));
    (!surplus.is_empty())
        .then(|| Action::DeletePods { pods: surplus.iter().map(one).collect(), announce: announce(job) })
}

fn announce(job: &Job) -> Announce {
    Announce { about: reference(Kind::Job, job), words: Words::Pod }
}
