//! An applied configuration laid over a live object.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::shape::{Items, element_of};
use super::{PathElement, Shape};

/// `live` with what `config` says laid over it: leaves are replaced, all else merges part by part. What both lists have
/// stands in the order of `config`.
pub(super) fn merge(live: &Value, config: &Value, shape: Shape<'_>) -> Value {
    match shape {
        Shape::Leaf(_) => config.clone(),
        Shape::List(list) => match (live, config) {
            (Value::Array(live), Value::Array(config)) if !live.is_empty() => {
                Value::Array(merge_lists(live, config, list))
            }
            (Value::Array(live), Value::Null) if !live.is_empty() => Value::Array(live.clone()),
            _ => config.clone(),
        },
        Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) => match (live, config) {
            (Value::Object(live), Value::Object(config)) => Value::Object(merge_maps(live, config, shape)),
            (Value::Object(live), Value::Null) if !live.is_empty() => Value::Object(live.clone()),
            _ => config.clone(),
        },
        Shape::Deduced => match (live, config) {
            (Value::Object(live), Value::Object(config)) => Value::Object(merge_maps(live, config, shape)),
            _ => config.clone(),
        },
    }
}

pub(super) fn merge_maps(
    live: &Map<String, Value>,
    config: &Map<String, Value>,
    shape: Shape<'_>,
) -> Map<String, Value> {
    let untouched = live.iter().filter(|(name, _)| !config.contains_key(*name));
    let mut merged: Map<String, Value> = untouched.map(|(name, value)| (name.clone(), value.clone())).collect();
    for (name, value) in config {
        let value = match live.get(name) {
            Some(live) => merge(live, value, shape.child(name).unwrap_or(Shape::Deduced)),
            None => value.clone(),
        };
        merged.insert(name.clone(), value);
    }
    merged
}

/// The elements of a list, in order and by what tells them apart.
struct Indexed<'a> {
    items: Vec<(PathElement, &'a Value)>,
    /// `None` for those that cannot be told apart: they have no counterpart in a configuration.
    by_element: BTreeMap<PathElement, Option<&'a Value>>,
}

impl<'a> Indexed<'a> {
    fn new(items: &'a [Value], list: Items<'_>) -> Self {
        let items: Vec<_> = items.iter().filter_map(|item| Some((element_of(list, item).ok()?, item))).collect();
        let mut by_element = BTreeMap::new();
        for (element, item) in &items {
            by_element.entry(element.clone()).and_modify(|item| *item = None).or_insert(Some(*item));
        }
        Self { items, by_element }
    }

    fn has(&self, element: &PathElement) -> bool {
        self.by_element.contains_key(element)
    }

    /// The one element; nothing if there are more like it.
    fn only(&self, element: &PathElement) -> Option<&'a Value> {
        self.by_element.get(element).copied().flatten()
    }
}

/// Elements that only the live list has keep their place between those that both have; these stand as in `config`.
fn merge_lists(live: &[Value], config: &[Value], list: Items<'_>) -> Vec<Value> {
    let (live, config) = (Indexed::new(live, list), Indexed::new(config, list));
    let shared: Vec<&PathElement> =
        config.items.iter().map(|(element, _)| element).filter(|element| live.has(element)).collect();
    let mut shared = shared.into_iter();
    let mut next_shared = shared.next();
    let mut taken: BTreeSet<&PathElement> = BTreeSet::new();
    let mut out = Vec::with_capacity(live.items.len().max(config.items.len()));
    let (mut from_live, mut from_config) = (0, 0);
    while from_live < live.items.len() || from_config < config.items.len() {
        let left = live.items.get(from_live);
        let right = config.items.get(from_config);
        if let (Some((element, _)), Some((other, value))) = (left, right) {
            if element == other {
                out.push(merged_element(live.only(other), value, list));
                taken.insert(other);
                from_live += 1;
                from_config += 1;
                next_shared = shared.next();
                continue;
            }
            // In both lists, but not the one whose turn it is.
            if config.has(element) && next_shared.is_some_and(|next| next != element) {
                from_live += 1;
                continue;
            }
        }
        if let Some((element, item)) = left {
            if !config.has(element) {
                out.push((*item).clone());
                from_live += 1;
                continue;
            }
            if taken.contains(element) {
                from_live += 1;
            }
        }
        if let Some((element, value)) = right {
            out.push(merged_element(live.only(element), value, list));
            taken.insert(element);
            from_config += 1;
            if next_shared == Some(element) {
                next_shared = shared.next();
            }
        }
    }
    out
}

fn merged_element(live: Option<&Value>, config: &Value, list: Items<'_>) -> Value {
    live.map_or_else(|| config.clone(), |live| merge(live, config, list.shape()))
}
