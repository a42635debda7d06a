//! What a FlowSchema must keep to.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate::{dns1123_label, dns1123_subdomain};
use serde_json::json;

use crate::flow_control::defaults::{self, EXEMPT};
use crate::rules::{At, Errors};

const METHODS: &[&str] = &["ByNamespace", "ByUser"];
const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
/// Each kind of subject, and the field that names it.
const SUBJECTS: [(&str, &str); 3] = [("ServiceAccount", "serviceAccount"), ("User", "user"), ("Group", "group")];

pub(super) fn validate(schema: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(schema, "spec");
    let precedence = spec.field("matchingPrecedence");
    match precedence.number() {
        ..=0 => errors.invalid(&precedence, "must be a positive value"),
        1 if schema.name() != EXEMPT => {
            errors.invalid(&precedence, "only the schema named 'exempt' may have matchingPrecedence 1");
        }
        1..=10_000 => {}
        _ => errors.invalid(&precedence, "must not be greater than 10000"),
    }
    let method = spec.field("distinguisherMethod").field("type");
    if spec.field("distinguisherMethod").is_set() && !METHODS.contains(&method.text()) {
        errors.push(FieldError::not_supported(method.path(), json!({"Type": method.text()}), METHODS));
    }
    let level = spec.field("priorityLevelConfiguration").field("name");
    name(&level, "must reference a priority level", dns1123_subdomain, &mut errors);
    for item in spec.field("rules").items() {
        rule(&item, &mut errors);
    }
    if super::fixed_spec(schema, defaults::schemas()).is_some_and(|fixed| spec.value() != Some(fixed)) {
        errors.invalid_as(
            &spec,
            "flowcontrol.FlowSchemaSpec",
            format!("spec of '{}' must equal the fixed value", schema.name()),
        );
    }
    errors.into_vec()
}

fn name(name: &At<'_>, missing: &str, format: fn(&str) -> Vec<String>, errors: &mut Errors) {
    if name.is_empty() {
        errors.required(name, missing);
    } else {
        errors.invalid_each(name, format(name.text()));
    }
}

fn rule(rule: &At<'_>, errors: &mut Errors) {
    let [subjects, resources, paths] = ["subjects", "resourceRules", "nonResourceRules"].map(|name| rule.field(name));
    if subjects.is_empty() {
        errors.required(&subjects, "subjects must contain at least one value");
    }
    subjects.items().for_each(|item| subject(&item, errors));
    if resources.is_empty() && paths.is_empty() {
        errors.required(rule, "at least one of resourceRules and nonResourceRules has to be non-empty");
    }
    resources.items().for_each(|item| resource_rule(&item, errors));
    for item in paths.items() {
        verbs(&item, errors);
        let missing = "nonResourceURLs must contain at least one value";
        for path in named(&item.field("nonResourceURLs"), "non-resource URLs", missing, errors) {
            errors.invalid_each(&path, path_fault(path.text()).map(str::to_owned));
        }
    }
}

fn subject(subject: &At<'_>, errors: &mut Errors) {
    let Some((kind, field)) = SUBJECTS.into_iter().find(|(kind, _)| *kind == subject.field("kind").text()) else {
        return errors.not_supported(&subject.field("kind"), &["Group", "ServiceAccount", "User"]);
    };
    let own = subject.field(field);
    if !own.is_set() {
        errors.required(&own, &format!("{field} is required when subject kind is '{kind}'"));
    } else if kind == "ServiceAccount" {
        name(&own.field("name"), "", |name| if name == "*" { Vec::new() } else { dns1123_subdomain(name) }, errors);
        name(&own.field("namespace"), "must specify namespace for service account", dns1123_label, errors);
    } else {
        errors.need(&own.field("name"));
    }
    for (other, field) in SUBJECTS.into_iter().filter(|(other, field)| *other != kind && subject.field(field).is_set())
    {
        errors.forbidden(&subject.field(field), format!("{field} is forbidden when subject kind is not '{other}'"));
    }
}

fn resource_rule(rule: &At<'_>, errors: &mut Errors) {
    verbs(rule, errors);
    named(&rule.field("apiGroups"), "api groups", "resource rules must supply at least one api group", errors);
    named(&rule.field("resources"), "resources", "resource rules must supply at least one resource", errors);
    let namespaces = rule.field("namespaces");
    if namespaces.is_empty() && rule.field("clusterScope").truth() {
        return;
    }
    let missing = "resource rules that are not cluster scoped must supply at least one namespace";
    for namespace in named(&namespaces, "namespaces", missing, errors) {
        for fault in dns1123_label(namespace.text()) {
            errors.invalid(&namespace, format!("each member of this list must be '*' or a DNS-1123 label; {fault}"));
        }
    }
}

fn verbs(rule: &At<'_>, errors: &mut Errors) {
    let verbs = rule.field("verbs");
    let named = named(&verbs, "verbs", "verbs must contain at least one value", errors);
    if named.iter().any(|verb| !VERBS.contains(&verb.text())) {
        errors.not_supported(&verbs, VERBS);
    }
}

/// A list is either `*` alone or names something. Gives the names.
fn named<'a>(list: &At<'a>, what: &str, missing: &str, errors: &mut Errors) -> Vec<At<'a>> {
    match (list.len(), list.items().any(|item| item.text() == "*")) {
        (0, _) => errors.required(list, missing),
        (_, false) => return list.items().collect(),
        (1, true) => {}
        (_, true) => errors.invalid(list, format!("if '*' is present, must not specify other {what}")),
    }
    Vec::new()
}

fn path_fault(path: &str) -> Option<&'static str> {
    let faults = [
        (path.is_empty(), "must not be empty"),
        (!path.starts_with('/'), "must start with slash"),
        (path.contains(' '), "must not contain white-space"),
        (path.contains("//"), "must not contain double slash"),
        (path.strip_suffix("/*").unwrap_or(path).contains('*'), "wildcard can only do suffix matching"),
    ];
    faults.into_iter().find_map(|(found, fault)| found.then_some(fault))
}
