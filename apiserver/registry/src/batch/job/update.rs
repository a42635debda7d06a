//! What may change in the spec of a job.

use quorate_api::object::Object;
use serde_json::Value;

use super::spec::is_indexed;
use super::{CONDITIONS, scheduling};
use crate::defaulting::{each, remove, with};
use crate::display::{bool_at, has_true_condition, number_at};
use crate::replicas;
use crate::rules::{At, Errors, IMMUTABLE};

/// With the type by which messages print those that are structs.
const FIXED: [(&str, Option<&str>); 5] = [
    ("completionMode", None),
    ("podFailurePolicy", Some("*batch.PodFailurePolicy")),
    ("backoffLimitPerIndex", None),
    ("managedBy", None),
    ("successPolicy", Some("*batch.SuccessPolicy")),
];

pub(super) fn validate(new: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (At::top(new, "spec"), At::top(old, "spec"));
    let (completions, earlier) = (spec.field("completions"), before.field("completions"));
    if !is_indexed(&spec) {
        errors.immutable(&completions, &earlier);
    } else if ![None, earlier.integer(), spec.field("parallelism").integer()].contains(&completions.integer()) {
        errors.invalid(&completions, "can only be modified in tandem with spec.parallelism");
    }
    replicas::fixed_selector(new, old, errors);
    scheduling::validate_update(&spec, &before, errors);
    let (template, earlier) = (spec.field("template"), before.field("template"));
    if !is_at_rest(old) {
        errors.immutable_as(&template, &earlier, "core.PodTemplateSpec");
    } else if fixed_part(&template) != fixed_part(&earlier) {
        errors.invalid_as(&template.field("spec"), "core.PodSpec", IMMUTABLE);
    }
    for (field, go_type) in FIXED {
        match go_type {
            Some(go_type) => errors.immutable_as(&spec.field(field), &before.field(field), go_type),
            None => errors.immutable(&spec.field(field), &before.field(field)),
        }
    }
}

/// Suspended and without pods: a queue may still decide where the pods go and what they get.
fn is_at_rest(job: &Object) -> bool {
    let has_stopped = job.get("/status/startTime").is_none() || has_true_condition(job, CONDITIONS, "Suspended");
    bool_at(job, "/spec/suspend") == Some(true) && has_stopped && number_at(job, "/status/active") == 0
}

/// The pod spec without scheduling directives and resources.
fn fixed_part(template: &At<'_>) -> Value {
    let mut pod = template.field("spec").value().cloned().unwrap_or_default();
    for directive in ["nodeSelector", "tolerations", "schedulingGates"] {
        remove(&mut pod, directive);
    }
    with(&mut pod, "affinity", |affinity| drop(remove(affinity, "nodeAffinity")));
    if pod["affinity"].as_object().is_some_and(|affinity| affinity.is_empty()) {
        remove(&mut pod, "affinity");
    }
    for list in ["containers", "initContainers"] {
        each(&mut pod, list, |container| drop(remove(container, "resources")));
    }
    pod
}
