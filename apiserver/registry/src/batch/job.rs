//! Job: pods that run to an end.

mod indexes;
mod policies;
mod scheduling;
pub(super) mod spec;
mod status;
mod update;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Map, Value};

use super::super::defaulting::{default_entry, default_value, ensure};
use super::super::display::{
    AGE, CONTAINERS, IMAGES, NAME, SELECTOR, age, containers_and_images, has_true_condition, human_duration,
    label_selector, name, number_at, text, time,
};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Dependents, Generation, Strategy};
use super::super::{replicas, selectors};

const BACKOFF_LIMIT: i64 = 6;
const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
const ORPHANS_PODS: &str = "child pods are preserved by default when jobs are deleted; set \
                            propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress \
                            this warning";
const CONDITIONS: &str = "/status/conditions";

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    prepare_create,
    validate_create,
    validate_update,
    validate_status: status::validate,
    warnings: |new, old| spec::warn(new, old, &At::top(new, "spec")),
    orphaning_warning: Some(ORPHANS_PODS),
    labels_from: Some("/spec/template/metadata/labels"),
    columns: COLUMNS,
    cells,
    field_labels: |job| vec![("status.successful", number_at(job, "/status/succeeded").to_string())],
    generation: Generation::OnSpecChange,
    dependents: Dependents::DeletedBut(&["batch/v1"]),
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Status", "How far it is."),
    text("Completions", "How many pods succeeded, of how many."),
    text("Duration", "How long it ran."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn cells(job: &Object, now: Timestamp) -> Vec<Value> {
    let [containers, images] = containers_and_images(job, "/spec/template/spec");
    vec![
        name(job),
        Value::from(status(job)),
        Value::from(completions(job)),
        Value::from(duration(job, now)),
        age(job, now),
        containers,
        images,
        Value::from(label_selector(job.get("/spec/selector"))),
    ]
}

fn status(job: &Object) -> &'static str {
    let has = |kind: &str| has_true_condition(job, CONDITIONS, kind);
    match () {
        () if has("Complete") => "Complete",
        () if has("Failed") => "Failed",
        () if job.is_deleting() => "Terminating",
        () if has("Suspended") => "Suspended",
        () if has("FailureTarget") => "FailureTarget",
        () if has("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
}

fn completions(job: &Object) -> String {
    let succeeded = number_at(job, "/status/succeeded");
    match (job.get("/spec/completions").and_then(Value::as_i64), number_at(job, "/spec/parallelism")) {
        (Some(wanted), _) => format!("{succeeded}/{wanted}"),
        (None, workers) if workers > 1 => format!("{succeeded}/1 of {workers}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn duration(job: &Object, now: Timestamp) -> String {
    let Some(start) = time(job.get("/status/startTime")) else { return String::new() };
    let end = time(job.get("/status/completionTime")).unwrap_or(now);
    human_duration(end.as_second() - start.as_second())
}

fn default(job: &mut Object) {
    let spec = ensure(job.as_map_mut(), "spec");
    default_spec(spec);
    let template_labels = spec.pointer("/template/metadata/labels").cloned();
    if job.labels().is_empty()
        && let Some(labels) = template_labels
    {
        job.metadata_mut().insert("labels".to_owned(), labels);
    }
}

fn default_spec(spec: &mut Value) {
    let unset = |spec: &Value, field: &str| spec.get(field).is_none_or(Value::is_null);
    if unset(spec, "completions") && unset(spec, "parallelism") {
        default_value(spec, "completions", 1);
    }
    default_value(spec, "parallelism", 1);
    let per_index = !unset(spec, "backoffLimitPerIndex");
    default_value(spec, "backoffLimit", if per_index { i64::from(i32::MAX) } else { BACKOFF_LIMIT });
    default_value(spec, "completionMode", "NonIndexed");
    default_value(spec, "suspend", false);
    default_value(spec, "manualSelector", false);
    let replacement = if unset(spec, "podFailurePolicy") { "TerminatingOrFailed" } else { "Failed" };
    default_value(spec, "podReplacementPolicy", replacement);
    spec::default_parts(spec);
}

/// Unless the user takes care of it, pods are found by the job's own identity.
fn prepare_create(job: &mut Object) {
    let manual = job.get("/spec/manualSelector").and_then(Value::as_bool).unwrap_or_default();
    let Some(uid) = job.uid().map(str::to_owned).filter(|_| !manual) else { return };
    let generated = generated_labels(job);
    let Some(spec) = ensure(job.as_map_mut(), "spec").as_object_mut() else { return };
    let labels = ["template", "metadata", "labels"].iter().fold(Some(&mut *spec), descend);
    if let Some(labels) = labels {
        for (key, value) in generated {
            default_entry(labels, key, value);
        }
    }
    let selected = ["selector", "matchLabels"].iter().fold(Some(spec), descend);
    if let Some(selected) = selected {
        default_entry(selected, CONTROLLER_UID, uid);
    }
}

fn descend<'a>(at: Option<&'a mut Map<String, Value>>, field: &&str) -> Option<&'a mut Map<String, Value>> {
    at.and_then(|fields| ensure(fields, field).as_object_mut())
}

fn generated_labels(job: &Object) -> [(&'static str, String); 4] {
    let (uid, job_name) = (job.uid().unwrap_or_default(), job.name());
    [("controller-uid", uid), ("job-name", job_name), (CONTROLLER_UID, uid), ("batch.kubernetes.io/job-name", job_name)]
        .map(|(key, value)| (key, value.to_owned()))
}

fn validate_create(job: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(job, "spec");
    if !spec.field("manualSelector").truth() {
        generated_selector(job, &spec, &mut errors);
    }
    spec_and_selector(&spec, &mut errors);
    hostnames(job, &mut errors);
    errors.into_vec()
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    spec_and_selector(&At::top(new, "spec"), &mut errors);
    update::validate(new, old, &mut errors);
    hostnames(new, &mut errors);
    errors.into_vec()
}

/// What the client sent must not contradict what was generated.
fn generated_selector(job: &Object, spec: &At<'_>, errors: &mut Errors) {
    let (selector, labels) = (spec.field("selector"), spec.field("template").field("metadata").field("labels"));
    let generated = generated_labels(job);
    for (key, value) in generated.iter().filter(|(key, value)| labels.key(key).text() != value) {
        errors.invalid(&labels.filed_under(&labels.key(key)), format!("must be '{value}'"));
    }
    let generated: Value = generated.into_iter().collect();
    if selector.value().is_some_and(|selector| !selectors::matches(selector, Some(&generated))) {
        errors.invalid_as(&selector, replicas::SELECTOR_TYPE, "`selector` not auto-generated");
    }
}

fn spec_and_selector(spec: &At<'_>, errors: &mut Errors) {
    spec::validate(spec, errors);
    let selector = spec.field("selector");
    if !selector.is_set() {
        errors.required(&selector, "");
    }
    selectors::label_selector(&selector, errors);
    replicas::template_labels(spec, errors);
}

/// The pods of an indexed job have the job's name and their index as hostname.
fn hostnames(job: &Object, errors: &mut Errors) {
    let completions = number_at(job, "/spec/completions");
    let longest = format!("{}-{}", job.name(), completions - 1);
    if spec::is_indexed(&At::top(job, "spec")) && completions > 0 && !names::dns1123_label(&longest).is_empty() {
        let detail = format!("will not able to create pod with invalid DNS label: {longest}");
        errors.invalid_value(&At::top(job, "metadata").field("name"), job.name(), detail);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::testing::{check, row, stored, with};
    use super::*;

    const UID: &str = "7d1f0e5e-0000-4000-8000-000000000000";

    fn job() -> Value {
        json!({
            "apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": "once", "namespace": "default", "uid": UID},
            "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox:1"}]}}},
        })
    }

    #[test]
    fn pods_are_found_by_the_jobs_identity() {
        let job = stored(&STRATEGY, job());
        let labels = json!({
            "batch.kubernetes.io/controller-uid": UID, "batch.kubernetes.io/job-name": "once",
            "controller-uid": UID, "job-name": "once",
        });
        let mut spec = job["spec"].clone();
        assert_eq!(spec["template"]["metadata"]["labels"], labels);
        spec.as_object_mut().unwrap().remove("template");
        assert_eq!(
            spec,
            json!({
                "backoffLimit": 6, "completionMode": "NonIndexed", "completions": 1, "parallelism": 1,
                "manualSelector": false, "podReplacementPolicy": "TerminatingOrFailed", "suspend": false,
                "selector": {"matchLabels": {"batch.kubernetes.io/controller-uid": UID}},
            })
        );
    }

    #[test]
    fn jobs_are_judged() {
        check(
            &STRATEGY,
            &job(),
            &[
                (
                    "/spec/template/spec/restartPolicy",
                    json!("Always"),
                    &["spec.template.spec.restartPolicy: Required value: valid values: \"OnFailure\", \"Never\""],
                ),
                (
                    "/spec/parallelism",
                    json!(-1),
                    &["spec.parallelism: Invalid value: -1: must be greater than or equal to 0"],
                ),
                (
                    "/spec",
                    with(&job(), "/spec/manualSelector", json!(true))["spec"].clone(),
                    &[
                        "spec.selector: Required value",
                        "spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`",
                    ],
                ),
            ],
        );
    }

    #[test]
    fn rows() {
        let status = |status: Value| row(&STRATEGY, with(&stored(&STRATEGY, job()), "/status", status))[1..4].to_vec();
        assert_eq!(status(json!({})), ["Running", "0/1", ""]);
        assert_eq!(
            status(
                json!({"succeeded": 1, "startTime": "2026-01-01T00:00:00Z", "completionTime": "2026-01-01T00:00:05Z",
                "conditions": [{"type": "Complete", "status": "True"}]})
            ),
            ["Complete", "1/1", "5s"]
        );
    }
}
