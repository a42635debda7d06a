//! The part of a value that a set of paths names: what one manager applied.

use serde_json::{Map, Value};

use super::shape::element_of;
use super::{FieldSet, PathElement, Shape};

/// The parts of `value` that are in `owned`, with what leads to them; `None` if that is nothing.
pub fn extract(value: &Value, owned: &FieldSet, shape: Shape<'_>) -> Option<Value> {
    match (shape, value) {
        (Shape::List(list), Value::Array(items)) if !items.is_empty() => {
            let kept: Vec<Value> = items
                .iter()
                .filter_map(|item| {
                    let element = element_of(list, item).ok()?;
                    part(item, owned, &element, list.shape())
                })
                .collect();
            (!kept.is_empty()).then_some(Value::Array(kept))
        }
        (Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) | Shape::Deduced, Value::Object(map))
            if !map.is_empty() =>
        {
            let kept: Map<String, Value> = map
                .iter()
                .filter_map(|(name, item)| {
                    let child = shape.child(name)?;
                    Some((name.clone(), part(item, owned, &PathElement::field(name), child)?))
                })
                .collect();
            (!kept.is_empty()).then_some(Value::Object(kept))
        }
        (_, other) => Some(other.clone()),
    }
}

/// A part that has owned parts of its own is no more than these.
fn part(item: &Value, owned: &FieldSet, element: &PathElement, shape: Shape<'_>) -> Option<Value> {
    match owned.below(element) {
        Some(below) => extract(item, below, shape),
        None if owned.has_member(element) => Some(item.clone()),
        None => None,
    }
}
