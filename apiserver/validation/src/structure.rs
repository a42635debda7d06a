//! What Kubernetes' extensions of OpenAPI demand: embedded resources say what they are, and items of sets and keyed
//! lists are there once.

use std::collections::BTreeMap;

use quorate_api::field::{BoundedErrors, FieldError, FieldPath};
use quorate_api::object::Object;
use quorate_api::resource::Scope;
use quorate_api::structural::{Merge, Structural};
use quorate_api::validate;
use serde_json::{Value, json};

use crate::place::Place;
use crate::ratchet::identity;

type Visitor<'a> = dyn FnMut(&Structural, &Value, &Place<'_>) + 'a;

fn visit(schema: &Structural, value: &Value, place: &Place<'_>, visitor: &mut Visitor<'_>) {
    visitor(schema, value, place);
    for (name, field) in value.as_object().into_iter().flatten() {
        if let Some(of) = schema.property(name) {
            visit(of, field, &Place::Field(place, name), visitor);
        } else if let Some(of) = schema.values() {
            visit(of, field, &Place::Key(place, name), visitor);
        }
    }
    if let (Some(of), Value::Array(items)) = (&schema.items, value) {
        for (index, item) in items.iter().enumerate() {
            visit(of, item, &Place::Index(place, index), visitor);
        }
    }
}

pub(crate) fn repeated_items(schema: &Structural, value: &Value) -> Vec<FieldError> {
    let mut errors = BoundedErrors::default();
    visit(schema, value, &Place::Top, &mut |schema, value, place| {
        let (keys, items) = match (&schema.merge, value) {
            (Merge::Set, Value::Array(items)) => (None, items),
            (Merge::Map(keys), Value::Array(items)) => (Some(keys), items),
            _ => return,
        };
        let path = |index| Place::Index(place, index).path(&FieldPath::root());
        if let Some(odd) = keys.and(items.iter().position(|item| !item.is_object() && !item.is_null())) {
            let why = "must be an object for an array of list-type map";
            return errors.push_with(|| FieldError::invalid(&path(odd), items[odd].clone(), why));
        }
        let mut counts = BTreeMap::new();
        for (index, item) in items.iter().enumerate() {
            let keyed = keys.map(|keys| identity(keys, item));
            let shown = keyed.as_ref().unwrap_or(item);
            if *counts.entry(shown.to_string()).and_modify(|count| *count += 1).or_insert(1_usize) == 2 {
                errors.push_with(|| FieldError::duplicate(&path(index), shown.clone()));
            }
        }
    });
    errors.into_vec()
}

pub(crate) fn embedded_resources(schema: &Structural, value: &Value, top: &FieldPath) -> Vec<FieldError> {
    let mut errors = BoundedErrors::default();
    visit(schema, value, &Place::Top, &mut |schema, value, place| {
        if schema.embedded && value.is_object() {
            for error in resource(value) {
                errors.push_with(|| FieldError { path: Place::Field(place, error.path.as_str()).path(top), ..error });
            }
        }
    });
    errors.into_vec()
}

/// With paths that begin at the resource.
pub(crate) fn resource(value: &Value) -> Vec<FieldError> {
    let mut errors: Vec<_> =
        ["apiVersion", "kind"].iter().filter_map(|name| type_field(name, value.get(name))).collect();
    let Some(metadata) = value.get("metadata") else { return errors };
    match Object::from_value(json!({"metadata": metadata})) {
        Ok(mut object) => {
            // A template needs none.
            if object.name().is_empty() {
                object.set_name("any");
            }
            let scope = if object.namespace().is_some() { Scope::Namespaced } else { Scope::Cluster };
            errors.extend(validate::metadata_create(&object, scope, validate::name_is_path_segment));
        }
        Err(why) => errors.push(FieldError::invalid(&FieldPath::new("metadata"), metadata.clone(), why.to_string())),
    }
    errors
}

fn type_field(name: &str, value: Option<&Value>) -> Option<FieldError> {
    let path = FieldPath::new(name);
    let Some(value) = value else { return Some(FieldError::required(&path, "")) };
    let why = match value.as_str() {
        None => "must be a string".to_owned(),
        Some("") => "must not be empty".to_owned(),
        Some(kind) if name == "kind" => {
            let faults = Some(validate::dns1035_label(&kind.to_lowercase())).filter(|faults| !faults.is_empty())?;
            format!("may have mixed case, but should otherwise match: {}", faults.join(","))
        }
        Some(version) if version.matches('/').count() > 1 => format!("unexpected GroupVersion string: {version}"),
        Some(_) => return None,
    };
    Some(FieldError::invalid(&path, value.clone(), why))
}
