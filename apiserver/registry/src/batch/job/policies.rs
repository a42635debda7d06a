//! A job's pod failure policy and success policy.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::validate as names;

use super::indexes;
use super::spec::at_most;
use crate::rules::{At, Errors};

/// Of rules in a policy, and of patterns in a rule.
const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_INDEXES_BYTES: usize = 64 * 1024;

pub(super) fn pod_failure(spec: &At<'_>, errors: &mut Errors) {
    let pod = spec.field("template").field("spec");
    let containers = pod.field("containers").items().chain(pod.field("initContainers").items());
    let containers: BTreeSet<&str> = containers.map(|container| container.field("name").text()).collect();
    for rule in bounded(&spec.field("podFailurePolicy").field("rules"), MAX_RULES, errors) {
        let [action, codes, patterns] = ["action", "onExitCodes", "onPodConditions"].map(|field| rule.field(field));
        choice(&action, &["Count", "FailIndex", "FailJob", "Ignore"], errors);
        if action.text() == "FailIndex" && !spec.field("backoffLimitPerIndex").is_set() {
            errors.invalid(&action, "requires the backoffLimitPerIndex to be set");
        }
        if codes.is_set() {
            exit_codes(&codes, &containers, errors);
        }
        for pattern in bounded(&patterns, MAX_RULES, errors) {
            let kind = pattern.field("type");
            errors.invalid_each(&kind, names::qualified_name(kind.text()));
            choice(&pattern.field("status"), &["False", "True", "Unknown"], errors);
        }
        let detail = match (codes.is_set(), patterns.is_empty()) {
            (true, false) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (false, true) => "specifying one of OnExitCodes and OnPodConditions is required",
            (true, true) | (false, false) => continue,
        };
        errors.push(without_value(&rule, detail));
    }
}

/// An "Invalid value" that does not repeat the value.
pub(super) fn without_value(at: &At<'_>, detail: &str) -> FieldError {
    FieldError { value: None, ..FieldError::invalid(at.path(), "", detail) }
}

fn exit_codes(at: &At<'_>, containers: &BTreeSet<&str>, errors: &mut Errors) {
    let [operator, container, codes] = ["operator", "containerName", "values"].map(|field| at.field(field));
    choice(&operator, &["In", "NotIn"], errors);
    if container.is_set() && !containers.contains(container.text()) {
        errors.invalid(&container, "must be one of the container or initContainer names in the pod template");
    }
    if codes.is_empty() {
        errors.invalid(&codes, "at least one value is required");
    }
    let mut seen = BTreeSet::new();
    for code in bounded(&codes, MAX_EXIT_CODES, errors) {
        if code.number() == 0 && operator.text() == "In" {
            errors.invalid(&code, "must not be 0 for the In operator");
        }
        if !seen.insert(code.number()) {
            errors.duplicate(&code);
        }
    }
    if !codes.items().is_sorted_by_key(|code| code.number()) {
        errors.invalid(&codes, "must be ordered");
    }
}

pub(super) fn success(policy: &At<'_>, completions: i64, errors: &mut Errors) {
    let rules = policy.field("rules");
    if rules.is_empty() {
        errors.required(&rules, "at least one rules must be specified when the successPolicy is specified");
    }
    for rule in bounded(&rules, MAX_RULES, errors) {
        let (list, count) = (rule.field("succeededIndexes"), rule.field("succeededCount"));
        if !list.is_set() && !count.is_set() {
            errors.required(&rule, "at least one of succeededCount or succeededIndexes must be specified");
        }
        if list.text().len() > MAX_INDEXES_BYTES {
            errors.too_long(&list, MAX_INDEXES_BYTES);
        }
        let listed = indexes::validate(&rule, "succeededIndexes", completions, errors);
        errors.not_negative(&count);
        at_most(&count, completions, " (the number of specified completions)", errors);
        if list.is_set() {
            at_most(&count, listed, " (the number of indexes in the specified succeededIndexes field)", errors);
        }
    }
}

fn bounded<'a>(list: &At<'a>, max: usize, errors: &mut Errors) -> impl Iterator<Item = At<'a>> + use<'a> {
    if list.len() > max {
        errors.too_many(list, max);
    }
    list.items()
}

fn choice(at: &At<'_>, choices: &[&str], errors: &mut Errors) {
    if at.is_empty() {
        errors.required(at, &format!("valid values: [\"{}\"]", choices.join("\" \"")));
    } else {
        errors.one_of(at, choices);
    }
}
