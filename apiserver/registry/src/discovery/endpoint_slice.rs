//! EndpointSlice: a part of where a service's traffic goes.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::defaulting::{default_value, remove};
use super::super::display::{AGE, NAME, UNSET, age, field, first_few, items, items_at, name, or, text, text_at};
use super::super::formats;
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Generation, Strategy};

const TYPES: &[&str] = &["FQDN", "IPv4", "IPv6"];
const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];
/// Nobody reads the warnings that these get.
const CONTROLLERS: [&str; 2] = ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20_000;
const MAX_HINTS: usize = 8;

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default,
    prepare_create: drop_topology,
    prepare_update: |new, old| {
        if new.get("/endpoints") != old.get("/endpoints") {
            // Upstream counts the change before it drops what may be all of it.
            new.set_generation(old.generation() + 1);
            drop_topology(new);
        }
    },
    validate_create: |slice| validate(slice, None),
    validate_update: |new, old| validate(new, Some(old)),
    warnings,
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecOrLabels,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("AddressType", "What its addresses are."),
    text("Ports", "The ports of all its endpoints."),
    text("Endpoints", "The addresses of its endpoints."),
    AGE,
];

fn cells(slice: &Object, now: Timestamp) -> Vec<Value> {
    let ports: Vec<String> = items_at(slice, "/ports").iter().map(shown_port).collect();
    let addresses: Vec<String> = items_at(slice, "/endpoints")
        .iter()
        .flat_map(|endpoint| items(endpoint.get("addresses")))
        .filter_map(|address| address.as_str().map(str::to_owned))
        .collect();
    vec![
        name(slice),
        Value::from(text_at(slice, "/addressType")),
        Value::from(or(&first_few(&ports, UNSET), UNSET)),
        Value::from(first_few(&addresses, UNSET)),
        age(slice, now),
    ]
}

fn shown_port(port: &Value) -> String {
    match (port.get("port").and_then(Value::as_i64), port.get("name")) {
        (Some(number), _) => number.to_string(),
        (None, Some(_)) => field(port, "name").to_owned(),
        (None, None) => "*".to_owned(),
    }
}

fn default(slice: &mut Object) {
    let ports = slice.as_map_mut().get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten() {
        default_value(port, "name", "");
        default_value(port, "protocol", "TCP");
    }
}

/// `v1` shows this field and does not take it.
fn drop_topology(slice: &mut Object) {
    for endpoint in slice.get_mut("/endpoints").and_then(Value::as_array_mut).into_iter().flatten() {
        remove(endpoint, "deprecatedTopology");
    }
}

fn warnings(slice: &Object, old: Option<&Object>) -> Vec<String> {
    let mut all = Vec::new();
    if old.is_none() && text_at(slice, "/addressType") == "FQDN" {
        all.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
    }
    if !CONTROLLERS.contains(&slice.label("endpointslice.kubernetes.io/managed-by").unwrap_or_default()) {
        let addresses = At::top(slice, "endpoints").items().flat_map(|endpoint| endpoint.field("addresses").items());
        all.extend(addresses.filter_map(|address| formats::ip_warning(address.path(), address.text())));
    }
    all
}

/// That the address type is immutable is a declared rule.
fn validate(slice: &Object, old: Option<&Object>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (kind, endpoints) = (At::top(slice, "addressType"), At::top(slice, "endpoints"));
    errors.need_one_of(&kind, TYPES);
    ports(&At::top(slice, "ports"), &mut errors);
    if endpoints.len() > MAX_ENDPOINTS {
        errors.too_many(&endpoints, MAX_ENDPOINTS);
    } else if old.is_none_or(|old| old.get("/endpoints") != endpoints.value()) {
        endpoints.items().for_each(|endpoint| judge_endpoint(&endpoint, kind.text(), &mut errors));
    }
    errors.into_vec()
}

