//! What a service must satisfy.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::super::rules::{At, Errors};
use super::super::super::selectors;
use super::super::super::{formats, load_balancer};
use super::super::pod_spec::port_number_or_name;
use super::{externally_accessible, is_headless, needs_health_check_port, spec_of};

const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
const AFFINITIES: &[&str] = &["ClientIP", "None"];
const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
pub(super) const TRAFFIC_POLICIES: &[&str] = &["Cluster", "Local"];
const DISTRIBUTIONS: &[&str] = &["PreferClose", "PreferSameZone", "PreferSameNode"];
const IP_MODES: &[&str] = &["Proxy", "VIP"];
const MAX_AFFINITY_SECONDS: i64 = 86_400;
pub(super) const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
pub(super) const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const ONLY_LOAD_BALANCER: &str = "may only be used when `type` is 'LoadBalancer'";

/// Cluster IPs and their families are validated before they are allocated, in `families`.
pub(super) fn validate(service: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(service, "spec");
    let value = spec_of(service);
    let [hints, mode] =
        [TOPOLOGY_HINTS, TOPOLOGY_MODE].map(|key| At::top(service, "metadata").field("annotations").key(key));
    if hints.is_set() && mode.is_set() && hints.text() != mode.text() {
        errors.invalid(&mode, format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified"));
    }
    let headless = is_headless(value);
    let kind = spec.field("type").text();
    if spec.field("ports").is_empty() && !headless && kind != "ExternalName" {
        errors.required(&spec.field("ports"), "");
    }
    by_type(&spec, kind, headless, &mut errors);
    let (ports, mut names) = (spec.field("ports"), BTreeSet::new());
    for port in ports.items() {
        one_port(&port, ports.len() > 1, &mut names, &mut errors);
    }
    selectors::labels(&spec.field("selector"), &mut errors);
    session_affinity(&spec, &mut errors);
    let stored_ips = stored(old, "externalIPs");
    for ip in spec.field("externalIPs").items() {
        let messages = formats::ip(ip.text());
        let messages = if messages.is_empty() || stored_ips.contains(ip.text()) {
            formats::routable_ip(ip.text())
        } else {
            messages
        };
        errors.invalid_each(&ip, messages);
    }
    errors.need_one_of(&spec.field("type"), TYPES);
    port_numbers(&spec, kind, &mut errors);
    balancer_fields(service, old, &mut errors);
    traffic(&spec, value, &mut errors);
    errors.into_vec()
}

/// What a list has already passes however it is spelled.
fn stored<'a>(old: Option<&'a Object>, list: &str) -> BTreeSet<&'a str> {
    old.into_iter().flat_map(|old| At::top(old, "spec").field(list).items()).map(|item| item.text().trim()).collect()
}

fn by_type(spec: &At<'_>, kind: &str, headless: bool, errors: &mut Errors) {
    if headless && matches!(kind, "LoadBalancer" | "NodePort") {
        let detail = format!("may not be set to 'None' for {kind} services");
        errors.invalid(&spec.field("clusterIPs").index(0), detail);
    }
    if kind != "ExternalName" {
        return;
    }
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"].map(|field| spec.field(field)) {
        if field.is_set() {
            errors.forbidden(&field, "may not be set for ExternalName services");
        }
    }
    let name = spec.field("externalName");
    // The name may end in a dot, as fully qualified names do.
    match name.text().strip_suffix('.').unwrap_or(name.text()) {
        "" => errors.required(&name, ""),
        domain => {
            for message in names::dns1123_subdomain(domain) {
                errors.invalid_value(&name, domain, message);
            }
        }
    }
}

fn port_numbers(spec: &At<'_>, kind: &str, errors: &mut Errors) {
    let all = spec.field("ports");
    if kind == "ClusterIP" {
        for port in all.items().map(|port| port.field("nodePort")).filter(|port| !port.is_empty()) {
            errors.forbidden(&port, "may not be used when `type` is 'ClusterIP'");
        }
    }
    let (mut node_ports, mut own_ports) = (BTreeSet::new(), BTreeSet::new());
    for port in all.items() {
        let (node, protocol) = (port.field("nodePort"), port.field("protocol").text());
        if !node.is_empty() && !node_ports.insert((protocol, node.number())) {
            errors.duplicate(&node);
        }
    }
    for port in all.items() {
        let (own, protocol) = (port.field("port").number(), port.field("protocol").text());
        if !own_ports.insert((protocol, own)) {
            let key = json!({"protocol": protocol, "port": own, "targetPort": 0});
            errors.duplicate_as(&At::with_path(Some(&key), port.path().clone()), "core.ServicePort");
        }
    }
}

