//! Resources of the pod as a whole: they bound those of its containers, and default from them.

use std::collections::BTreeMap;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::quantity::Quantity;
use serde_json::Value;

use super::super::super::defaulting::{set, with};
use super::super::super::rules::{At, Errors};
use super::resources::{HUGE_PAGES, claim_names, quantity, requests_and_limits, resource_name};
use super::{all_containers, is_sidecar, resource_claims};

type Amounts<'a> = BTreeMap<&'a str, Quantity>;

pub(super) fn is_supported(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with(HUGE_PAGES)
}

/// The `requests` or `limits` of a pod spec or a container.
fn amounts<'a>(owner: &At<'a>, list: &str) -> Amounts<'a> {
    owner.field("resources").field(list).entries().filter_map(|(name, at)| Some((name, quantity(&at)?))).collect()
}

/// The most that the containers have at any one time. An init container runs beside the sidecars before it.
fn peak<'a>(spec: &At<'a>, list: &str) -> Amounts<'a> {
    let (mut staying, mut peak) = (Amounts::new(), Amounts::new());
    let first = spec.field("initContainers").items().map(|container| (is_sidecar(&container), container));
    for (stays, container) in first.chain(spec.field("containers").items().map(|container| (true, container))) {
        for (name, own) in amounts(&container, list) {
            let sum = staying.get(name).map_or_else(|| own.clone(), |others| others.saturating_add(&own));
            if peak.get(name).is_none_or(|most| *most <= sum) {
                peak.insert(name, sum.clone());
            }
            if stays {
                staying.insert(name, sum);
            }
        }
    }
    peak
}

/// Completes the resources of a pod that has some. It runs after admission, which may add containers.
pub(crate) fn complete(spec: &mut Value) {
    let at = At::with_path(Some(spec), FieldPath::root());
    let (mut requests, mut limits) = (amounts(&at, "requests"), amounts(&at, "limits"));
    if requests.is_empty() && limits.is_empty() {
        return;
    }
    let container_limits = peak(&at, "limits");
    for (&name, total) in &container_limits {
        if name.starts_with(HUGE_PAGES) && !requests.contains_key(name) {
            limits.entry(name).or_insert_with(|| total.clone());
        }
    }
    let requested = peak(&at, "requests").into_iter().filter(|(name, _)| !name.starts_with(HUGE_PAGES));
    for (name, amount) in requested.chain(limits.clone()).filter(|(name, _)| is_supported(name)) {
        requests.entry(name).or_insert(amount);
    }
    for (name, total) in container_limits {
        let all_limited = all_containers(&at).all(|one| one.field("resources").field("limits").key(name).is_set());
        if let Some(request) = requests.get(name).filter(|_| all_limited && is_supported(name)) {
            limits.entry(name).or_insert_with(|| request.clone().max(total));
        }
    }
    let written =
        |all: Amounts<'_>| all.into_iter().map(|(name, amount)| (name, amount.to_string())).collect::<Value>();
    let (requests, limits) = (written(requests), written(limits));
    with(spec, "resources", |resources| {
        set(resources, "requests", requests);
        set(resources, "limits", limits);
    });
}

pub(super) fn validate(spec: &At<'_>, errors: &mut Errors) {
    let at = spec.field("resources");
    if !at.is_set() {
        return;
    }
    if super::windows::is_windows(spec) {
        return errors.forbidden(&at, "may not be set for a windows pod");
    }
    if at.field("claims").is_set() {
        errors.forbidden(&at.field("claims"), "claims may not be set for Resources at pod-level");
    }
    requests_and_limits(&at, supported_name, errors);
    claim_names(&at.field("claims"), &resource_claims::names(&spec.field("resourceClaims")), errors);
    for (list, prefix) in [("requests", ""), ("limits", HUGE_PAGES)] {
        for (name, total) in peak(spec, list) {
            let own = at.field(list).key(name);
            if name.starts_with(prefix) && quantity(&own).is_some_and(|own| own < total) {
                errors.invalid(&own, format!("must be greater than or equal to aggregate container {list} of {total}"));
            }
        }
    }
    let limits = amounts(spec, "limits");
    for (index, container) in spec.field("containers").items().enumerate() {
        for (name, limit) in amounts(&container, "limits") {
            if let Some(pod) = limits.get(name).filter(|pod| limit > **pod) {
                let at = at.field("containers").index(index).key(name).field("limits");
                errors.invalid_value(
                    &at,
                    limit.to_string(),
                    format!("must be less than or equal to pod limits of {pod}"),
                );
            }
        }
    }
}

fn supported_name(name: &str, at: &At<'_>, errors: &mut Errors) {
    if resource_name(name, at, errors) && !is_supported(name) {
        errors.push(FieldError::not_supported(at.path(), name, &["cpu", HUGE_PAGES, "memory"]));
    }
}
