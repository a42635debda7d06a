//! CronJob: a Job at each tick of a schedule.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::defaulting::{default_text, default_value, ensure};
use super::super::display::{
    AGE, CONTAINERS, IMAGES, NAME, NONE, SELECTOR, UNSET, age, bool_at, boolean, containers_and_images, count_at,
    integer, label_selector, name, or, since, text, text_at,
};
use super::super::replicas::SELECTOR_TYPE;
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Dependents, Generation, Strategy};
use super::{job, schedule};

/// Names of jobs append eleven characters to the schedule's name.
const MAX_NAME: usize = 52;
const ZONE_IN_SCHEDULE: &str = "cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see \
                                https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details";
const POLICIES: &[&str] = &["Allow", "Forbid", "Replace"];

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    validate_create: |cron| validate(cron, None),
    validate_update: |new, old| validate(new, Some(old)),
    warnings: |new, old| {
        let mut all = job::spec::warn(new, old, &At::top(new, "spec").field("jobTemplate").field("spec"));
        all.extend(has_zone_in_schedule(new).then(|| ZONE_IN_SCHEDULE.to_owned()));
        all
    },
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecChange,
    dependents: Dependents::DeletedBut(&["batch/v1beta1", "batch/v2alpha1"]),
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Schedule", "When it makes jobs."),
    text("Timezone", "Where the schedule's clock is."),
    boolean("Suspend", "Whether it makes none for now."),
    integer("Active", "How many of its jobs are running."),
    text("Last Schedule", "How long ago it made a job."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn cells(cron: &Object, now: Timestamp) -> Vec<Value> {
    let [containers, images] = containers_and_images(cron, "/spec/jobTemplate/spec/template/spec");
    let suspended = match bool_at(cron, "/spec/suspend") {
        Some(true) => "True",
        Some(false) => "False",
        None => UNSET,
    };
    let last = match cron.get("/status/lastScheduleTime").filter(|last| !last.is_null()) {
        Some(last) => since(Some(last), now),
        None => NONE.to_owned(),
    };
    vec![
        name(cron),
        Value::from(text_at(cron, "/spec/schedule")),
        Value::from(or(text_at(cron, "/spec/timeZone"), NONE)),
        Value::from(suspended),
        Value::from(count_at(cron, "/status/active")),
        Value::from(last),
        age(cron, now),
        containers,
        images,
        Value::from(label_selector(cron.get("/spec/jobTemplate/spec/selector"))),
    ]
}

fn default(cron: &mut Object) {
    let spec = ensure(cron.as_map_mut(), "spec");
    default_text(spec, "concurrencyPolicy", "Allow");
    default_value(spec, "suspend", false);
    default_value(spec, "successfulJobsHistoryLimit", 3);
    default_value(spec, "failedJobsHistoryLimit", 1);
    if let Some(template) = spec.as_object_mut().and_then(|spec| ensure(spec, "jobTemplate").as_object_mut()) {
        job::spec::default_parts(ensure(template, "spec"));
    }
}

fn has_zone_in_schedule(cron: &Object) -> bool {
    text_at(cron, "/spec/schedule").contains("TZ")
}

fn validate(cron: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(cron, "spec");
    let (when, zone) = (spec.field("schedule"), spec.field("timeZone"));
    if errors.need(&when) {
        errors.invalid_each(&when, schedule::check(when.text()).err());
    }
    if has_zone_in_schedule(cron) && !old.is_some_and(has_zone_in_schedule) {
        errors.invalid(&when, "cannot use TZ or CRON_TZ in schedule, use timeZone field instead");
    } else if has_zone_in_schedule(cron) && zone.is_set() {
        errors.invalid(&when, "cannot use both timeZone field and TZ or CRON_TZ in schedule");
    }
    errors.not_negative(&spec.field("startingDeadlineSeconds"));
    if zone.is_set() && old.is_none_or(|old| old.get("/spec/timeZone") != zone.value()) {
        errors.invalid_each(&zone, schedule::zone_faults(zone.text()));
    }
    errors.need_one_of(&spec.field("concurrencyPolicy"), POLICIES);
    let jobs = spec.field("jobTemplate").field("spec");
    job::spec::validate(&jobs, &mut errors);
    if jobs.field("selector").is_set() {
        errors.invalid_as(&jobs.field("selector"), SELECTOR_TYPE, "`selector` will be auto-generated");
    }
    if jobs.field("manualSelector").truth() {
        errors.not_supported(&jobs.field("manualSelector"), &["nil", "false"]);
    }
    for field in ["successfulJobsHistoryLimit", "failedJobsHistoryLimit"] {
        errors.not_negative(&spec.field(field));
    }
    if old.is_none() && cron.name().len() > MAX_NAME {
        errors.invalid(&At::top(cron, "metadata").field("name"), format!("must be no more than {MAX_NAME} characters"));
    }
    errors.into_vec()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::testing::{check, row, stored, with};
    use super::*;

    fn nightly() -> Value {
        json!({
            "apiVersion": "batch/v1", "kind": "CronJob",
            "metadata": {"name": "nightly"},
            "spec": {
                "schedule": "0 3 * * *",
                "jobTemplate": {"spec": {"template": {"spec": {
                    "containers": [{"name": "c", "image": "busybox:1"}], "restartPolicy": "Never",
                }}}},
            },
        })
    }

    #[test]
    fn defaults() {
        let stored = stored(&STRATEGY, nightly());
        let mut spec = stored["spec"].clone();
        let job = spec.as_object_mut().and_then(|spec| spec.remove("jobTemplate")).unwrap_or_default();
        assert_eq!(
            spec,
            json!({
                "schedule": "0 3 * * *", "concurrencyPolicy": "Allow", "suspend": false,
                "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
            })
        );
        assert_eq!(job["spec"]["template"]["spec"]["dnsPolicy"], "ClusterFirst");
        assert_eq!(job["spec"]["backoffLimit"], Value::Null, "a job's own defaults come with the job");
    }

    #[test]
    fn cron_jobs_are_judged() {
        check(
            &STRATEGY,
            &nightly(),
            &[
                ("/spec/schedule", json!(""), &["spec.schedule: Required value"]),
                ("/spec/timeZone", json!("Mars"), &["spec.timeZone: Invalid value: \"Mars\": unknown time zone Mars"]),
                (
                    "/spec/concurrencyPolicy",
                    json!("Maybe"),
                    &[
                        "spec.concurrencyPolicy: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\", \"Replace\"",
                    ],
                ),
                (
                    "/spec/startingDeadlineSeconds",
                    json!(-1),
                    &["spec.startingDeadlineSeconds: Invalid value: -1: must be greater than or equal to 0"],
                ),
                (
                    "/spec/jobTemplate/spec/manualSelector",
                    json!(true),
                    &[
                        "spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: \"nil\", \"false\"",
                    ],
                ),
            ],
        );
    }

    #[test]
    fn a_row() {
        let cron = with(&stored(&STRATEGY, nightly()), "/status/lastScheduleTime", json!("2026-01-01T00:08:00Z"));
        let cells = row(&STRATEGY, cron);
        assert_eq!(
            cells[1..7],
            ["0 3 * * *", "<none>", "False"]
                .map(Value::from)
                .into_iter()
                .chain([json!(0), json!("2m"), json!("10m")])
                .collect::<Vec<_>>()
        );
    }
}
