//! A value without some of its parts.

use serde_json::{Map, Value};

use super::shape::{Leaf, element_of};
use super::{FieldSet, PathElement, Shape};

/// `value` without the paths of `removed`. Parts of a leaf cannot go; what loses all its parts becomes null.
pub(super) fn remove(value: &Value, removed: &FieldSet, shape: Shape<'_>) -> Value {
    match (shape, value) {
        (Shape::List(list), Value::Array(items)) => {
            let mut kept = Vec::with_capacity(items.len());
            for item in items {
                let Ok(element) = element_of(list, item) else { continue };
                if removed.has_member(&element) {
                    continue;
                }
                kept.push(match removed.below(&element) {
                    Some(below) => remove(item, below, list.shape()),
                    None => item.clone(),
                });
            }
            if kept.is_empty() { Value::Null } else { Value::Array(kept) }
        }
        (Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) | Shape::Deduced, Value::Object(map)) => {
            let mut kept = Map::new();
            for (name, item) in map {
                let element = PathElement::field(name);
                if removed.has_member(&element) {
                    continue;
                }
                let item = match (removed.below(&element), shape.child(name)) {
                    (Some(below), Some(child)) => remove(item, below, child),
                    _ => item.clone(),
                };
                kept.insert(name.clone(), item);
            }
            if kept.is_empty() { Value::Null } else { Value::Object(kept) }
        }
        // A scalar stays; an atomic list or map that something was to be taken from does not.
        (_, Value::Array(_) | Value::Object(_)) => Value::Null,
        (_, other) => other.clone(),
    }
}

/// The set with each field that has something below it, where the schema names that field. So a field goes with the
/// last of its parts.
pub(super) fn with_named_fields(set: &FieldSet, shape: Option<Shape<'_>>) -> FieldSet {
    set.map_nodes(&|element, member, below| {
        let (named, child) = match (element, shape) {
            (PathElement::Field(name), Some(shape)) => (shape.names(name), shape.child(name)),
            (PathElement::Key(_), Some(Shape::List(list))) => (false, Some(list.shape())),
            _ => (false, None),
        };
        let named = named && !below.is_empty();
        (member || named, with_named_fields(below, child))
    })
}

/// The set with whatever lies within a part that is owned as a whole replaced by that part: what a writer, or a version
/// with another schema, had told apart.
pub(super) fn reconciled(set: &FieldSet, shape: Shape<'_>) -> FieldSet {
    set.map_nodes(&|element, member, below| {
        let child = match (element, shape) {
            (PathElement::Field(name), _) => shape.child(name),
            (PathElement::Key(_) | PathElement::Value(_), Shape::List(list)) => Some(list.shape()),
            _ => None,
        };
        match child {
            Some(Shape::Leaf(Leaf::Many(_) | Leaf::Struct(_) | Leaf::Custom(_))) if !below.is_empty() => {
                (true, FieldSet::default())
            }
            Some(child) => (member, reconciled(below, child)),
            None => (member, below.clone()),
        }
    })
}
