//! Service: a stable address for a set of pods.
//!
//! A write goes: defaults → `families` → `allocation` → `update` → `rules` → the claims of `allocation`, in the
//! write's own transaction. So rules and admission see the addresses and ports that the service will have.

pub mod allocation;
mod families;
mod row;
mod rules;
#[cfg(test)]
mod tests;
mod update;
mod warnings;

use std::collections::BTreeSet;

use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::defaulting::{default_text, default_value, each, ensure, remove, set, text};
use super::super::display::{items, text_at};
use super::super::load_balancer;
use super::super::strategy::Strategy;

pub(crate) use row::ingress as ingress_addresses;

const AFFINITY_SECONDS: i64 = 10_800;

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    prepare_create,
    prepare_update: update::prepare,
    validate_create: |service| rules::validate(service, None),
    validate_update: update::validate,
    validate_name: names::name_is_dns_label,
    warnings: |new, _| warnings::of(new),
    status_warnings: load_balancer::warnings,
    validate_status: rules::validate_status,
    columns: row::COLUMNS,
    cells: row::cells,
    field_labels: |service| {
        vec![
            ("spec.clusterIP", text_at(service, "/spec/clusterIP").to_owned()),
            ("spec.type", text_at(service, "/spec/type").to_owned()),
        ]
    },
    allocate: Some(|request| Box::pin(allocation::choose(request))),
    guards: Some(|request| Box::pin(allocation::claim(request))),
    return_deleted_object: true,
    allow_create_on_update: true,
    ..Strategy::DEFAULT
};

fn default(service: &mut Object) {
    let spec = ensure(service.as_map_mut(), "spec");
    default_text(spec, "sessionAffinity", "None");
    if text(spec, "sessionAffinity") == "None" {
        remove(spec, "sessionAffinityConfig");
    } else if text(spec, "sessionAffinity") == "ClientIP"
        && spec.pointer("/sessionAffinityConfig/clientIP/timeoutSeconds").is_none()
    {
        set(spec, "sessionAffinityConfig", json!({"clientIP": {"timeoutSeconds": AFFINITY_SECONDS}}));
    }
    default_text(spec, "type", "ClusterIP");
    each(spec, "ports", port);
    if externally_accessible(spec) {
        default_text(spec, "externalTrafficPolicy", "Cluster");
    }
    if matches!(text(spec, "type"), "ClusterIP" | "NodePort" | "LoadBalancer") {
        default_value(spec, "internalTrafficPolicy", "Cluster");
    }
    if text(spec, "type") == "LoadBalancer" {
        default_value(spec, "allocateLoadBalancerNodePorts", true);
        let ingress = service.as_map_mut().get_mut("status").and_then(|s| s.pointer_mut("/loadBalancer/ingress"));
        for address in ingress.and_then(Value::as_array_mut).into_iter().flatten() {
            if !text(address, "ip").is_empty() {
                default_value(address, "ipMode", "VIP");
            }
        }
    }
}

fn port(port: &mut Value) {
    default_text(port, "protocol", "TCP");
    let target = port.get("targetPort");
    let unset = target.is_none_or(|target| target.is_null() || target == &json!(0) || target == &json!(""));
    if let Some(number) = port.get("port").cloned().filter(|_| unset) {
        set(port, "targetPort", number);
    }
}

fn prepare_create(service: &mut Object) {
    service.as_map_mut().insert("status".to_owned(), json!({"loadBalancer": {}}));
    drop_internal_policy(ensure(service.as_map_mut(), "spec"));
}

/// Upstream validates the policy of an ExternalName service, and never shows it.
fn drop_internal_policy(spec: &mut Value) {
    if !needs_cluster_ip(spec) && rules::TRAFFIC_POLICIES.contains(&text(spec, "internalTrafficPolicy")) {
        remove(spec, "internalTrafficPolicy");
    }
}

// What a service's type and fields make of it.

fn is_headless(spec: &Value) -> bool {
    spec.get("clusterIPs").and_then(Value::as_array).is_some_and(|ips| ips.len() == 1 && ips[0] == "None")
}

fn needs_cluster_ip(spec: &Value) -> bool {
    text(spec, "type") != "ExternalName"
}

/// Whether or not new ones are allocated for it.
fn may_have_node_ports(spec: &Value) -> bool {
    matches!(text(spec, "type"), "NodePort" | "LoadBalancer")
}

fn node_ports(spec: &Value) -> BTreeSet<i64> {
    items(spec.get("ports")).iter().map(|port| number(port, "nodePort")).filter(|port| *port != 0).collect()
}

fn number(of: &Value, name: &str) -> i64 {
    of.get(name).and_then(Value::as_i64).unwrap_or_default()
}

fn spec_of(service: &Object) -> &Value {
    service.get("/spec").unwrap_or(&Value::Null)
}

fn needs_node_ports(spec: &Value) -> bool {
    let allocates = spec.get("allocateLoadBalancerNodePorts").and_then(Value::as_bool).unwrap_or(true);
    text(spec, "type") == "NodePort" || (text(spec, "type") == "LoadBalancer" && allocates)
}

fn needs_health_check_port(spec: &Value) -> bool {
    text(spec, "type") == "LoadBalancer" && text(spec, "externalTrafficPolicy") == "Local"
}

/// By a port on every node, by a load balancer, or by addresses from outside.
fn externally_accessible(spec: &Value) -> bool {
    let has_ips = spec.get("externalIPs").and_then(Value::as_array).is_some_and(|ips| !ips.is_empty());
    matches!(text(spec, "type"), "NodePort" | "LoadBalancer") || (text(spec, "type") == "ClusterIP" && has_ips)
}
