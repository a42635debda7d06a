//! The JSON types of the fields every object shares.

use std::fmt;

use serde_json::{Map, Value};

use super::{ObjectError, json_type};
use crate::lookup::entry;
use crate::time::Time;

#[derive(Clone, Copy)]
enum Shape {
    Text,
    Integer,
    Bool,
    Time,
    TextMap,
    TextList,
    Any,
    List(&'static [(&'static str, Shape)]),
}

const OWNER_REFERENCE: &[(&str, Shape)] = &[
    ("apiVersion", Shape::Text),
    ("kind", Shape::Text),
    ("name", Shape::Text),
    ("uid", Shape::Text),
    ("controller", Shape::Bool),
    ("blockOwnerDeletion", Shape::Bool),
];

const MANAGED_FIELDS: &[(&str, Shape)] = &[
    ("manager", Shape::Text),
    ("operation", Shape::Text),
    ("apiVersion", Shape::Text),
    ("time", Shape::Time),
    ("fieldsType", Shape::Text),
    ("fieldsV1", Shape::Any),
    ("subresource", Shape::Text),
];

const METADATA: &[(&str, Shape)] = &[
    ("name", Shape::Text),
    ("generateName", Shape::Text),
    ("namespace", Shape::Text),
    ("selfLink", Shape::Text),
    ("uid", Shape::Text),
    ("resourceVersion", Shape::Text),
    ("generation", Shape::Integer),
    ("creationTimestamp", Shape::Time),
    ("deletionTimestamp", Shape::Time),
    ("deletionGracePeriodSeconds", Shape::Integer),
    ("labels", Shape::TextMap),
    ("annotations", Shape::TextMap),
    ("ownerReferences", Shape::List(OWNER_REFERENCE)),
    ("finalizers", Shape::TextList),
    ("managedFields", Shape::List(MANAGED_FIELDS)),
];

/// Where the check stands; only an error spells it out.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root => Ok(()),
            Path::Field(parent, name) => write!(f, "{parent}.{name}"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

/// `null` stands for an absent field everywhere. Unknown fields are the schema's concern.
pub(super) fn shared_fields(map: &Map<String, Value>) -> Result<(), ObjectError> {
    fields(map, &[("apiVersion", Shape::Text), ("kind", Shape::Text)], Path::Root)?;
    let metadata = Path::Field(&Path::Root, "metadata");
    match map.get("metadata") {
        None | Some(Value::Null) => Ok(()),
        Some(Value::Object(map)) => fields(map, METADATA, metadata),
        Some(other) => Err(wrong_type(metadata, "object", other)),
    }
}

fn fields(map: &Map<String, Value>, shapes: &[(&str, Shape)], at: Path<'_>) -> Result<(), ObjectError> {
    for (name, shape) in shapes {
        match entry(map, name) {
            None | Some(Value::Null) => {}
            Some(value) => check(value, *shape, Path::Field(&at, name))?,
        }
    }
    Ok(())
}

fn check(value: &Value, shape: Shape, path: Path<'_>) -> Result<(), ObjectError> {
    match (shape, value) {
        (Shape::Any, _) | (Shape::Text, Value::String(_)) | (Shape::Bool, Value::Bool(_)) => Ok(()),
        (Shape::Integer, Value::Number(number)) if number.is_i64() => Ok(()),
        (Shape::Time, Value::String(text)) => match Time::parse(text) {
            Ok(_) => Ok(()),
            Err(error) => Err(ObjectError::BadValue { path: path.to_string(), message: error.to_string() }),
        },
        (Shape::TextMap, Value::Object(map)) => map
            .iter()
            .filter(|(_, value)| !value.is_null())
            .try_for_each(|(key, value)| check(value, Shape::Text, Path::Field(&path, key))),
        (Shape::TextList, Value::Array(items)) => {
            items.iter().enumerate().try_for_each(|(index, item)| check(item, Shape::Text, Path::Index(&path, index)))
        }
        (Shape::List(shapes), Value::Array(items)) => items.iter().enumerate().try_for_each(|(index, item)| {
            let path = Path::Index(&path, index);
            match item {
                Value::Object(map) => fields(map, shapes, path),
                other => Err(wrong_type(path, "object", other)),
            }
        }),
        (Shape::Text | Shape::Time, other) => Err(wrong_type(path, "string", other)),
        (Shape::Integer, other) => Err(wrong_type(path, "integer", other)),
        (Shape::Bool, other) => Err(wrong_type(path, "bool", other)),
        (Shape::TextMap, other) => Err(wrong_type(path, "map of strings", other)),
        (Shape::TextList, other) => Err(wrong_type(path, "list of strings", other)),
        (Shape::List(_), other) => Err(wrong_type(path, "list", other)),
    }
}

fn wrong_type(path: Path<'_>, expected: &'static str, found: &Value) -> ObjectError {
    ObjectError::WrongType { path: path.to_string(), expected, found: json_type(found) }
}
