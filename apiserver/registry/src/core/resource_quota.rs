//! ResourceQuota: what a namespace may use in all.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::display::{AGE, NAME, age, name, text};
use super::super::rules::{At, Errors, IMMUTABLE};
use super::super::strategy::{Column, Strategy};
use super::pod_spec::defaults::amounts_in;
use super::pod_spec::resources::{is_standard, quantity, resource_amount, resource_name};

const SCOPES: &[&str] = &[
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];
const COMPUTE: &[&str] = &["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
const OUT_OF_SCOPE: &str = "unsupported scope applied to resource";
const ONLY_EXISTS: &str = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
    ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
    ResourceQuotaScopeCrossNamespacePodAffinity";
/// Each error about a scope repeats the whole list, so no scope is looked at once there are so many.
const MAX_SCOPE_ERRORS: usize = 64;
const OPPOSITES: [(&str, &str); 2] = [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")];

pub(crate) static STRATEGY: Strategy = Strategy {
    default: |quota| {
        for part in ["spec", "status"] {
            if let Some(part) = quota.as_map_mut().get_mut(part) {
                amounts_in(part, &["hard", "used"]);
            }
        }
    },
    warnings: |new, old| if old.is_none() { warnings(new) } else { Vec::new() },
    validate_create: |new| Errors::of(new, validate),
    validate_update,
    validate_status: |new, _| {
        let mut errors = Errors::default();
        amounts(&At::top(new, "status").field("hard"), &mut errors);
        amounts(&At::top(new, "status").field("used"), &mut errors);
        errors.into_vec()
    },
    columns: COLUMNS,
    cells,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Request", "What is requested of what may be."),
    text("Limit", "How much of the limits is given out."),
    AGE,
];

fn cells(quota: &Object, now: Timestamp) -> Vec<Value> {
    let (mut requests, mut limits) = (Vec::new(), Vec::new());
    for (resource, hard) in quota.get("/status/hard").and_then(Value::as_object).into_iter().flatten() {
        let used = quota.get("/status/used").and_then(|used| used.get(resource)).and_then(Value::as_str).unwrap_or("0");
        let part = format!("{resource}: {used}/{}", hard.as_str().unwrap_or_default());
        if resource.starts_with("limits.") { limits.push(part) } else { requests.push(part) }
    }
    vec![name(quota), Value::from(requests.join(", ")), Value::from(limits.join(", ")), age(quota, now)]
}

fn validate(quota: &Object, errors: &mut Errors) {
    let spec = At::top(quota, "spec");
    let (hard, scopes, selector) = (spec.field("hard"), spec.field("scopes"), spec.field("scopeSelector"));
    amounts(&hard, errors);
    let standard: Vec<&str> = hard.entries().map(|(name, _)| name).filter(|name| is_standard_for_quota(name)).collect();
    let untracked =
        |scope: &str| standard.iter().filter(|resource| !tracks(scope, resource)).take(MAX_SCOPE_ERRORS).count();
    for scope in scopes.items() {
        if errors.len() >= MAX_SCOPE_ERRORS {
            return;
        }
        if !SCOPES.contains(&scope.text()) {
            errors.invalid(&scopes, "unsupported scope");
        }
        for _ in 0..untracked(scope.text()) {
            errors.invalid(&scopes, OUT_OF_SCOPE);
        }
    }
    conflicts(&scopes.items().map(|scope| scope.text()).collect(), &scopes, errors);
    let all = selector.field("matchExpressions");
    for requirement in all.items() {
        if errors.len() >= MAX_SCOPE_ERRORS {
            return;
        }
        for _ in 0..untracked(requirement.field("scopeName").text()) {
            errors.invalid_as(&selector.filed_under(&all), "core.ScopeSelector", OUT_OF_SCOPE);
        }
        scope_requirement(&requirement, &all, errors);
    }
    conflicts(&all.items().map(|one| one.field("scopeName").text()).collect(), &scopes.filed_under(&all), errors);
}

fn is_standard_for_quota(resource: &str) -> bool {
    is_standard(resource) && resource != "storage"
}

fn tracks(scope: &str, resource: &str) -> bool {
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => matches!(resource, "persistentvolumeclaims" | "requests.storage"),
        _ => COMPUTE.contains(&resource) || !SCOPES.contains(&scope),
    }
}

fn conflicts(scopes: &BTreeSet<&str>, at: &At<'_>, errors: &mut Errors) {
    for _ in OPPOSITES.iter().filter(|(one, other)| scopes.contains(one) && scopes.contains(other)) {
        errors.invalid(at, "conflicting scopes");
    }
}

fn warnings(quota: &Object) -> Vec<String> {
    let hard = At::top(quota, "spec").field("hard");
    let of = |name: String| quantity(&hard.key(&name)).map(|amount| (name, amount));
    let above_limit = |resource: &str| {
        let bare = of(resource.to_owned()).filter(|_| COMPUTE.contains(&resource));
        let (requests, request) = of(format!("requests.{resource}")).or(bare)?;
        let (limits, limit) = of(format!("limits.{resource}"))?;
        (request > limit)
            .then(|| format!("ResourceQuota {requests} ({request}) should be less than {limits} ({limit})"))
    };
    ["cpu", "memory", "ephemeral-storage"].into_iter().filter_map(above_limit).collect()
}

fn amounts(list: &At<'_>, errors: &mut Errors) {
    for (resource, at) in list.entries() {
        resource_name(resource, &at, errors);
        if !resource.contains('/') && !is_standard_for_quota(resource) {
            errors.invalid_value(&at, resource, "must be a standard resource for quota");
        }
        resource_amount(resource, &at, errors);
    }
}

fn scope_requirement(requirement: &At<'_>, all: &At<'_>, errors: &mut Errors) {
    let scope = requirement.field("scopeName").filed_under(&all.field("scopeName"));
    let operator = requirement.field("operator").filed_under(&all.field("operator"));
    let values = requirement.field("values").filed_under(&all.field("values"));
    if !SCOPES.contains(&scope.text()) {
        errors.invalid_value(&scope, scope.text(), "unsupported scope");
    } else if !matches!(scope.text(), "PriorityClass" | "VolumeAttributesClass") && operator.text() != "Exists" {
        errors.invalid(&operator, ONLY_EXISTS);
    }
    match operator.text() {
        "In" | "NotIn" if values.is_empty() => {
            let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.required(&values, detail);
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.invalid(&values, detail);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => errors.invalid_value(&operator, other, "not a valid selector operator"),
    }
}

fn validate_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.ratcheted(new, old, validate);
    let scopes = |quota: &Object| -> BTreeSet<String> {
        At::top(quota, "spec").field("scopes").items().map(|scope| scope.text().to_owned()).collect()
    };
    if scopes(new) != scopes(old) {
        errors.invalid(&At::top(new, "spec").field("scopes"), IMMUTABLE);
    }
    errors.into_vec()
}
