//! Validation of nodes.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quote::quote;
use serde_json::Value;

use super::super::super::formats;
use super::super::super::rules::{At, Errors, NOT_POSITIVE};
use super::super::pod_spec::annotations::{json_list, parse};
use super::super::pod_spec::resources::resource_amount;
use super::super::pod_spec::taints;

const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
const AVOID_PODS: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";
const MAX_FEATURE: usize = 253;
const BAD_FEATURE: &str = "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., \
    MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes";
const CIDR_CHANGED: &str = "node updates may not change podCIDR except from \"\" to valid";

pub(super) fn create(node: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    annotations(node, &mut errors);
    let spec = At::top(node, "spec");
    taints(&spec.field("taints").filed_under(&At::top(node, "metadata").field("taints")), &mut errors);
    amounts(node, &mut errors);
    let swap = At::top(node, "status")
        .field("nodeInfo")
        .field("swap")
        .filed_at_top("metadata.nodeSwapStatus")
        .field("capacity");
    if swap.is_set() && swap.number() <= 0 {
        errors.invalid(&swap, NOT_POSITIVE);
    }
    declared_features(node, &mut errors);
    pod_cidrs(&spec.field("podCIDRs"), &mut errors);
    errors.into_vec()
}

fn amounts(node: &Object, errors: &mut Errors) {
    for list in ["capacity", "allocatable"] {
        let list = At::top(node, "status").field(list);
        for (resource, amount) in list.entries() {
            resource_amount(resource, &amount.filed_under(&list.field(resource)), errors);
        }
    }
}

fn pod_cidrs(all: &At<'_>, errors: &mut Errors) {
    for cidr in all.items() {
        errors.invalid_each(&cidr, formats::cidr(cidr.text()));
    }
    if all.len() < 2 {
        return;
    }
    let networks = all.items().map(|cidr| cidr.text().split('/').next().unwrap_or_default());
    let unreadable =
        all.items().map(|cidr| cidr.text()).enumerate().find(|(_, text)| formats::sloppy_cidr(text).is_none());
    if let Some((index, text)) = unreadable {
        let why = format!("invalid CIDR[{index}]: <nil> (invalid CIDR address: {text})");
        errors.push(FieldError::internal(
            all.path(),
            format!("invalid PodCIDRs. failed to check with dual stack with error:{why}"),
        ));
    }
    if all.len() > 2 || unreadable.is_some() || !formats::is_dual_stack(networks) {
        errors.invalid(all, "may specify no more than one CIDR for each IP family");
    }
}

pub(super) fn update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    annotations(new, &mut errors);
    amounts(new, &mut errors);
    declared_features(new, &mut errors);
    let mut seen = BTreeSet::new();
    for address in At::top(new, "status").field("addresses").items() {
        if !seen.insert((address.field("type").text(), address.field("address").text())) {
            errors.duplicate_as(&address, "core.NodeAddress");
        }
    }
    let (spec, before) = (At::top(new, "spec"), At::top(old, "spec"));
    let (networks, old_networks) = (spec.field("podCIDRs"), before.field("podCIDRs"));
    if networks.len() == old_networks.len() {
        for _ in networks.items().zip(old_networks.items()).filter(|(new, old)| new.text() != old.text()) {
            errors.forbidden(&networks, CIDR_CHANGED);
        }
    } else if !old_networks.is_empty() {
        errors.forbidden(&networks, CIDR_CHANGED);
    }
    let (provider, old_provider) = (spec.field("providerID"), before.field("providerID"));
    if !old_provider.is_empty() && provider.text() != old_provider.text() {
        let what = if provider.is_empty() { "cleared" } else { "modified" };
        errors.invalid_value(&provider, Value::Null, format!("field cannot be {what} once set"));
    }
    taints(&spec.field("taints").filed_under(&At::top(new, "metadata").field("taints")), &mut errors);
    if spec.field("externalID").value() != before.field("externalID").value() {
        errors.forbidden(&spec.field("externalID"), "may not be updated");
    }
    errors.into_vec()
}

fn annotations(node: &Object, errors: &mut Errors) {
    let all = At::top(node, "metadata").field("annotations");
    json_list(&all, TAINTS, "Taint", taints, errors);
    let at = all.field(AVOID_PODS);
    if at.is_empty() {
        return;
    }
    let avoided = match parse(at.text().as_bytes(), "v1.AvoidPods") {
        Ok(avoided) => avoided,
        Err(why) => return errors.invalid_value(&all.field("AvoidPods"), AVOID_PODS, why),
    };
    for entry in At::with_path(avoided.get("preferAvoidPods"), at.path().clone()).items() {
        let (owner, shown) = (entry.field("podSignature").field("podController"), entry.field("PodSignature"));
        if !owner.is_set() {
            errors.required(&shown, "");
        } else if !owner.field("controller").truth() {
            errors.invalid_value(
                &shown.field("PodController").field("Controller"),
                false,
                "must point to a controller",
            );
        }
    }
}

fn declared_features(node: &Object, errors: &mut Errors) {
    let mut previous = None;
    let is_segment = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.chars().all(|c| c.is_ascii_alphanumeric())
    };
    for feature in At::top(node, "status").field("declaredFeatures").items() {
        let name = feature.text();
        match previous.replace(name) {
            Some(previous) if previous == name => errors.duplicate(&feature),
            Some(previous) if previous > name => errors.invalid(&feature, "list must be sorted alphabetically"),
            _ => {}
        }
        if name.len() > MAX_FEATURE {
            errors.invalid(
                &feature,
                format!("invalid feature name {}: must be no more than {MAX_FEATURE} characters", quote(name)),
            );
        } else if !name.starts_with(|c: char| c.is_ascii_uppercase()) || !name.split('/').all(is_segment) {
            errors.invalid(&feature, format!("invalid feature name {}: {BAD_FEATURE}", quote(name)));
        }
    }
}

pub(super) fn warnings(node: &Object) -> Vec<String> {
    let spec = At::top(node, "spec");
    let unused = [
        ("configSource", "the feature is removed"),
        ("externalID", "this field is deprecated, and is unused by Kubernetes"),
    ];
    let unused = unused
        .into_iter()
        .filter(|(field, _)| spec.field(field).is_set())
        .map(|(field, why)| format!("spec.{field}: {why}"));
    unused.chain(spec.field("podCIDRs").items().filter_map(|at| formats::cidr_warning(at.path(), at.text()))).collect()
}
