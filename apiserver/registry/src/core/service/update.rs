//! What may change in a service, and what it keeps by itself.
//!
//! A client that sends an object without what was allocated for it means "as it was"; one that changes the type lets
//! go of what the new type has no use for.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::super::super::defaulting::{ensure, remove, set, text};
use super::super::super::display::items;
use super::super::super::rules::{At, Errors};
use super::{
    drop_internal_policy, externally_accessible, is_headless, may_have_node_ports, needs_cluster_ip,
    needs_health_check_port, needs_node_ports, node_ports, number, rules, spec_of,
};

const ONCE: &str = "may not change once set";

pub(super) fn prepare(new: &mut Object, old: &Object) {
    let spec = ensure(new.as_map_mut(), "spec");
    drop_unneeded(spec, spec_of(old));
    drop_internal_policy(spec);
    if text(spec, "type") != "LoadBalancer" {
        // Nodes would go on taking what is sent to the address that it had.
        set(ensure(new.as_map_mut(), "status"), "loadBalancer", json!({}));
    }
}

pub(super) fn keep_allocated(spec: &mut Value, old: &Value) {
    if needs_cluster_ip(old) && needs_cluster_ip(spec) {
        for field in ["clusterIP", "clusterIPs"] {
            if let Some(allocated) =
                old.get(field).filter(|_| text(spec, field).is_empty() && items(spec.get(field)).is_empty())
            {
                set(spec, field, allocated.clone());
            }
        }
    }
    // A client that knows only `clusterIP` leaves the list as it was, or out.
    let (one, all, before) =
        (text(spec, "clusterIP").to_owned(), items(spec.get("clusterIPs")), items(old.get("clusterIPs")));
    let is_changed = one != text(old, "clusterIP");
    if is_changed && all == before {
        set(spec, "clusterIPs", if one.is_empty() { json!([]) } else { json!([one]) });
    } else if !is_changed && all.is_empty() && !before.is_empty() {
        set(spec, "clusterIPs", before);
    }
    if needs_node_ports(old) && needs_node_ports(spec) {
        keep_node_ports(spec, old);
    }
    let unset = number(spec, "healthCheckNodePort") == 0;
    if needs_health_check_port(old) && needs_health_check_port(spec) && unset {
        set(spec, "healthCheckNodePort", number(old, "healthCheckNodePort"));
    }
}

/// A port of the same name keeps its node port, unless another port of the new object has taken that.
fn keep_node_ports(spec: &mut Value, old: &Value) {
    let taken: BTreeSet<i64> = node_ports(old).intersection(&node_ports(spec)).copied().collect();
    let by_name: BTreeMap<String, i64> =
        items(old.get("ports")).iter().map(|port| (text(port, "name").to_owned(), number(port, "nodePort"))).collect();
    for port in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if number(port, "nodePort") != 0 {
            continue;
        }
        if let Some(before) = by_name.get(text(port, "name")).filter(|port| **port != 0 && !taken.contains(port)) {
            set(port, "nodePort", *before);
        }
    }
}

type Need = fn(&Value) -> bool;

/// Takes away unchanged fields that the old type needed and the new one has no use for.
fn drop_unneeded(spec: &mut Value, old: &Value) {
    let unchanged = |spec: &Value, field: &str| spec.get(field) == old.get(field);
    if needs_cluster_ip(old) && !needs_cluster_ip(spec) {
        for fields in [&["clusterIP", "clusterIPs"][..], &["ipFamilies"], &["ipFamilyPolicy"]] {
            if fields.iter().all(|field| unchanged(spec, field)) {
                for field in fields {
                    remove(spec, field);
                }
            }
        }
    }
    if may_have_node_ports(old) && !may_have_node_ports(spec) {
        // Ports may come, go and move meanwhile, as long as none asks for a node port that was not there.
        let same = node_ports(spec).is_subset(&node_ports(old));
        for port in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten().filter(|_| same) {
            remove(port, "nodePort");
        }
    }
    let balanced = |spec: &Value| text(spec, "type") == "LoadBalancer";
    let rules: [(&str, Need); 4] = [
        ("healthCheckNodePort", needs_health_check_port),
        ("allocateLoadBalancerNodePorts", balanced),
        ("loadBalancerClass", balanced),
        ("externalTrafficPolicy", externally_accessible),
    ];
    for (field, needed) in rules {
        if needed(old) && !needed(spec) && unchanged(spec, field) {
            remove(spec, field);
        }
    }
}

pub(super) fn validate(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (spec, before) = (At::top(new, "spec"), At::top(old, "spec"));
    let both = |holds: Need| holds(spec_of(new)) && holds(spec_of(old));
    let is_changed = |field: &str| spec.field(field).value() != before.field(field).value();
    if both(needs_cluster_ip) && !both(is_headless) {
        addresses(&spec, &before, &mut errors);
    }
    if both(|spec| needs_cluster_ip(spec) && !is_headless(spec)) {
        address_families(&spec, &before, &mut errors);
    }
    if both(|spec| text(spec, "type") == "LoadBalancer") && is_changed("loadBalancerClass") {
        errors.invalid(&spec.field("loadBalancerClass"), ONCE);
    }
    rules::load_balancer_class(&spec, &mut errors);
    if both(needs_health_check_port) && is_changed("healthCheckNodePort") {
        errors.forbidden(&spec.field("healthCheckNodePort"), "field is immutable");
    }
    errors.extend(rules::validate(new, Some(old)));
    errors.into_vec()
}

/// The first address stays; whether a second may come or go, `families` has decided.
fn addresses(spec: &At<'_>, before: &At<'_>, errors: &mut Errors) {
    let all = spec.field("clusterIPs");
    for (ip, _) in all.items().zip(before.field("clusterIPs").items()).filter(|(new, old)| new.text() != old.text()) {
        errors.invalid(&all.filed_under(&ip), ONCE);
    }
}

fn address_families(spec: &At<'_>, before: &At<'_>, errors: &mut Errors) {
    let (new, old) = (spec.field("ipFamilies"), before.field("ipFamilies"));
    if old.items().zip(new.items()).any(|(old, new)| old.text() != new.text()) {
        let shown = spec.field(if new.len() == old.len() { "ipFamilies" } else { "clusterIPs" });
        errors.invalid(&shown.filed_under(&new.index(0)), ONCE);
    }
}
