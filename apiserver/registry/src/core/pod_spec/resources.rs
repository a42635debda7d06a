//! Resource requirements: names, amounts, and how requests and limits fit together.

use std::collections::BTreeSet;

use quorate_api::quantity::Quantity;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::super::rules::{At, Errors, NEGATIVE};

pub(crate) const HUGE_PAGES: &str = "hugepages-";
const NATIVE_DOMAIN: &str = "kubernetes.io/";
const QUOTA_PREFIX: &str = "requests.";
const STANDARD: &[&str] = &[
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "storage",
    "requests.storage",
    "services.nodeports",
    "services.loadbalancers",
];
const FOR_CONTAINERS: &[&str] = &["cpu", "memory", "ephemeral-storage"];
const WHOLE: &[&str] = &[
    "pods",
    "services",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
];
const NOT_WHOLE: &str = "must be an integer";

/// The amount written at a place; codecs have already refused what is no quantity.
pub(crate) fn quantity(at: &At<'_>) -> Option<Quantity> {
    amount(at.value()?)
}

pub fn amount(value: &Value) -> Option<Quantity> {
    match value {
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

/// Requests and limits of one container.
pub(super) fn requirements(at: &At<'_>, claims: &BTreeSet<&str>, errors: &mut Errors) {
    requests_and_limits(at, container_resource_name, errors);
    claim_names(&at.field("claims"), claims, errors);
}

type NameRule = fn(&str, &At<'_>, &mut Errors);

pub(super) fn requests_and_limits(at: &At<'_>, name_rule: NameRule, errors: &mut Errors) {
    let (limits, requests) = (at.field("limits"), at.field("requests"));
    for (name, limit) in limits.entries() {
        name_rule(name, &limit, errors);
        resource_amount(name, &limit, errors);
        whole_pages(name, &limit, errors);
    }
    for (name, request) in requests.entries() {
        name_rule(name, &request, errors);
        resource_amount(name, &request, errors);
        against_limit(name, &request, &requests, &limits, errors);
        whole_pages(name, &request, errors);
    }
    let names: Vec<&str> = limits.entries().chain(requests.entries()).map(|(name, _)| name).collect();
    let has_huge_pages = names.iter().any(|name| name.starts_with(HUGE_PAGES));
    if has_huge_pages && !names.iter().any(|name| matches!(*name, "cpu" | "memory")) {
        errors.forbidden(at, "HugePages require cpu or memory");
    }
}

fn whole_pages(name: &str, at: &At<'_>, errors: &mut Errors) {
    if let (Some(page), Some(total)) = (name.strip_prefix(HUGE_PAGES), quantity(at)) {
        let page = page.parse::<Quantity>().ok().filter(|size| !is_fraction(size)).map_or(0, |size| size.value());
        if page <= 0 || total.value() % page != 0 {
            errors.invalid_value(at, total.to_string(), format!("{total} is not positive integer multiple of {name}"));
        }
    }
}

fn against_limit(name: &str, request: &At<'_>, requests: &At<'_>, limits: &At<'_>, errors: &mut Errors) {
    let overcommit = may_overcommit(name);
    let (Some(wanted), Some(limit)) = (quantity(request), quantity(&limits.key(name))) else {
        if !overcommit && !limits.key(name).is_set() {
            errors.required(limits, "Limit must be set for non overcommitable resources");
        }
        return;
    };
    if wanted != limit && !overcommit {
        errors.invalid_value(requests, wanted.to_string(), format!("must be equal to {name} limit of {limit}"));
    } else if wanted > limit {
        let detail = format!("must be less than or equal to {name} limit of {limit}");
        errors.invalid_value(requests, wanted.to_string(), detail);
    }
}

/// The amount of a resource: not negative, and whole where the resource comes in pieces.
pub(crate) fn resource_amount(name: &str, at: &At<'_>, errors: &mut Errors) {
    let Some(amount) = quantity(at) else { return };
    if amount.is_negative() {
        errors.invalid_value(at, amount.to_string(), NEGATIVE);
    }
    if (WHOLE.contains(&name) || is_extended(name)) && is_fraction(&amount) {
        errors.invalid_value(at, amount.to_string(), NOT_WHOLE);
    }
}

/// A resource name anywhere: standard, or qualified by a domain.
pub(crate) fn resource_name(name: &str, at: &At<'_>, errors: &mut Errors) -> bool {
    let before = errors.len();
    for message in names::qualified_name(name) {
        errors.invalid_value(at, name, message);
    }
    if errors.len() == before && !name.contains('/') && !is_standard(name) {
        errors.invalid_value(at, name, "must be a standard resource type or fully qualified");
    }
    errors.len() == before
}

pub(crate) fn container_resource_name(name: &str, at: &At<'_>, errors: &mut Errors) {
    resource_name(name, at, errors);
    if !name.contains('/') {
        if !FOR_CONTAINERS.contains(&name) && !name.starts_with(HUGE_PAGES) {
            errors.invalid_value(at, name, "must be a standard resource for containers");
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.invalid_value(at, name, "doesn't follow extended resource name standard");
    }
}

pub(crate) fn is_standard(name: &str) -> bool {
    STANDARD.contains(&name) || name.starts_with(HUGE_PAGES) || name.starts_with("requests.hugepages-")
}

/// Without a domain, or within the project's own.
pub(crate) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains(NATIVE_DOMAIN)
}

/// A resource of somebody else's domain, such as a device.
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with(QUOTA_PREFIX)
        && names::qualified_name(&format!("{QUOTA_PREFIX}{name}")).is_empty()
}

pub(crate) fn may_overcommit(name: &str) -> bool {
    is_native(name) && !name.starts_with(HUGE_PAGES)
}

pub(super) fn claim_names(claims: &At<'_>, known: &BTreeSet<&str>, errors: &mut Errors) {
    let mut taken: BTreeSet<String> = BTreeSet::new();
    for claim in claims.items() {
        let (name, request) = (claim.field("name").text(), claim.field("request"));
        if name.is_empty() {
            errors.required(&claim, "");
            continue;
        }
        let key = if request.is_empty() { name.to_owned() } else { format!("{name}/{}", request.text()) };
        if !request.is_empty() && !taken.contains(name) {
            errors.invalid_each(&request, names::dns1123_label(request.text()));
        }
        let whole_taken = taken.contains(name);
        let parts = format!("{name}/");
        let part_taken =
            request.is_empty() && taken.range(parts.clone()..).next().is_some_and(|other| other.starts_with(&parts));
        if whole_taken || part_taken {
            errors.duplicate_value(&claim, name);
        } else if !taken.insert(key.clone()) {
            errors.duplicate_value(&claim, key);
        }
        if !known.contains(name) {
            errors.unknown_name(&claim, name, "must be one of the names in pod.spec.resourceClaims", known);
        }
    }
}

pub(crate) fn overhead(at: &At<'_>, errors: &mut Errors) {
    if let Some(amounts) = at.value() {
        let as_limits = serde_json::json!({"limits": amounts});
        requests_and_limits(&At::with_path(Some(&as_limits), at.path().clone()), container_resource_name, errors);
    }
}

pub(crate) fn is_fraction(amount: &Quantity) -> bool {
    amount.milli_value() % 1000 != 0
}
