//! What may change in a claim, and what its status may say.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::super::defaulting::{default_value, remove, set};
use super::super::super::printed::{difference, same};
use super::super::super::rules::{At, Errors, IMMUTABLE};
use super::super::pod_spec::resources::{is_native, quantity};
use super::{CLASS_ANNOTATION, data_source, requested_size, size_not_negative};

const SPEC: &str = "core.PersistentVolumeClaimSpec";
const CLASS: &str = "storageClassName";
const ATTRIBUTES: &str = "volumeAttributesClassName";
const RESIZE_STATES: &[&str] = &[
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];
const FIXED: &str =
    "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";

pub(super) fn validate(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.ratcheted(new, old, super::validate);
    let (spec, before, status) = (At::top(new, "spec"), At::top(old, "spec"), At::top(old, "status"));
    fixed_spec(new, old, &mut errors);
    let (size, actual) = (requested_size(new), quantity(&status.field("capacity").key("storage")));
    if size < requested_size(old) && size <= actual.unwrap_or_else(Quantity::zero) {
        errors.forbidden(&spec.field("resources.requests.storage"), "field can not be less than status.capacity");
    }
    errors.immutable(&spec.field("volumeMode").filed_at_top("volumeMode"), &before.field("volumeMode"));
    let attributes = spec.field(ATTRIBUTES);
    if attributes.is_empty()
        && attributes.value() != before.field(ATTRIBUTES).value()
        && status.field("currentVolumeAttributesClassName").is_set()
    {
        let to = if attributes.is_set() { "empty string" } else { "nil" };
        errors.forbidden(
            &attributes,
            format!("update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil"),
        );
    }
    // The group of a data source is judged only while the claim has none.
    let had_group =
        ["dataSource", "dataSourceRef"].iter().any(|source| before.field(source).field("apiGroup").is_set());
    errors.into_vec().into_iter().filter(|error| !had_group || !error.path.as_str().ends_with(".apiGroup")).collect()
}

/// The volume and the class may be named once; size and attributes change while the claim is bound.
fn fixed_spec(new: &Object, old: &Object, errors: &mut Errors) {
    let [mut after, mut before] = [new, old].map(|claim| claim.get("/spec").cloned().unwrap_or_default());
    data_source::mirror(&mut before);
    default_value(&mut before, "volumeName", after["volumeName"].clone());
    let (annotated, was_annotated) = (new.annotation(CLASS_ANNOTATION), old.annotation(CLASS_ANNOTATION));
    let class_named = before[CLASS].is_null() && was_annotated.is_none_or(|class| after[CLASS] == class);
    if class_named {
        remove(&mut after, CLASS);
    }
    let moved_to_field = class_named && annotated.is_none();
    if !moved_to_field && annotated.unwrap_or_default() != was_annotated.unwrap_or_default() {
        errors.invalid_value(
            &At::top(new, "metadata").field("annotations").field(CLASS_ANNOTATION),
            annotated.unwrap_or_default(),
            IMMUTABLE,
        );
    }
    if old.get("/status/phase").and_then(Value::as_str) == Some("Bound") {
        set(&mut after, ATTRIBUTES, before[ATTRIBUTES].clone());
        if let Some(requests) = after.pointer_mut("/resources/requests") {
            set(requests, "storage", before["resources"]["requests"]["storage"].clone());
        }
    }
    if !same(SPEC, &before, &after) {
        errors.forbidden(&At::top(new, "spec"), format!("{FIXED}\n{}", difference(SPEC, &before, &after)));
    }
}

pub(super) fn status(claim: &Object, errors: &mut Errors) {
    let status = At::top(claim, "status");
    for (_, size) in status.field("capacity").entries() {
        size_not_negative(&size, errors);
    }
    let states = status.field("allocatedResourceStatuses");
    for (name, state) in states.entries() {
        resource_name(name, &states, errors);
        if !RESIZE_STATES.contains(&state.text()) {
            errors.push(FieldError::not_supported(states.path(), name, RESIZE_STATES));
        }
    }
    let allocated = status.field("allocatedResources");
    for (name, size) in allocated.entries() {
        if resource_name(name, &allocated, errors) {
            size_not_negative(&size, errors);
        }
    }
}

/// `storage`, or a name in somebody else's domain. Answers whether it is.
fn resource_name(name: &str, at: &At<'_>, errors: &mut Errors) -> bool {
    let before = errors.len();
    errors.extend(names::invalid_each(at.path(), name, names::qualified_name(name)));
    if errors.len() == before && is_native(name) && name != "storage" {
        errors.push(FieldError::not_supported(at.path(), name, &["storage"]));
    }
    errors.len() == before
}
