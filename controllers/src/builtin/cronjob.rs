//! CronJobs: creates a Job for each slot of a schedule.
//!
//! A Job's name is derived from its slot, so a slot cannot get two. The status is rebuilt from the Jobs that exist, so a
//! leader that dies between creating a Job and recording it leaves nothing that its successor would miss.

use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::name::ObjectKey;
use serde_json::json;

use self::schedule::Schedule;
use super::target;
use super::{controller_reference, look_again_at, owners_of, reference, whole_second};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::Projected;
use crate::objects::batch::{CronJob, CronJobStatus, Job};
use crate::plan::{Action, Create, Delete, Event, Plan, Propagation};

mod schedule;

const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// More missed slots than these are worth a warning.
const MISSED_LIMIT: usize = 100;
/// A recorded time that is further ahead came from a wrong clock. Anything nearer is waited out, so that no slot runs twice.
const SKEW_MAX: SignedDuration = SignedDuration::from_mins(10);
/// While the recorded time is that far ahead, only a slot this recent is started.
const SKEW_WINDOW: Duration = Duration::from_mins(1);

pub(crate) fn controller() -> Pure {
    Pure {
        name: "cronjob",
        kind: Kind::CronJob,
        account: "cronjob-controller",
        component: "cronjob-controller",
        wakes,
        plan,
    }
}

fn wakes(_cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::CronJob(delta) => vec![delta.key.clone()],
        Change::Job(delta) => match (&delta.old, &delta.new) {
            (Some(old), Some(new))
                if (old.uid(), old.outcome(), old.controller()) == (new.uid(), new.outcome(), new.controller()) =>
            {
                Vec::new()
            }
            _ => owners_of(delta, Kind::CronJob, |_job| Vec::new()),
        },
        _ => Vec::new(),
    }
}

/// One pass over one CronJob.
struct Reconciler<'a> {
    pass: &'a Pass,
    cron: &'a CronJob,
    jobs: &'a [Arc<Job>],
    status: CronJobStatus,
    plan: Plan,
}

fn plan(pass: &Pass, key: &ObjectKey) -> Plan {
    let Some(cron) = pass.cache.cron_jobs.get(key) else { return Plan::nothing() };
    let jobs = pass.cache.jobs.controlled_by(cron.namespace(), cron.uid());
    let mut reconciler =
        Reconciler { pass, cron: &cron, jobs: &jobs, status: cron.status.clone(), plan: Plan::nothing() };
    reconciler.observe_jobs();
    // Old Jobs are pruned only once the status that records them is stored, and a refused Job must not hold up either.
    if reconciler.status == cron.status {
        reconciler.prune("Complete", cron.spec.successful_jobs_history_limit);
        reconciler.prune("Failed", cron.spec.failed_jobs_history_limit);
        if !cron.is_deleting() && !cron.spec.suspend {
            reconciler.follow_schedule();
        }
    }
    let Reconciler { status, mut plan, .. } = reconciler;
    if status != cron.status {
        let body = json!({"metadata": {"uid": cron.uid()}, "status": status});
        plan.actions.push(Action::merge_status(target(Kind::CronJob, &*cron), body));
    }
    plan
}

