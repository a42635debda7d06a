//! The values that mutations set. All are of the field's type, so that they reach validation.

use quorate_api::schema::{Field, FieldType, Presence, Shape};
use serde_json::{Value, json};

const MALFORMED: &str = "/../Not valid!";
/// Longer than a label, a DNS name and most other limits.
const LONG_BYTES: usize = 320;

/// For a field that no seed sets.
pub(super) fn sample(field: &Field) -> Value {
    match field.shape {
        Shape::One => element(field.of),
        Shape::List => json!([element(field.of)]),
        Shape::Map => json!({"key": element(field.of)}),
    }
}

fn element(of: FieldType) -> Value {
    match of {
        FieldType::String => json!("sample"),
        FieldType::Bool => json!(true),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double | FieldType::IntOrString => json!(1),
        FieldType::Bytes => json!("c2FtcGxl"),
        FieldType::Quantity => json!("3"),
        FieldType::Time => json!("2001-02-03T04:05:06Z"),
        FieldType::MicroTime => json!("2001-02-03T04:05:06.000007Z"),
        FieldType::Duration => json!("1m"),
        FieldType::Strings => json!(["sample"]),
        _ => json!({}),
    }
}

/// Another value that is likely to be valid, which shows whether the field may change.
pub(super) fn neighbour(field: &Field, value: &Value) -> Option<Value> {
    match value {
        Value::String(text) if field.of == FieldType::String => Some(json!(format!("{text}x"))),
        Value::String(_) => Some(element(field.of)),
        Value::Number(number) => number.as_i64()?.checked_add(1).map(Value::from),
        Value::Bool(value) => Some(json!(!value)),
        _ => None,
    }
}

/// Values that are likely to be refused, the most likely first.
pub(super) fn hostile(field: &Field, value: &Value) -> Vec<Value> {
    let mut elements = hostile_elements(field.of);
    match (field.shape, value) {
        (Shape::List, Value::Array(present)) if !present.is_empty() => {
            let with = |first: Value| [&[first], &present[1..]].concat().into();
            let repeated = [present.as_slice(), &present[..1]].concat().into();
            elements.into_iter().map(with).chain([repeated, json!([])]).collect()
        }
        (Shape::Map, Value::Object(present)) => {
            let Some((key, first)) = present.iter().next() else { return Vec::new() };
            let with = |key: &str, entry: Value| {
                let mut map = value.clone();
                map[key] = entry;
                map
            };
            let entries = elements.into_iter().map(|entry| with(key, entry));
            [with(MALFORMED, first.clone()), json!({})].into_iter().chain(entries).collect()
        }
        (Shape::One, _) => {
            if field.presence != Presence::Pointer {
                // The same as absent.
                elements.retain(|element| element != "" && *element != json!({}));
            }
            elements
        }
        _ => Vec::new(),
    }
}

fn hostile_elements(of: FieldType) -> Vec<Value> {
    match of {
        FieldType::String => vec![json!(MALFORMED), json!(""), json!("x".repeat(LONG_BYTES))],
        FieldType::Int32 => vec![json!(-1), json!(0), json!(i32::MAX)],
        FieldType::Int64 => vec![json!(-1), json!(0), json!(1_i64 << 33)],
        FieldType::Double => vec![json!(-1.5)],
        FieldType::Quantity => vec![json!("-1"), json!("0"), json!("1500u"), json!("1Ei")],
        FieldType::IntOrString => vec![json!(-1), json!(0), json!(70000), json!(MALFORMED), json!("101%"), json!("")],
        FieldType::Bytes => vec![json!("AAE="), json!("")],
        FieldType::Duration => vec![json!("-1s")],
        FieldType::Strings => vec![json!([])],
        FieldType::Bool | FieldType::Time | FieldType::MicroTime => Vec::new(),
        _ => vec![json!({})],
    }
}
