//! Ingress: how traffic comes in from outside, by host and path.

use jiff::Timestamp;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::core::service::ingress_addresses;
use super::super::display::{AGE, NAME, NONE, age, field, items_at, name, or, text, text_at};
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Generation, Strategy};
use super::super::{load_balancer, references};

const PATH_TYPES: &[&str] = &["Exact", "ImplementationSpecific", "Prefix"];
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const SHOWN_HOSTS: usize = 3;

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    validate_create,
    validate_update: |new, old| validate(new, Some(old)).into_vec(),
    validate_status: |new, old| load_balancer::validate(new, old, |_, _| {}),
    warnings: |ingress, old| match (old, ingress.annotation(CLASS_ANNOTATION), ingress.get("/spec/ingressClassName")) {
        (None, Some(_), None) => {
            vec![format!("annotation \"{CLASS_ANNOTATION}\" is deprecated, please use 'spec.ingressClassName' instead")]
        }
        _ => Vec::new(),
    },
    status_warnings: load_balancer::warnings,
    columns: COLUMNS,
    cells,
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Class", "Who serves it."),
    text("Hosts", "The hosts it is for."),
    text("Address", "Where it answers."),
    text("Ports", "The ports it answers at."),
    AGE,
];

fn cells(ingress: &Object, now: Timestamp) -> Vec<Value> {
    let addresses: Vec<&str> = ingress_addresses(ingress.get("/status/loadBalancer/ingress")).into_iter().collect();
    let secure = !items_at(ingress, "/spec/tls").is_empty();
    vec![
        name(ingress),
        Value::from(or(text_at(ingress, "/spec/ingressClassName"), NONE)),
        Value::from(hosts(items_at(ingress, "/spec/rules"))),
        Value::from(addresses.join(",")),
        Value::from(if secure { "80, 443" } else { "80" }),
        age(ingress, now),
    ]
}

fn hosts(rules: &[Value]) -> String {
    let mut rest = rules.iter();
    let named = rest.by_ref().map(|rule| field(rule, "host")).filter(|host| !host.is_empty());
    let shown = named.take(SHOWN_HOSTS).collect::<Vec<_>>().join(",");
    match rest.next() {
        Some(_) => format!("{shown} + {} more...", rules.len() - SHOWN_HOSTS),
        None => or(&shown, "*").to_owned(),
    }
}

fn validate_create(ingress: &Object) -> Vec<FieldError> {
    let mut errors = validate(ingress, None);
    let class = At::top(ingress, "spec").field("ingressClassName");
    if let Some(noted) = ingress.annotation(CLASS_ANNOTATION).filter(|noted| class.is_set() && class.text() != *noted) {
        let at = class.filed_at_top("annotations").field(CLASS_ANNOTATION);
        errors.invalid_value(&at, noted, "must match `ingressClassName` when both are specified");
    }
    errors.into_vec()
}

/// Bad secret names, and bad rules for wildcard hosts, are tolerated where the stored object has some.
fn validate(ingress: &Object, old: Option<&Object>) -> Errors {
    let mut errors = Errors::default();
    let (spec, before) = (At::top(ingress, "spec"), old.map_or_else(At::nowhere, |old| At::top(old, "spec")));
    let default = spec.field("defaultBackend");
    if default.is_set() {
        backend(&default, &mut errors);
    } else if spec.field("rules").is_empty() {
        errors.invalid(&spec.field("rules").filed_under(&spec), "either `defaultBackend` or `rules` must be specified");
    }
    let is_wildcard = |rule: &At<'_>| rule.field("host").text().contains('*');
    let mut tolerated = Errors::default();
    before.field("rules").items().filter(is_wildcard).for_each(|rule| http(&rule.field("http"), &mut tolerated));
    for rule in spec.field("rules").items() {
        if !rule.field("host").is_empty() {
            load_balancer::not_an_ip(&rule.field("host"), &mut errors);
            host(&rule.field("host"), &mut errors);
        }
        if tolerated.is_empty() || !is_wildcard(&rule) {
            http(&rule.field("http"), &mut errors);
        }
    }
    let strict_secrets = before.field("tls").items().all(|tls| name_faults(&tls.field("secretName")).is_empty());
    for tls in spec.field("tls").items() {
        tls.field("hosts").items().for_each(|one| host(&one, &mut errors));
        if strict_secrets {
            errors.invalid_each(&tls.field("secretName"), name_faults(&tls.field("secretName")));
        }
    }
    let class = spec.field("ingressClassName");
    errors.invalid_each(&class, name_faults(&class));
    errors
}