impl Reconciler<'_> {
    fn inform(&mut self, reason: &'static str, text: String) {
        self.plan.actions.push(Action::Event(Event::normal(reference(Kind::CronJob, self.cron), reason, text)));
    }

    fn warn(&mut self, reason: &'static str, text: String) {
        self.plan.actions.push(Action::Event(Event::warning(reference(Kind::CronJob, self.cron), reason, text)));
    }

    /// Plans a write, with an event for either result.
    fn attempt(&mut self, action: Action, failure: (&'static str, &str), success: (&'static str, String)) {
        let warning = Event::warning(reference(Kind::CronJob, self.cron), failure.0, failure.1);
        self.plan.actions.push(action.warn_on_refusal(warning));
        self.inform(success.0, success.1);
    }

    /// Replaces a recorded time that is far ahead, until a slot comes. The record is not lowered before: it may be the
    /// clock that is behind, as at a boot, and its slot would then run again once the clock is set.
    fn start_of_window(&self) -> i64 {
        let window = self.pass.grace.elapsed().map_or(SKEW_WINDOW, |in_term| in_term.min(SKEW_WINDOW));
        self.pass.now.as_second().saturating_sub_unsigned(window.as_secs() + 1)
    }

    fn observe_jobs(&mut self) {
        let (jobs, now) = (self.jobs, self.pass.now);
        for entry in std::mem::take(&mut self.status.active) {
            let name = entry.name.as_deref().unwrap_or_default();
            match jobs.iter().find(|job| refers_to(&entry, job)).map(|job| job.outcome()) {
                Some(None) => self.status.active.push(entry),
                Some(Some(outcome)) => {
                    self.inform("SawCompletedJob", format!("Saw completed job: {name}, condition: {outcome}"));
                }
                None => self.inform("MissingJob", format!("Active job went missing: {name}")),
            }
        }
        let status = &mut self.status;
        for job in jobs {
            let is_plausible = |time: &Time| time.0.duration_since(now) <= SKEW_MAX;
            if let Some(completed) = job.status.completion_time.clone().filter(is_plausible) {
                status.last_successful_time =
                    status.last_successful_time.take().filter(is_plausible).max(Some(completed));
            }
            // Jobs that users start from the CronJob by hand have no slot, and do not count as active.
            let Some(slot) = slot_of(self.cron, job) else { continue };
            status.last_schedule_time = status.last_schedule_time.take().max((slot <= now).then_some(Time(slot)));
            if !job.is_finished() && !job.is_deleting() && !status.active.iter().any(|entry| refers_to(entry, job)) {
                status.active.push(reference(Kind::Job, &**job));
            }
        }
    }

    fn prune(&mut self, outcome: &str, limit: Option<usize>) {
        let Some(limit) = limit else { return };
        let jobs = self.jobs;
        let mut finished: Vec<&Arc<Job>> =
            jobs.iter().filter(|job| job.outcome() == Some(outcome) && !job.is_deleting()).collect();
        // A Job that started in the future ran before the clock was set back, so it is older than the others.
        finished.sort_by_key(|job| {
            let started = job.status.start_time.as_ref().map(|time| time.0);
            (
                started.is_none_or(|time| time.duration_since(self.pass.now) <= SKEW_MAX),
                started.unwrap_or(Timestamp::MAX),
            )
        });
        for job in finished.into_iter().rev().skip(limit) {
            self.delete(job);
        }
    }

    fn delete(&mut self, job: &Job) {
        let delete = Delete::of(target(Kind::Job, job), Some(job.uid().to_owned()));
        let action = Action::Delete(Delete { propagation: Some(Propagation::Background), ..delete });
        self.attempt(
            action,
            ("FailedDelete", "Error deleting job"),
            ("SuccessfulDelete", format!("Deleted job {}", job.name())),
        );
    }

    fn follow_schedule(&mut self) {
        let (cron, now) = (self.cron, self.pass.now.as_second());
        let (text, zone_name) = (&cron.spec.schedule, cron.spec.time_zone.as_deref().unwrap_or("UTC"));
        let Ok(zone) = schedule::time_zone(zone_name) else {
            return self.warn(
                "UnknownTimeZone",
                format!("invalid timeZone: {zone_name:?}: use an IANA name such as Europe/Berlin"),
            );
        };
        let recorded = self.status.last_schedule_time.as_ref().map_or_else(|| cron.created(), |time| time.0);
        let recorded = if quorate_env::bugs::happens("cron-forgets-slot") { cron.created() } else { recorded };
        let is_skewed = recorded.duration_since(self.pass.now) > SKEW_MAX;
        let last = if is_skewed { self.start_of_window() } else { recorded.as_second() };
        // `@every` counts from this time, which must not move along with the window.
        let origin = if is_skewed { 0 } else { last };
        let schedule = match Schedule::parse(text, zone.clone(), origin) {
            Ok(schedule) => schedule,
            Err(why) => return self.warn("UnparseableSchedule", format!("unparseable schedule: {text:?}: {why}")),
        };
        let Some(next) = schedule.next(now.max(last)) else {
            return self.warn("InvalidSchedule", format!("invalid schedule: {text:?} names a date that never occurs"));
        };
        look_again_at(&mut self.plan, next, self.pass.now);
        let Some(slot) = schedule.latest(last, now).and_then(|slot| Timestamp::from_second(slot).ok()) else { return };
        let earliest =
            cron.spec.starting_deadline_seconds.map_or(last, |deadline| now.saturating_sub(deadline).max(last));
        if slot.as_second() < earliest {
            return self.warn("MissSchedule", format!("Missed scheduled time to start a job: {slot}"));
        }
        let missed = std::iter::successors(schedule.next(earliest), |slot| schedule.next(*slot));
        let many_missed = missed.take_while(|slot| *slot <= now).nth(MISSED_LIMIT).is_some();
        let has_started = self.start(slot, &zone);
        if has_started && is_skewed {
            let text = format!("the schedule was followed up to {recorded}, which is in the future; resuming now");
            self.warn("ClockSkew", text);
        }
        if has_started && many_missed {
            let advice =
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.warn("TooManyMissedTimes", advice.to_owned());
        }
    }

    /// Returns whether a Job is created.
    fn start(&mut self, slot: Timestamp, zone: &TimeZone) -> bool {
        let (cron, jobs) = (self.cron, self.jobs);
        let name = job_name(cron, slot);
        if let Some(existing) = self.pass.cache.jobs.find(cron.namespace(), &name) {
            // It is the CronJob's own if `@every` has several slots in one minute.
            if !existing.is_controlled_by(cron.uid()) {
                self.warn("FailedCreate", format!("Error creating job: {name} exists and belongs to another owner"));
            }
            return false;
        }
        match cron.spec.concurrency_policy.as_str() {
            "Forbid" if !self.status.active.is_empty() => {
                let text = "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.inform("JobAlreadyActive", text.to_owned());
                return false;
            }
            "Replace" => {
                let active = std::mem::take(&mut self.status.active);
                for job in jobs.iter().filter(|job| active.iter().any(|entry| refers_to(entry, job))) {
                    self.delete(job);
                }
            }
            _ => {}
        }
        let create = Action::Create(job_from_template(cron, slot, zone));
        self.attempt(
            create,
            ("FailedCreate", "Error creating job"),
            ("SuccessfulCreate", format!("Created job {name}")),
        );
        self.status.last_schedule_time = Some(Time(slot));
        true
    }
}

