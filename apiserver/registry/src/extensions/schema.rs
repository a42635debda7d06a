//! The part of OpenAPI that a definition's schema may use. Recursion is bounded by the depth that decoding allows.

use std::collections::BTreeSet;

use quorate_api::object::Object;
use quorate_api::quote::quote;
use quorate_validation::field_path::{self, Notation};
use quorate_validation::{definition, format};
use serde_json::Value;

use super::{merging, structural};
use crate::rules::{At, Errors};

pub(super) const EMBEDDED: &str = "x-kubernetes-embedded-resource";
pub(super) const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const LIST_TYPE: &str = "x-kubernetes-list-type";
pub(super) const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const VALIDATIONS: &str = "x-kubernetes-validations";
pub(super) const UNSUPPORTED: [&str; 6] =
    ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];

const TYPES: &[&str] = &["array", "boolean", "integer", "number", "object", "string"];
const REASONS: &[&str] = &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// What the root may have beside a status subresource, as the message names it.
const BESIDE_STATUS: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
    MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example \
    XPreserveUnknownFields XValidations";

/// The schema of each version, set or not.
pub(super) fn roots(definition: &Object) -> impl Iterator<Item = At<'_>> {
    At::top(definition, "spec")
        .field("versions")
        .items()
        .map(|version| version.field("schema").field("openAPIV3Schema"))
}

pub(super) fn is_schema(at: &At<'_>) -> bool {
    at.value().is_some_and(Value::is_object)
}

/// Most nodes have few keywords, and asking for one costs a copy of the node's long path.
pub(super) fn has(node: &At<'_>, keyword: &str) -> bool {
    node.value().is_some_and(|node| !node[keyword].is_null())
}

/// The schemas under these keywords.
fn under<'a>(node: &At<'a>, keywords: &[&str]) -> Vec<At<'a>> {
    let mut all = Vec::new();
    for keyword in keywords.iter().filter(|keyword| has(node, keyword)) {
        let at = node.field(keyword);
        match *keyword {
            "properties" | "definitions" | "dependencies" => all.extend(at.entries().map(|(_, child)| child)),
            _ => all.extend(at.items().chain([at])),
        }
    }
    all.retain(is_schema);
    all
}

/// The schemas that it combines.
pub(super) fn clauses<'a>(node: &At<'a>) -> Vec<At<'a>> {
    under(node, &["not", "allOf", "oneOf", "anyOf"])
}

/// The schemas right below one, but for those of its properties.
fn below<'a>(node: &At<'a>) -> Vec<At<'a>> {
    under(node, &["not", "allOf", "oneOf", "anyOf", "definitions", "items", "dependencies"])
}

/// A schema and all within it.
pub(super) fn nodes(root: At<'_>) -> impl Iterator<Item = At<'_>> {
    let mut waiting = vec![root];
    std::iter::from_fn(move || {
        let node = waiting.pop()?;
        waiting.extend(below(&node).into_iter().chain(under(&node, &["properties", "additionalProperties"])).rev());
        Some(node)
    })
}

pub(super) fn warnings(definition: &Object) -> Vec<String> {
    let (mut all, mut sets) = (Vec::new(), BTreeSet::new());
    for node in roots(definition).flat_map(nodes).filter(|node| has(node, "format") || has(node, LIST_TYPE)) {
        let format = node.field("format").text();
        let known = format.is_empty() || format::is_known(node.field("type").text(), format);
        all.extend((!known).then(|| format!("unrecognized format {}", quote(format))));
        if let ("set", of @ ("array" | "object")) =
            (node.field(LIST_TYPE).text(), node.field("items").field("type").text())
        {
            sets.insert(format!(
                "{LIST_TYPE}: set for items of type \"{of}\" is not supported by server-side apply or CEL validation rules"
            ));
        }
    }
    all.extend(sets);
    all
}

pub(super) fn validate(root: &At<'_>, has_status: bool, errors: &mut Errors) {
    let before = errors.len();
    if has_status {
        beside_status(root, errors);
    }
    if root.field("nullable").truth() {
        errors.forbidden(&root.field("nullable"), "nullable cannot be true at the root");
    }
    let unreadable = structural::unreadable(root);
    let of_structure = unreadable.is_none().then(|| structural::validate(root));
    let mut of_nodes = Errors::default();
    node(root, Place { root: true, in_metadata: false, no_default: None }, &mut of_nodes);
    let of_nodes = of_nodes.into_vec();
    let sound = root.value().filter(|_| of_structure.as_ref().is_some_and(Vec::is_empty));
    let compiled = sound.map(|schema| definition::check(schema, root.path(), &of_nodes));
    errors.extend([of_structure, Some(of_nodes), compiled].into_iter().flatten().flatten());
    if let Some(why) = unreadable.filter(|_| errors.len() == before) {
        errors.invalid_value(root, "", why);
    }
}

/// The status is validated apart from the rest, so nothing at the root may tie the two together.
fn beside_status(root: &At<'_>, errors: &mut Errors) {
    const WHEN: &str = "at the root of the schema if the status subresource is enabled";
    let allowed = |key: &str| {
        matches!(key, PRESERVE | VALIDATIONS) || BESIDE_STATUS.split(' ').any(|name| name.eq_ignore_ascii_case(key))
    };
    if !matches!(root.field("type").text(), "" | "object") {
        errors.invalid(&root.field("type"), format!("only \"object\" is allowed as the type {WHEN}"));
    } else if !root.entries().all(|(key, _)| allowed(key)) {
        errors.invalid_as(
            root,
            "apiextensions.JSONSchemaProps",
            format!("only [{BESIDE_STATUS}] fields are allowed {WHEN}"),
        );
    }
}

#[derive(Clone, Copy)]
struct Place<'a> {
    root: bool,
    /// Within `apiVersion`, `kind` or `metadata` of a resource.
    in_metadata: bool,
    /// Where this is, if defaults are forbidden here.
    no_default: Option<&'a str>,
}