fn one_port<'a>(port: &At<'a>, needs_name: bool, taken: &mut BTreeSet<&'a str>, errors: &mut Errors) {
    let (name, number) = (port.field("name"), port.field("port"));
    if !name.is_empty() {
        errors.invalid_each(&name, names::dns1123_label(name.text()));
        if !taken.insert(name.text()) {
            errors.duplicate(&name);
        }
    } else if needs_name {
        errors.required(&name, "");
    }
    for message in names::port_number(number.number()) {
        errors.invalid_value(&number, number.number(), message);
    }
    errors.need_one_of(&port.field("protocol"), PROTOCOLS);
    port_number_or_name(&port.field("targetPort"), errors);
    let protocol = port.field("appProtocol");
    if protocol.is_set() {
        errors.invalid_each(&protocol, names::qualified_name(protocol.text()));
    }
}

fn session_affinity(spec: &At<'_>, errors: &mut Errors) {
    let affinity = spec.field("sessionAffinity");
    errors.one_of(&affinity, AFFINITIES);
    let timeout = spec.field("sessionAffinityConfig").field("clientIP").field("timeoutSeconds");
    if affinity.text() == "ClientIP" && !(1..=MAX_AFFINITY_SECONDS).contains(&timeout.number()) {
        errors.invalid(&timeout, format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}"));
    }
}

fn balancer_fields(service: &Object, old: Option<&Object>, errors: &mut Errors) {
    let spec = At::top(service, "spec");
    let ranges = spec.field("loadBalancerSourceRanges").filed_under(&spec.field("LoadBalancerSourceRanges"));
    let note = At::top(service, "metadata").field("annotations").key(SOURCE_RANGES);
    let range_errors =
        |at: &At<'_>, text: &str| names::invalid_each(at.path(), text.trim(), formats::cidr(text.trim()));
    only_for_balancers(&spec, if ranges.is_empty() { &note } else { &ranges }, errors);
    let stored_ranges = stored(old, "loadBalancerSourceRanges");
    for range in ranges.items().filter(|range| !stored_ranges.contains(range.text().trim())) {
        errors.extend(range_errors(&range, range.text()));
    }
    let is_new = old.is_none_or(|old| old.annotation(SOURCE_RANGES) != Some(note.text()));
    if ranges.is_empty() && is_new && !note.text().trim().is_empty() {
        errors.extend(note.text().split(',').flat_map(|range| range_errors(&note, range)));
    }
    only_for_balancers(&spec, &spec.field("allocateLoadBalancerNodePorts"), errors);
    load_balancer_class(&spec, errors);
}

/// Answers whether the field is set where it may be.
fn only_for_balancers(spec: &At<'_>, field: &At<'_>, errors: &mut Errors) -> bool {
    let balanced = spec.field("type").text() == "LoadBalancer";
    if field.is_set() && !balanced {
        errors.forbidden(field, ONLY_LOAD_BALANCER);
    }
    field.is_set() && balanced
}

pub(super) fn load_balancer_class(spec: &At<'_>, errors: &mut Errors) {
    let class = spec.field("loadBalancerClass");
    if only_for_balancers(spec, &class, errors) {
        errors.invalid_each(&class, names::qualified_name(class.text()));
    }
}

fn traffic(spec: &At<'_>, value: &Value, errors: &mut Errors) {
    let external = spec.field("externalTrafficPolicy");
    if externally_accessible(value) {
        errors.need_one_of(&external, TRAFFIC_POLICIES);
    } else if !external.is_empty() {
        errors.invalid(&external, "may only be set for externally-accessible services");
    }
    let health = spec.field("healthCheckNodePort");
    if !health.is_empty() {
        if needs_health_check_port(value) {
            errors.invalid_each(&health, names::port_number(health.number()));
        } else {
            let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.invalid(&health, detail);
        }
    }
    let internal = spec.field("internalTrafficPolicy");
    if internal.is_set() {
        errors.one_of(&internal, TRAFFIC_POLICIES);
    } else if matches!(spec.field("type").text(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        errors.required(&internal, "");
    }
    errors.if_set_one_of(&spec.field("trafficDistribution"), DISTRIBUTIONS);
}

pub(super) fn validate_status(new: &Object, old: &Object) -> Vec<FieldError> {
    let points = load_balancer::ingress_points(new);
    if spec_of(new)["type"] != "LoadBalancer" && !points.is_empty() {
        return vec![FieldError::forbidden(points.path(), "may only be used when `spec.type` is 'LoadBalancer'")];
    }
    load_balancer::validate(new, old, |point, errors| {
        let mode = point.field("ipMode");
        match (mode.is_set(), point.field("ip").is_empty()) {
            (false, false) => errors.required(&mode, "must be specified when `ip` is set"),
            (true, true) => errors.forbidden(&mode, "may not be specified when `ip` is not set"),
            (true, false) => errors.one_of(&mode, IP_MODES),
            (false, true) => {}
        }
    })
}
