//! The paths that a value sets.

use std::collections::BTreeMap;

use serde_json::Value;

use super::shape::element_of;
use super::{FieldSet, PathElement, Shape};

/// Every leaf of the value; entries of maps and elements of lists beside what is below them.
pub(super) fn paths_of(value: &Value, shape: Shape<'_>) -> FieldSet {
    collect(value, shape).1
}

/// Whether the value is a leaf itself, and the paths below it.
fn collect(value: &Value, shape: Shape<'_>) -> (bool, FieldSet) {
    let mut set = FieldSet::default();
    match (shape, value) {
        (Shape::Leaf(_), _) => return (true, set),
        (Shape::List(list), Value::Array(items)) => {
            let mut found: BTreeMap<PathElement, Option<&Value>> = BTreeMap::new();
            for item in items {
                let Ok(element) = element_of(list, item) else { continue };
                // Elements that cannot be told apart are owned as one.
                found.entry(element).and_modify(|item| *item = None).or_insert(Some(item));
            }
            for (element, item) in found {
                let below = item.map(|item| collect(item, list.shape()).1);
                set.add(element, true, below.unwrap_or_default());
            }
        }
        (Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) | Shape::Deduced, Value::Object(map)) => {
            for (name, item) in map {
                let (leaf, below) = match shape.child(name) {
                    Some(child) => collect(item, child),
                    None => (true, FieldSet::default()),
                };
                let empty = item.is_null() || item.as_object().is_some_and(|map| map.is_empty());
                set.add(shape.step(name), leaf || empty || !shape.names(name), below);
            }
        }
        (Shape::Deduced, _) => return (true, set),
        (Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) | Shape::List(_), _) => {}
    }
    (false, set)
}
