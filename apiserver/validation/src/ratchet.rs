//! Which old value a new one succeeds, and whether it has changed. A schema may be tightened over stored objects: they can
//! still be updated, as long as what is wrong in them stays as it is.

use std::collections::BTreeMap;

use quorate_api::structural::{Merge, Structural};
use serde_json::Value;

use crate::place::Place;

/// The items of an old list by their keys. Only those of a list of type `map` have successors.
pub(crate) struct OldItems<'a> {
    keys: &'a [Box<str>],
    items: BTreeMap<String, &'a Value>,
}

impl<'a> OldItems<'a> {
    pub(crate) fn of(list: &'a Structural, old: Option<&'a Value>) -> Self {
        let (Merge::Map(keys), Some(Value::Array(items))) = (&list.merge, old) else {
            return Self { keys: &[], items: BTreeMap::new() };
        };
        Self { keys, items: items.iter().rev().map(|item| (identity(keys, item).to_string(), item)).collect() }
    }

    pub(crate) fn before(&self, item: &Value) -> Option<&'a Value> {
        if self.items.is_empty() {
            return None;
        }
        self.items.get(&identity(self.keys, item).to_string()).copied()
    }
}

/// The item with nothing but its keys.
pub(crate) fn identity(keys: &[Box<str>], item: &Value) -> Value {
    keys.iter().filter_map(|key| Some((&**key, item.get(&**key)?.clone()))).collect()
}

/// The order of keyed items is no change. Fields that the schema does not describe always count as one, as upstream has it.
pub(crate) fn is_unchanged(schema: &Structural, new: &Value, old: Option<&Value>) -> bool {
    match (new, old, &schema.merge, &schema.items) {
        (Value::Object(new), Some(Value::Object(old)), ..) => {
            let kept = |(name, field): (&String, _)| {
                schema.child(name).is_some_and(|schema| is_unchanged(schema, field, old.get(name)))
            };
            new.len() == old.len() && new.iter().all(kept)
        }
        (Value::Array(new), Some(Value::Array(before)), Merge::Map(_), Some(of)) if new.len() == before.len() => {
            let old = OldItems::of(schema, old);
            new.iter().all(|item| is_unchanged(of, item, old.before(item)))
        }
        _ => Some(new) == old,
    }
}

/// The old object was converted to the version of the request, so these two look unchanged whatever they were.
pub(crate) fn is_type_field(place: &Place<'_>) -> bool {
    matches!(place, Place::Field(Place::Top, "apiVersion" | "kind"))
}
