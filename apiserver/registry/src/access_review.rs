//! What the three access reviews must keep to. They are answered by the server's `review/access.rs`, and never stored.

use quorate_api::field::FieldError;
use quorate_api::object::Object;

use super::rules::{At, Errors};
use super::selectors::{label_name, label_values};
use crate::review::Question;

const ONE_QUESTION: &str = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
const PATH_TYPE: &str = "*authorization.NonResourceAttributes";

pub fn validate(review: &Object, question: Question) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (metadata, spec) = (At::top(review, "metadata"), At::top(review, "spec"));
    let (resource, path) = (spec.field("resourceAttributes"), spec.field("nonResourceAttributes"));
    if resource.is_set() == path.is_set() {
        errors.invalid_as(&path.filed_under(&spec), PATH_TYPE, ONE_QUESTION);
    }
    if question != Question::SelfAccess && spec.field("user").is_empty() && spec.field("groups").is_empty() {
        errors.invalid_value(&spec.field("user"), "", "at least one of user or group must be specified");
    }
    for requirement in requirements(&resource.field("fieldSelector"), &mut errors).items() {
        if requirement.field("key").is_empty() {
            errors.required(&requirement.field("key"), "must be specified");
        }
        operands(&requirement, &mut errors);
    }
    for requirement in requirements(&resource.field("labelSelector"), &mut errors).items() {
        operands(&requirement, &mut errors);
        label_name(&requirement.field("key"), &mut errors);
        label_values(&requirement.field("values"), &mut errors);
    }
    let local = question == Question::LocalAccess;
    if metadata.entries().any(|(name, value)| !value.is_empty() && !matches!(name, "managedFields" | "namespace")) {
        let detail = if local { "must be empty except for namespace" } else { "must be empty" };
        errors.invalid_as(&metadata, "meta.ObjectMeta", detail);
    }
    let asked = resource.field("namespace");
    if local && resource.is_set() && asked.text() != metadata.field("namespace").text() {
        errors.invalid_value(&asked, asked.text(), "must match metadata.namespace");
    }
    if local && path.is_set() {
        errors.invalid_as(&path, PATH_TYPE, "disallowed on this kind of request");
    }
    errors.into_vec()
}

/// A selector is a text or a list; answers the list.
fn requirements<'a>(selector: &At<'a>, errors: &mut Errors) -> At<'a> {
    let (raw, list) = (selector.field("rawSelector"), selector.field("requirements"));
    if !raw.is_empty() && !list.is_empty() {
        errors.invalid(&raw, "may not specified at the same time as requirements");
    } else if selector.is_set() && raw.is_empty() && list.is_empty() {
        errors.required(
            &list,
            &format!("when {} is specified, requirements or rawSelector is required", selector.path()),
        );
    }
    list
}

/// Unknown operators pass: a newer client may ask.
fn operands(requirement: &At<'_>, errors: &mut Errors) {
    let values = requirement.field("values");
    match (requirement.field("operator").text(), values.is_empty()) {
        ("In" | "NotIn", true) => errors.required(&values, "must be specified when `operator` is 'In' or 'NotIn'"),
        ("Exists" | "DoesNotExist", false) => {
            errors.forbidden(&values, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        _ => {}
    }
}