fn name_faults(optional: &At<'_>) -> Vec<String> {
    if optional.is_set() { names::dns1123_subdomain(optional.text()) } else { Vec::new() }
}

fn host(at: &At<'_>, errors: &mut Errors) {
    let rule = if at.text().contains('*') { names::wildcard_dns1123_subdomain } else { names::dns1123_subdomain };
    errors.invalid_each(at, rule(at.text()));
}

fn http(at: &At<'_>, errors: &mut Errors) {
    if at.is_set() {
        errors.need(&at.field("paths"));
    }
    for route in at.field("paths").items() {
        let (kind, path) = (route.field("pathType"), route.field("path"));
        if !kind.is_set() {
            errors.required(&kind, "pathType must be specified");
            continue;
        }
        errors.one_of(&kind, PATH_TYPES);
        errors.invalid_each(&path, path_faults(kind.text(), path.text()));
        backend(&route.field("backend"), errors);
    }
}

fn path_faults(kind: &str, path: &str) -> Vec<String> {
    let relative = (!path.starts_with('/')).then(|| "must be an absolute path".to_owned()).into_iter();
    let inner = ["//", "/./", "/../", "%2f", "%2F"].into_iter().filter(|part| path.contains(part));
    let last = ["/..", "/."].into_iter().filter(|part| path.ends_with(part));
    match kind {
        "Exact" | "Prefix" => relative
            .chain(inner.map(|part| format!("must not contain '{part}'")))
            .chain(last.map(|part| format!("cannot end with '{part}'")))
            .collect(),
        "ImplementationSpecific" if !path.is_empty() => relative.collect(),
        _ => Vec::new(),
    }
}

fn backend(at: &At<'_>, errors: &mut Errors) {
    let (service, resource) = (at.field("service"), at.field("resource"));
    match (service.is_set(), resource.is_set()) {
        (true, true) => errors.invalid_value(at, "", "cannot set both resource and service backends"),
        (false, false) => errors.invalid_value(at, "", "resource or service backend is required"),
        (false, true) => references::typed(&resource, ["apiGroup", "kind"], errors),
        (true, false) => {
            let own = service.field("name");
            if errors.need(&own) {
                errors.invalid_each(&own, names::name_is_dns_label(own.text(), false));
            }
            let (number, named) = (service.field("port").field("number"), service.field("port").field("name"));
            match (number.is_empty(), named.is_empty()) {
                (true, true) => errors.required(at, "port name or number is required"),
                (false, false) => errors.invalid_value(at, "", "cannot set both port name & port number"),
                (true, false) => errors.invalid_each(&named, names::port_name(named.text())),
                (false, true) => errors.invalid_each(&number, names::port_number(number.number())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::check;
    use serde_json::json;

    use super::super::super::testing::{row, stored, with};
    use super::*;

    fn ingress() -> Value {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web"},
            "spec": {"rules": [{"host": "a.example", "http": {"paths": [
                {"path": "/", "pathType": "Prefix", "backend": backend},
            ]}}]},
        })
    }

    #[test]
    fn ingresses_are_judged() {
        const PATH: &str = "/spec/rules/0/http/paths/0";
        let at = |rest: &str| format!("{PATH}/{rest}");
        check(
            &STRATEGY,
            &ingress(),
            &[
                (
                    "/spec",
                    json!({}),
                    &["spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"],
                ),
                (
                    "/spec/rules/0/host",
                    json!("10.0.0.1"),
                    &["spec.rules[0].host: Invalid value: \"10.0.0.1\": must be a DNS name, not an IP address"],
                ),
                (
                    &at("path"),
                    json!("x"),
                    &["spec.rules[0].http.paths[0].path: Invalid value: \"x\": must be an absolute path"],
                ),
                (
                    &at("backend"),
                    json!({}),
                    &[
                        "spec.rules[0].http.paths[0].backend: Invalid value: \"\": resource or service backend is required",
                    ],
                ),
                (
                    &at("backend/service/port"),
                    json!({}),
                    &["spec.rules[0].http.paths[0].backend: Required value: port name or number is required"],
                ),
            ],
        );
    }

    #[test]
    fn a_row() {
        let ingress = with(&stored(&STRATEGY, ingress()), "/status/loadBalancer/ingress", json!([{"ip": "1.2.3.4"}]));
        assert_eq!(row(&STRATEGY, ingress), ["web", "<none>", "a.example", "1.2.3.4", "80", "10m"]);
    }
}
