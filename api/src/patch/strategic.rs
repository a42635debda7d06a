//! Strategic merge patch: a merge patch that knows which lists merge, and by which field.
//!
//! Directives: `$patch: replace|delete` in an object or a list element, `$retainKeys`,
//! `$deleteFromPrimitiveList/FIELD` and `$setElementOrder/FIELD` beside a field. Merged lists keep the patch's order for
//! what the patch names and the current order for the rest ([`order`]).

mod list;
mod order;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::{Effort, PatchError, go_text};
use crate::schema::{Field, FieldType, Shape, Type};

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList";
const ELEMENT_ORDER: &str = "$setElementOrder";

/// The current value with the patch merged in. Fields the schema does not have merge as in a plain merge patch; the
/// check of the result reports them.
pub fn apply(current: &Value, patch: &Value, schema: &'static Type) -> Result<Value, PatchError> {
    merged(current.clone(), patch, schema)
}

/// As [`apply`], without a copy of `current`.
pub fn merged(current: Value, patch: &Value, schema: &'static Type) -> Result<Value, PatchError> {
    let (Value::Object(mut merged), Value::Object(patch)) = (current, patch) else {
        return Err(PatchError::Malformed("a strategic merge patch must be an object".into()));
    };
    merge_object(&mut merged, patch, Of::Message(schema), &mut Effort::default())?;
    Ok(Value::Object(merged))
}

/// What the schema says of an object.
#[derive(Clone, Copy)]
enum Of {
    Message(&'static Type),
    /// A map field.
    Map(&'static Field),
    /// Nothing: plain JSON.
    Plain,
}

/// What a `$patch` directive asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Directive {
    Merge,
    Replace,
    Delete,
}

fn merge_object(
    current: &mut Map<String, Value>,
    patch: &Map<String, Value>,
    of: Of,
    effort: &mut Effort,
) -> Result<(), PatchError> {
    match directive(patch)? {
        Directive::Merge => {}
        Directive::Delete => {
            current.clear();
            return Ok(());
        }
        Directive::Replace => {
            current.clone_from(patch);
            current.remove(PATCH);
            return Ok(());
        }
    }
    retain_keys(current, patch)?;
    let mut deletions = Vec::new();
    for (name, change) in patch {
        if let Some(field) = directed_field(name, DELETE_FROM_LIST, "primitive")? {
            deletions.push((field, change));
        } else if let Some(field) = directed_field(name, ELEMENT_ORDER, "setElementOrder")? {
            // Beside a list of the same patch, the list's own merge orders it.
            if !patch.contains_key(field) {
                merge_field(current, field, &Value::Array(Vec::new()), patch, of, effort)?;
            }
        } else if name != RETAIN_KEYS {
            merge_field(current, name, change, patch, of, effort)?;
        }
    }
    for (field, scalars) in deletions {
        list::delete_scalars(current, field, scalars);
    }
    Ok(())
}

/// The field in `DIRECTIVE/FIELD`; `list` is what a refusal calls the directive.
fn directed_field<'a>(name: &'a str, directive: &str, list: &str) -> Result<Option<&'a str>, PatchError> {
    let malformed = || PatchError::Invalid(format!("invalid patch format of {list} list"));
    name.strip_prefix(directive).map(|rest| rest.strip_prefix('/').ok_or_else(malformed)).transpose()
}