fn judge_endpoint(endpoint: &At<'_>, kind: &str, errors: &mut Errors) {
    let addresses = endpoint.field("addresses");
    if addresses.is_empty() {
        errors.required(&addresses, "must contain at least 1 address");
    } else if addresses.len() > MAX_ADDRESSES {
        errors.too_many(&addresses, MAX_ADDRESSES);
    }
    for address in addresses.items() {
        match kind {
            "IPv4" | "IPv6" => ip(&address, &addresses, kind, errors),
            "FQDN" => formats::full_domain_name(&address, errors),
            _ => {}
        }
    }
    let (hostname, node) = (endpoint.field("hostname"), endpoint.field("nodeName"));
    if node.is_set() {
        errors.invalid_each(&node, names::dns1123_subdomain(node.text()));
    }
    if hostname.is_set() {
        errors.invalid_each(&hostname, names::dns1123_label(hostname.text()));
    }
    let zones = endpoint.field("hints").field("forZones");
    hints(&zones, names::label_value, errors);
    if zones.len() <= MAX_HINTS {
        hints(&endpoint.field("hints").field("forNodes"), names::dns1123_subdomain, errors);
    }
}

fn ip(address: &At<'_>, list: &At<'_>, family: &str, errors: &mut Errors) {
    let (text, wants_v6) = (address.text(), family == "IPv6");
    let malformed = if wants_v6 { formats::canonical_ip(text) } else { formats::ip(text) };
    if !malformed.is_empty() {
        return errors.invalid_each(address, malformed);
    }
    if formats::is_ipv6(text) != wants_v6 {
        errors.invalid(&address.filed_under(list), format!("must be an {family} address"));
    }
    errors.invalid_each(address, formats::routable_ip(text));
}

fn hints(all: &At<'_>, name_rule: fn(&str) -> Vec<String>, errors: &mut Errors) {
    if all.len() > MAX_HINTS {
        return errors.too_many(all, MAX_HINTS);
    }
    let mut taken = BTreeSet::new();
    for target in all.items().map(|hint| hint.field("name")) {
        if !taken.insert(target.text()) {
            errors.duplicate(&target);
        }
        errors.invalid_each(&target, name_rule(target.text()));
    }
}

fn ports(all: &At<'_>, errors: &mut Errors) {
    if all.len() > MAX_PORTS {
        return errors.too_many(all, MAX_PORTS);
    }
    let mut taken = BTreeSet::new();
    for port in all.items() {
        let (port_name, protocol) = (port.field("name"), port.field("appProtocol"));
        if !port_name.is_empty() {
            errors.invalid_each(&port_name, names::dns1123_label(port_name.text()));
        }
        if !taken.insert(port_name.text()) {
            errors.duplicate_value(&port_name, port_name.text());
        }
        errors.one_of(&port.field("protocol"), PROTOCOLS);
        if protocol.is_set() {
            errors.invalid_each(&protocol, names::qualified_name(protocol.text()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::testing::{check, row, stored, with};
    use super::*;

    fn slice() -> Value {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": "web-1", "namespace": "default"},
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.0.0.1"]}],
            "ports": [{"port": 80}],
        })
    }

    #[test]
    fn ports_have_a_name_and_a_protocol() {
        let stored = stored(&STRATEGY, slice());
        assert_eq!(stored["ports"], json!([{"name": "", "port": 80, "protocol": "TCP"}]));
        assert_eq!(row(&STRATEGY, stored), ["web-1", "IPv4", "80", "10.0.0.1", "10m"]);
        let empty = with(&with(&slice(), "/ports", json!([])), "/endpoints", json!([]));
        assert_eq!(row(&STRATEGY, empty)[2..4], ["<unset>", "<unset>"]);
    }

    #[test]
    fn slices_are_judged() {
        check(
            &STRATEGY,
            &slice(),
            &[
                ("/addressType", json!(null), &["addressType: Required value"]),
                (
                    "/addressType",
                    json!("IP"),
                    &["addressType: Unsupported value: \"IP\": supported values: \"FQDN\", \"IPv4\", \"IPv6\""],
                ),
                (
                    "/endpoints",
                    json!([{"addresses": []}, {"addresses": ["fd00::1"], "hostname": "A"}]),
                    &[
                        "endpoints[0].addresses: Required value: must contain at least 1 address",
                        "endpoints[1].addresses: Invalid value: \"fd00::1\": must be an IPv4 address",
                        "endpoints[1].hostname: Invalid value: \"A\": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')",
                    ],
                ),
                ("/ports", json!([{"port": 1}, {"port": 2}]), &["ports[1].name: Duplicate value: \"\""]),
            ],
        );
    }
}
