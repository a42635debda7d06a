//! Structural schemas: the shape of every field can be read without `allOf`, `anyOf`, `oneOf` and `not`.

use quorate_api::field::FieldError;
use quorate_validation::pattern::PatternCheck;
use serde_json::json;

use super::schema::{
    EMBEDDED, INT_OR_STRING, LIST_KEYS, LIST_TYPE, MAP_TYPE, PRESERVE, UNSUPPORTED, VALIDATIONS, clauses, has,
    is_schema, must_be, nodes,
};
use crate::rules::{At, Errors};

/// What a clause may not say, by the word for its absence.
const NOT_IN_CLAUSES: [(&str, &[&str]); 3] = [
    ("empty", &["type", "title", "description", LIST_KEYS, VALIDATIONS]),
    ("undefined", &["additionalProperties", "default", LIST_TYPE, MAP_TYPE]),
    ("false", &["nullable", PRESERVE, EMBEDDED, INT_OR_STRING]),
];

/// Why the rules of this module cannot even be applied.
pub(super) fn unreadable(root: &At<'_>) -> Option<String> {
    nodes(root.clone()).find_map(|node| {
        if let Some(name) = UNSUPPORTED.into_iter().chain(["$schema"]).find(|name| has(&node, name)) {
            Some(format!("OpenAPIV3Schema '{}' is not supported", if name == "$schema" { "schema" } else { name }))
        } else if node.field(PRESERVE).boolean() == Some(false) {
            Some(format!("internal error: '{PRESERVE}' must be true or undefined"))
        } else {
            let tuple = node.field("items").index(0).is_set();
            tuple.then(|| "OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned())
        }
    })
}

/// The errors are sorted by their text.
pub(super) fn validate(root: &At<'_>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    shape(root, "at the root", &mut errors);
    at_root(root, &mut errors);
    for clause in clauses(root) {
        declared_outside(&clause, root, &mut errors);
    }
    let mut check = PatternCheck::default();
    for pattern in nodes(root.clone()).map(|node| node.field("pattern")).filter(At::is_set) {
        errors.invalid_each(&pattern, check.fault(pattern.text()));
    }
    let mut errors = errors.into_vec();
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

fn at_root(root: &At<'_>, errors: &mut Errors) {
    let (kind, others) = (root.field("type"), root.field("additionalProperties"));
    if others.is_set() {
        errors.forbidden(&others, "must not be used at the root");
    }
    if !matches!(kind.text(), "" | "object") {
        errors.invalid(&kind, "must be object at the root");
    }
    if !root.field(EMBEDDED).truth() {
        resource_fields(root, errors);
    }
    let metadata = root.field("properties").key("metadata");
    let only = |at: &At<'_>, keys: &[&str]| at.entries().all(|(key, _)| keys.contains(&key));
    if !only(&metadata, &["type", "default", "properties"])
        || !only(&metadata.field("properties"), &["name", "generateName"])
    {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.forbidden(&metadata, detail);
    }
}

fn resource_fields(resource: &At<'_>, errors: &mut Errors) {
    for (name, expected) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        let property = resource.field("properties").key(name);
        let kind = property.field("type");
        if property.is_set() && kind.text() != expected {
            errors.invalid_value(&kind, kind.text(), format!("must be {expected}"));
        }
    }
}

fn shape(node: &At<'_>, place: &str, errors: &mut Errors) {
    if !is_schema(node) {
        return;
    }
    let [kind, items, named, others] =
        ["type", "items", "properties", "additionalProperties"].map(|name| node.field(name));
    let [embedded, preserve, either] = [EMBEDDED, PRESERVE, INT_OR_STRING].map(|name| node.field(name));
    if kind.text() == "array" && !is_schema(&items) {
        errors.required(&items, "must be specified");
    }
    for flag in [&preserve, &embedded].into_iter().filter(|flag| flag.truth() && either.truth()) {
        errors.invalid(flag, format!("must be false if {INT_OR_STRING} is true"));
    }
    if embedded.truth() {
        must_be(&kind, "object", &format!("{EMBEDDED} is true"), errors);
        resource_fields(node, errors);
        if others.is_set() {
            errors.forbidden(&others, format!("must not be used if {EMBEDDED} is set"));
        }
        if named.is_empty() && !preserve.truth() {
            errors.required(&named, &format!("must not be empty if {EMBEDDED} is true without {PRESERVE}"));
        }
    } else if kind.is_empty() && !either.truth() && !preserve.truth() {
        errors.required(&kind, &format!("must not be empty {place}"));
    }
    // The usual spelling of "integer or string" may name types, in these two places.
    let exempt: Vec<At<'_>> = [node.field("anyOf"), node.field("allOf").index(0).field("anyOf")]
        .iter()
        .filter(|list| list.value().is_some_and(|list| *list == json!([{"type": "integer"}, {"type": "string"}])))
        .flat_map(At::items)
        .collect();
    for inner in clauses(node) {
        clause(&inner, &exempt, errors);
    }
    shape(&items, "for specified array items", errors);
    for property in named.entries().map(|(_, property)| property).chain([others]) {
        shape(&property, "for specified object fields", errors);
    }
}

fn clause(node: &At<'_>, exempt: &[At<'_>], errors: &mut Errors) {
    if !is_schema(node) || exempt.iter().any(|other| other.path() == node.path()) {
        return;
    }
    for (absent, names) in NOT_IN_CLAUSES {
        for name in names {
            let at = node.field(name);
            if at.is_set() && (*name == "default" || at.boolean() != Some(false)) {
                errors.forbidden(&at, format!("must be {absent} to be structural"));
            }
        }
    }
    let named = node.field("properties");
    if named.key("metadata").is_set() {
        errors.forbidden(&named.key("metadata"), "must not be specified in a nested context");
    }
    for inner in named.entries().map(|(_, property)| property).chain([node.field("items")]).chain(clauses(node)) {
        clause(&inner, exempt, errors);
    }
}

fn declared_outside(clause: &At<'_>, outside: &At<'_>, errors: &mut Errors) {
    if !is_schema(clause) {
        return;
    }
    if !is_schema(outside) {
        return errors.required(outside, &format!("because it is defined in {}", clause.path()));
    }
    for inner in clauses(clause) {
        declared_outside(&inner, outside, errors);
    }
    declared_outside(&clause.field("items"), &outside.field("items"), errors);
    for (name, property) in clause.field("properties").entries() {
        declared_outside(&property, &outside.field("properties").key(name), errors);
    }
}
