//! What differs between two values.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::element::same;
use super::shape::{Items, element_of};
use super::{FieldSet, Filter, Path, PathElement, Shape};

/// Where an object keeps its managers.
static MANAGERS: LazyLock<Path> =
    LazyLock::new(|| vec![PathElement::field("metadata"), PathElement::field("managedFields")]);

/// The paths by which one value differs from another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) removed: FieldSet,
    pub(super) modified: FieldSet,
    pub(super) added: FieldSet,
}

/// How the value itself fares, beside what is below it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    Removed,
    Modified,
    Added,
}

impl Difference {
    /// Two objects. The managers in their metadata do not count.
    pub(super) fn between(old: &Map<String, Value>, new: &Map<String, Value>, shape: Shape<'_>) -> Self {
        let mut found = maps(Some(old), Some(new), shape).unwrap_or_default();
        for set in [&mut found.removed, &mut found.modified, &mut found.added] {
            if set.has(&MANAGERS) {
                *set = set.difference(&FieldSet::of_path(&MANAGERS));
            }
        }
        found
    }

    /// Only what the door lets through.
    pub(super) fn through(self, door: Filter<'_>) -> Self {
        Self { removed: door.of(self.removed), modified: door.of(self.modified), added: door.of(self.added) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.modified.is_empty() && self.added.is_empty()
    }

    /// What the new value has that the old one had not, or had otherwise.
    pub(super) fn written(&self) -> FieldSet {
        self.modified.union(&self.added)
    }

    /// Adds what was met in a second walk: each walk goes in order, so that parts are added at the end.
    fn absorb(&mut self, other: Self) {
        self.removed.absorb(other.removed);
        self.modified.absorb(other.modified);
        self.added.absorb(other.added);
    }

    fn put(&mut self, element: PathElement, fate: Fate, below: Self) {
        self.removed.add(element.clone(), fate == Fate::Removed, below.removed);
        self.modified.add(element.clone(), fate == Fate::Modified, below.modified);
        self.added.add(element, fate == Fate::Added, below.added);
    }
}

fn walk(old: Option<&Value>, new: Option<&Value>, shape: Shape<'_>) -> (Fate, Difference) {
    let parts = match shape {
        Shape::Leaf(_) => return (leaf(old, new), Difference::default()),
        Shape::List(list) => lists(old, new, list),
        Shape::Message(_) | Shape::Map(_) | Shape::Custom(_) => maps(entries(old), entries(new), shape),
        Shape::Deduced => {
            // Null takes the form of whatever it is compared with.
            let is_map = |value: Option<&Value>| value.is_none_or(|value| value.is_object() || value.is_null());
            if !is_map(old) || !is_map(new) {
                // What was an object, or has become one, loses or gains all its parts.
                return (leaf(old, new), maps(entries(old), entries(new), shape).unwrap_or_default());
            }
            maps(entries(old), entries(new), shape)
        }
    };
    match (parts, old, new) {
        // Nothing in either: then what is there counts, be it empty or null.
        (None, ..) => (leaf(old, new), Difference::default()),
        (Some(parts), None, _) => (Fate::Added, parts),
        (Some(parts), _, None) => (Fate::Removed, parts),
        (Some(parts), Some(_), Some(_)) => (Fate::Kept, parts),
    }
}

fn leaf(old: Option<&Value>, new: Option<&Value>) -> Fate {
    match (old, new) {
        (None, _) => Fate::Added,
        (_, None) => Fate::Removed,
        (Some(old), Some(new)) if same(old, new) => Fate::Kept,
        (Some(_), Some(_)) => Fate::Modified,
    }
}

fn entries(value: Option<&Value>) -> Option<&Map<String, Value>> {
    value.and_then(Value::as_object).filter(|map| !map.is_empty())
}

/// `None` when both are empty.
fn maps(old: Option<&Map<String, Value>>, new: Option<&Map<String, Value>>, shape: Shape<'_>) -> Option<Difference> {
    if old.is_none() && new.is_none() {
        return None;
    }
    let mut found = Difference::default();
    let visit = |found: &mut Difference, name: &str, old: Option<&Value>, new: Option<&Value>| {
        // Most of an object is as it was.
        if old.is_some() && old == new {
            return;
        }
        let child = shape.child(name).unwrap_or(Shape::Deduced);
        let (fate, below) = walk(old, new, child);
        found.put(shape.step(name), fate, below);
    };
    for (name, value) in old.into_iter().flatten() {
        visit(&mut found, name, Some(value), new.and_then(|new| new.get(name)));
    }
    let mut come = Difference::default();
    for (name, value) in new.into_iter().flatten() {
        if old.is_none_or(|old| !old.contains_key(name)) {
            visit(&mut come, name, None, Some(value));
        }
    }
    found.absorb(come);
    Some(found)
}

type Groups<'a> = BTreeMap<PathElement, Vec<&'a Value>>;

/// The elements of a list that cannot be told apart stand together.
fn grouped<'a>(value: Option<&'a Value>, list: Items<'_>) -> Groups<'a> {
    let mut groups = Groups::new();
    for item in value.and_then(Value::as_array).into_iter().flatten() {
        if let Ok(element) = element_of(list, item) {
            groups.entry(element).or_default().push(item);
        }
    }
    groups
}

/// `None` when both are empty.
fn lists(old: Option<&Value>, new: Option<&Value>, list: Items<'_>) -> Option<Difference> {
    let is_empty = |value: Option<&Value>| value.and_then(Value::as_array).is_none_or(Vec::is_empty);
    if is_empty(old) && is_empty(new) {
        return None;
    }
    let mut found = Difference::default();
    let (old, new) = (grouped(old, list), grouped(new, list));
    for (element, items) in &old {
        let counterpart = new.get(element).map_or(&[][..], Vec::as_slice);
        elements(&mut found, element, items, counterpart, list);
    }
    let mut come = Difference::default();
    for (element, items) in new.iter().filter(|(element, _)| !old.contains_key(*element)) {
        elements(&mut come, element, &[], items, list);
    }
    found.absorb(come);
    Some(found)
}

fn elements(found: &mut Difference, element: &PathElement, old: &[&Value], new: &[&Value], list: Items<'_>) {
    let shape = list.shape();
    let mut put = |fate, below| found.put(element.clone(), fate, below);
    match (old, new) {
        ([] | [_], [] | [_]) => {
            let (fate, below) = walk(old.first().copied(), new.first().copied(), shape);
            put(fate, below);
        }
        ([_, _, ..], [_, _, ..]) => {
            let equal = old.len() == new.len() && old.iter().zip(new).all(|(old, new)| same(old, new));
            put(if equal { Fate::Kept } else { Fate::Modified }, Difference::default());
        }
        ([_, _, ..], _) => {
            if let Some(new) = new.first() {
                let (fate, below) = walk(None, Some(new), shape);
                put(fate, below);
            }
            put(Fate::Removed, Difference::default());
        }
        (_, _) => {
            if let Some(old) = old.first() {
                let (fate, below) = walk(Some(old), None, shape);
                put(fate, below);
            }
            put(Fate::Added, Difference::default());
        }
    }
}
