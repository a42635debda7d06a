//! The keywords of a schema that say how lists and maps are merged.

use std::collections::BTreeSet;

use super::schema::{LIST_KEYS, LIST_TYPE, MAP_TYPE, is_schema, must_be};
use crate::lists::{marked, texts};
use crate::rules::{At, Errors};

pub(super) fn validate(node: &At<'_>, errors: &mut Errors) {
    let [kind, map, list, keys, items] = ["type", MAP_TYPE, LIST_TYPE, LIST_KEYS, "items"].map(|name| node.field(name));
    if map.is_set() {
        must_be(&kind, "object", &format!("{MAP_TYPE} is specified"), errors);
        errors.one_of(&map, &["atomic", "granular"]);
    }
    if list.is_set() {
        must_be(&kind, "array", &format!("{LIST_TYPE} is specified"), errors);
        errors.one_of(&list, &["atomic", "set", "map"]);
    }
    if list.text() == "set" && kind.text() == "array" {
        set_items(&items, errors);
    }
    if !keys.is_empty() {
        must_be(&list, "map", &format!("{LIST_KEYS} is non-empty"), errors);
    }
    if list.text() == "map" {
        map_items(&items, &keys, errors);
    }
    if matches!(list.text(), "set" | "map") && items.field("nullable").truth() {
        errors.forbidden(&items.field("nullable"), format!("cannot be nullable when {LIST_TYPE} is {}", list.text()));
    }
    if list.text() == "map" {
        keys_are_present(&items, &keys, errors);
    }
}

fn set_items(items: &At<'_>, errors: &mut Errors) {
    let (list, map) = (items.field(LIST_TYPE), items.field(MAP_TYPE));
    let at = match items.field("type").text() {
        "array" if list.is_set() && list.text() != "atomic" => list,
        // Upstream shows the list type here, too.
        "object" if map.text() != "atomic" => list.filed_under(&map),
        _ => return,
    };
    errors.invalid(&at, format!("must be atomic as item of a list with {LIST_TYPE}=set"));
}

fn map_items(items: &At<'_>, keys: &At<'_>, errors: &mut Errors) {
    if keys.is_empty() {
        errors.required(keys, &format!("must not be empty if {LIST_TYPE} is map"));
    }
    let kind = items.field("type");
    if !items.is_set() {
        return errors.required(items, &format!("must have a schema if {LIST_TYPE} is map"));
    }
    if !is_schema(items) {
        return errors.invalid(items, format!("must only have a single schema if {LIST_TYPE} is map"));
    }
    if kind.text() != "object" {
        return errors.invalid_value(
            &kind,
            kind.text(),
            format!("must be object if parent array's {LIST_TYPE} is map"),
        );
    }
    // Each of these errors shows all keys, so each is reported once.
    let (mut unknown, mut twice) =
        (Some("entries must all be names of item properties"), Some("must not contain duplicate entries"));
    for (key, again) in marked(keys, At::text) {
        let property = items.field("properties").key(key.text());
        if matches!(property.field("type").text(), "array" | "object") {
            let detail = format!("must be a scalar type if parent array's {LIST_TYPE} is map");
            errors.invalid(&kind.filed_under(&property.field("type")), detail);
        }
        for why in [unknown.take_if(|_| !property.is_set()), twice.take_if(|_| again)].into_iter().flatten() {
            errors.invalid(keys, why);
        }
    }
}

fn keys_are_present(items: &At<'_>, keys: &At<'_>, errors: &mut Errors) {
    let required: BTreeSet<&str> = texts(&items.field("required")).collect();
    let because = format!("this property is in {LIST_KEYS}, so it");
    for key in texts(keys) {
        let property = items.field("properties").key(key);
        let (default, nullable) = (property.field("default"), property.field("nullable"));
        if property.is_set() && !required.contains(key) && !default.is_set() {
            errors.required(&default, &format!("{because} must have a default or be a required property"));
        }
        if nullable.truth() {
            errors.forbidden(&nullable, format!("{because} cannot be nullable"));
        }
    }
}