fn node(at: &At<'_>, place: Place<'_>, errors: &mut Errors) {
    if !is_schema(at) {
        return;
    }
    keywords(at, place, errors);
    let inner = Place { root: false, ..place };
    let in_map = place.in_metadata.then_some("inside additionalProperties applying to object metadata");
    node(&at.field("additionalProperties"), Place { no_default: in_map.or(place.no_default), ..inner }, errors);
    for (name, property) in at.field("properties").entries() {
        let typed = matches!(name, "apiVersion" | "kind" | "metadata") && (place.root || at.field(EMBEDDED).truth());
        let top = (typed && place.root).then(|| format!("in top-level {name}"));
        let no_default = top.as_deref().or(place.no_default);
        node(&property, Place { root: false, in_metadata: place.in_metadata || typed, no_default }, errors);
    }
    for child in below(at) {
        node(&child, inner, errors);
    }
    if at.field(PRESERVE).boolean() == Some(false) {
        errors.invalid(&at.field(PRESERVE), "must be true or undefined");
    }
    if [LIST_TYPE, LIST_KEYS, MAP_TYPE].iter().any(|keyword| has(at, keyword)) {
        merging::validate(at, errors);
    }
    at.field(VALIDATIONS).items().for_each(|item| rule(&item, at, errors));
}

fn keywords(at: &At<'_>, place: Place<'_>, errors: &mut Errors) {
    errors.if_set_one_of(&at.field("type"), TYPES);
    if let Some(here) = place.no_default.filter(|_| at.field("default").is_set()) {
        errors.forbidden(&at.field("default"), format!("must not be set {here}"));
    }
    for name in UNSUPPORTED.into_iter().filter(|name| has(at, name)) {
        errors.forbidden(&at.field(name), format!("{name} is not supported"));
    }
    let others = at.field("additionalProperties");
    let both = at.field("properties").is_set() && others.is_set() && !others.truth();
    let unique = at.field("uniqueItems").truth();
    for (wrong, name, why) in [
        (at.field("type").text() == "null", "type", "type cannot be set to null, use nullable as an alternative"),
        (at.field("items").index(0).is_set(), "items", "items must be a schema object and not an array"),
        (place.in_metadata && at.field(EMBEDDED).truth(), EMBEDDED, "must not be used inside of resource meta"),
        (unique, "uniqueItems", "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"),
        (both, "additionalProperties", "additionalProperties and properties are mutual exclusive"),
    ] {
        if wrong {
            errors.forbidden(&at.field(name), why);
        }
    }
}

fn rule(rule: &At<'_>, owner: &At<'_>, errors: &mut Errors) {
    const BLANK: &str = "must be non-empty if specified";
    const LINES: &str = "must not contain line breaks";
    let [test, message, computed, path] =
        ["rule", "message", "messageExpression", "fieldPath"].map(|name| rule.field(name));
    let blank = |at: &At<'_>| at.is_set() && at.text().trim().is_empty();
    let broken = |text: &str| text.contains(['\n', '\r']);
    if blank(&test) {
        errors.required(&test, "rule is not specified");
    } else if blank(&message) {
        errors.invalid(&message, BLANK);
    } else if broken(message.text().trim()) {
        errors.invalid(&message, LINES);
    } else if broken(test.text().trim()) && message.is_empty() {
        errors.required(&message, "message must be specified if rule contains line breaks");
    }
    if blank(&computed) {
        errors.required(&computed, &format!("messageExpression {BLANK}"));
    }
    errors.if_set_one_of(&rule.field("reason"), REASONS);
    let astray =
        field_path::resolve(owner.value().unwrap_or(&Value::Null), path.text(), Notation::DotsAndBrackets).is_err();
    for (wrong, why) in [(blank(&path), BLANK), (broken(path.text()), LINES), (astray, "must be a valid path")] {
        if wrong {
            errors.invalid(&path, why);
        }
    }
}

/// A keyword that another one demands to have a certain value.
pub(super) fn must_be(at: &At<'_>, value: &str, when: &str, errors: &mut Errors) {
    let detail = format!("must be {value} if {when}");
    if !at.is_set() {
        errors.required(at, &detail);
    } else if at.text() != value {
        errors.invalid(at, detail);
    }
}
