//! Lists that merge: of scalars as sets, of objects by their merge key.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::order::{self, Identity};
use super::{Directive, Of, PATCH, directive, merge_object};
use crate::codec::Extent;
use crate::patch::{Effort, PatchError, go_text};
use crate::schema::{Field, FieldType};

/// The list with the patch's elements merged in and both put in order.
pub(super) fn merge(
    current: Vec<Value>,
    patch: &[Value],
    order: Option<&Value>,
    field: &'static Field,
    effort: &mut Effort,
) -> Result<Vec<Value>, PatchError> {
    let identity = identity(field)?;
    check_types(&current, patch)?;
    let wanted = wanted_order(order, patch, identity)?;
    // An element that is deleted and added again is new.
    let deleted: HashSet<_> =
        patch.iter().filter(|element| element[PATCH] == "delete").map(|element| identity.of(element)).collect();
    let names = current.iter().map(|element| identity.of(element)).filter(|name| !deleted.contains(name));
    let before: Vec<Value> = names.map(|name| name.cloned().unwrap_or_default()).collect();
    let merged = match identity {
        Identity::Itself => merge_scalars(current, patch),
        Identity::Key(key) => match merge_objects(current, patch, key, field, effort)? {
            Merged::Elements(elements) => elements,
            // The patch's list stands as it is, in its own order.
            Merged::Whole(elements) => return Ok(elements),
        },
    };
    Ok(order::arrange(merged, &wanted, &before, identity))
}

/// Whether a list that is new is in the order that its patch asks for.
pub(super) fn check_order(patch: &[Value], order: Option<&Value>, field: &'static Field) -> Result<(), PatchError> {
    if order.is_some() {
        wanted_order(order, patch, identity(field)?)?;
    }
    Ok(())
}

/// Takes the given scalars out of a list.
pub(super) fn delete_scalars(current: &mut Map<String, Value>, name: &str, deletions: &Value) {
    if deletions.is_null() {
        current.remove(name);
    } else if let (Some(Value::Array(elements)), Value::Array(deletions)) = (current.get_mut(name), deletions) {
        let deletions: HashSet<&Value> = deletions.iter().collect();
        elements.retain(|element| !deletions.contains(element));
    }
}

fn check_types(current: &[Value], patch: &[Value]) -> Result<(), PatchError> {
    let mut types = current.iter().chain(patch).map(std::mem::discriminant);
    if types.next().is_none_or(|first| types.all(|other| other == first)) {
        return Ok(());
    }
    let both = go_text(&vec![current, patch].into());
    Err(PatchError::Unmergeable(format!("list element types are not identical: {both}")))
}

enum Merged {
    Elements(Vec<Value>),
    Whole(Vec<Value>),
}

fn identity(field: &'static Field) -> Result<Identity, PatchError> {
    match (field.of, field.patch.merge_key) {
        (FieldType::Message(_), Some(key)) => Ok(Identity::Key(key)),
        (FieldType::Message(_), None) => {
            Err(PatchError::Unmergeable(format!("cannot merge lists without merge key for {}", field.name)))
        }
        _ => Ok(Identity::Itself),
    }
}

/// The identities the patch names, in the order it wants; without a directive, the order of its elements.
fn wanted_order(order: Option<&Value>, patch: &[Value], identity: Identity) -> Result<Vec<Value>, PatchError> {
    let mut staying =
        patch.iter().filter(|element| element.get(PATCH).is_none()).filter_map(|element| identity.of(element));
    let Some(order) = order else { return Ok(staying.cloned().collect()) };
    let Value::Array(elements) = order else {
        let found = match order {
            Value::Null => "nil",
            Value::Bool(_) => "bool",
            Value::Number(_) => "int64",
            Value::String(_) => "string",
            Value::Array(_) | Value::Object(_) => "map[string]interface {}",
        };
        return Err(PatchError::Unmergeable(format!("expected a []interface {{}}, but received a {found}")));
    };
    let name = |element: &Value| match (identity, element) {
        (Identity::Key(key), Value::Object(fields)) => value_of(fields, key).cloned(),
        _ => Ok(element.clone()),
    };
    let wanted: Vec<Value> = elements.iter().map(name).collect::<Result<_, _>>()?;
    // The elements that stay must stand in the order list, in the same order.
    let mut rest = wanted.iter();
    if wanted.is_empty() || staying.all(|name| rest.any(|other| other == name)) {
        return Ok(wanted);
    }
    let (patch, order) = (go_text(&patch.into()), go_text(order));
    Err(PatchError::Unmergeable(format!(
        "The order in patch list:\n{patch}\n doesn't match $setElementOrder list:\n{order}\n"
    )))
}

fn merge_scalars(mut current: Vec<Value>, patch: &[Value]) -> Vec<Value> {
    current.extend_from_slice(patch);
    let mut known = HashSet::new();
    current.retain(|element| known.insert(element.clone()));
    current
}

fn merge_objects(
    mut current: Vec<Value>,
    patch: &[Value],
    key: &'static str,
    field: &'static Field,
    effort: &mut Effort,
) -> Result<Merged, PatchError> {
    let of = Of::element(field);
    let mut changes = Vec::with_capacity(patch.len());
    let mut gone = HashSet::new();
    let mut whole = false;
    for element in patch {
        let Value::Object(change) = element else {
            return Err(PatchError::Invalid(format!("{} is a list of objects, found {element}", field.name)));
        };
        if element[PATCH] == "merge" {
            return Err(PatchError::Unmergeable("merging lists cannot yet be specified in the patch".into()));
        }
        match directive(change)? {
            Directive::Replace => whole = true,
            Directive::Delete => {
                gone.insert(value_of(change, key)?);
            }
            Directive::Merge => changes.push(change),
        }
    }
    if whole {
        current.clear();
    } else if !gone.is_empty() {
        current.retain(|element| element.get(key).is_none_or(|name| !gone.contains(name)));
    }
    let mut places = places_of(&current, key);
    for change in changes {
        let name = value_of(change, key)?;
        let found = places.get(name).and_then(|place| current.get_mut(*place));
        // A patch may name the same element any number of times.
        effort.spend(found.as_deref().map_or(0, |element| Extent::of(element).bytes))?;
        if let Some(Value::Object(element)) = found {
            merge_object(element, change, of, effort)?;
        } else {
            // A list that is given whole keeps elements of equal keys.
            if !whole {
                places.insert(name.clone(), current.len());
            }
            current.push(Value::Object(change.clone()));
        }
    }
    Ok(if whole { Merged::Whole(current) } else { Merged::Elements(current) })
}

/// Where each key first stands.
fn places_of(elements: &[Value], key: &str) -> HashMap<Value, usize> {
    let mut places = HashMap::with_capacity(elements.len());
    for (place, element) in elements.iter().enumerate() {
        if let Some(name) = element.get(key) {
            places.entry(name.clone()).or_insert(place);
        }
    }
    places
}

fn value_of<'a>(change: &'a Map<String, Value>, key: &str) -> Result<&'a Value, PatchError> {
    change.get(key).ok_or_else(|| {
        let shown = go_text(&change.clone().into());
        PatchError::Unmergeable(format!("map: {shown} does not contain declared merge key: {key}"))
    })
}