fn merge_field(
    current: &mut Map<String, Value>,
    name: &str,
    change: &Value,
    patch: &Map<String, Value>,
    of: Of,
    effort: &mut Effort,
) -> Result<(), PatchError> {
    let field = of.field(name);
    let is_new = match (current.get(name), change) {
        (None, _) => true,
        (Some(before), Value::Object(_)) => !before.is_object(),
        (Some(before), Value::Array(_)) => !before.is_array(),
        (Some(_), _) => false,
    };
    match change {
        Value::Null => {
            current.remove(name);
        }
        Value::Object(_) if is_new => match taken(change) {
            Some(value) => drop(current.insert(name.to_owned(), value)),
            None => drop(current.remove(name)),
        },
        Value::Object(change) => {
            let replaced = field.is_some_and(|field| field.patch.replace);
            let before = match current.remove(name) {
                Some(Value::Object(before)) if !replaced => before,
                _ => Map::new(),
            };
            let mut merged = before;
            merge_object(&mut merged, change, of.value(name), effort)?;
            current.insert(name.to_owned(), Value::Object(merged));
        }
        Value::Array(change) => {
            let order = patch.get(&[ELEMENT_ORDER, "/", name].concat());
            let merges = field.is_some_and(|field| field.shape == Shape::List && field.patch.merge);
            if let Some(field) = field.filter(|_| merges) {
                if let Some(Value::Array(before)) = current.get_mut(name) {
                    *before = list::merge(std::mem::take(before), change, order, field, effort)?;
                } else if patch.contains_key(name) {
                    list::check_order(change, order, field)?;
                    current.insert(name.to_owned(), Value::Array(change.iter().filter_map(taken).collect()));
                }
            } else if patch.contains_key(name) {
                current.insert(name.to_owned(), Value::Array(change.clone()));
            } else if let (Some(field), Some(Value::Array(before))) = (field, current.get_mut(name)) {
                *before = list::merge(std::mem::take(before), &[], order, field, effort)?;
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            current.insert(name.to_owned(), change.clone());
        }
    }
    Ok(())
}

/// What there is nothing to merge into is taken as it is, elements of equal keys, too, but for nulls. What has a directive of its
/// own speaks of something that should be there (upstream's `removeDirectives`).
fn taken(value: &Value) -> Option<Value> {
    match value {
        Value::Object(fields) if fields.contains_key(PATCH) => None,
        Value::Object(fields) => Some(Value::Object(taken_fields(fields))),
        Value::Array(elements) => Some(Value::Array(elements.iter().filter_map(taken).collect())),
        scalar => Some(scalar.clone()),
    }
}

fn taken_fields(fields: &Map<String, Value>) -> Map<String, Value> {
    let own = fields.iter().filter(|(_, value)| !value.is_null());
    own.filter_map(|(name, value)| Some((name.clone(), taken(value)?))).collect()
}

fn directive(patch: &Map<String, Value>) -> Result<Directive, PatchError> {
    match patch.get(PATCH) {
        None => Ok(Directive::Merge),
        Some(Value::String(text)) if text == "replace" => Ok(Directive::Replace),
        Some(Value::String(text)) if text == "delete" => Ok(Directive::Delete),
        Some(other) => {
            let (other, map) = (go_text(other), go_text(&patch.clone().into()));
            Err(PatchError::Unmergeable(format!("unknown patch type: {other} in map: {map}")))
        }
    }
}

/// `$retainKeys` names every field that may stay; the patch itself may set no other.
fn retain_keys(current: &mut Map<String, Value>, patch: &Map<String, Value>) -> Result<(), PatchError> {
    let Some(keys) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let malformed = || PatchError::Invalid("invalid patch format of retainKeys".into());
    let keys = keys.as_array().ok_or_else(malformed)?;
    let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    let named = |name: &str| keys.contains(name);
    let foreign = |(name, value): (&String, &Value)| !name.starts_with('$') && !value.is_null() && !named(name);
    if patch.iter().any(foreign) {
        return Err(malformed());
    }
    current.retain(|name, _| named(name));
    Ok(())
}

// === impl Of ===

impl Of {
    fn field(self, name: &str) -> Option<&'static Field> {
        match self {
            Self::Message(of) => of.field(name),
            Self::Map(_) | Self::Plain => None,
        }
    }

    /// What an object under this name is.
    fn value(self, name: &str) -> Self {
        match self {
            Self::Message(of) => match of.field(name) {
                Some(field) if field.shape == Shape::Map => Self::Map(field),
                Some(field) => Self::element(field),
                None => Self::Plain,
            },
            Self::Map(field) => Self::element(field),
            Self::Plain => Self::Plain,
        }
    }

    /// What an element of the field is.
    fn element(field: &Field) -> Self {
        match field.of {
            FieldType::Message(of)
            | FieldType::SchemaOrArray(of)
            | FieldType::SchemaOrBool(of)
            | FieldType::SchemaOrStrings(of) => Self::Message(of.get()),
            _ => Self::Plain,
        }
    }
}