fn refers_to(entry: &ObjectReference, job: &Job) -> bool {
    entry.uid.as_deref() == Some(job.uid())
}

fn job_name(cron: &CronJob, slot: Timestamp) -> String {
    format!("{}-{}", cron.name(), slot.as_second() / 60)
}

fn slot_of(cron: &CronJob, job: &Job) -> Option<Timestamp> {
    let slot = whole_second(job.annotations().get(SCHEDULED_AT)?.parse().ok()?).0;
    (job.name() == job_name(cron, slot)).then_some(slot)
}

fn job_from_template(cron: &CronJob, slot: Timestamp, zone: &TimeZone) -> Create {
    let template = &cron.spec.job_template;
    let map = |field: &str| template["metadata"][field].as_object().cloned().unwrap_or_default();
    let offset = zone.to_offset(slot);
    let scheduled = if offset.is_zero() { slot.to_string() } else { slot.display_with_offset(offset).to_string() };
    let mut annotations = map("annotations");
    annotations.insert(SCHEDULED_AT.to_owned(), json!(scheduled));
    let body = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": job_name(cron, slot),
            "labels": map("labels"),
            "annotations": annotations,
            "ownerReferences": [controller_reference(Kind::CronJob, cron)],
        },
        "spec": template["spec"],
    });
    Create { resource: Kind::Job.resource(), namespace: Some(cron.namespace().to_owned()), body }
}
