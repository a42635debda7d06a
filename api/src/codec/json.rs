//! JSON bodies.

use serde::de::DeserializeSeed;
use serde_json::{Map, Value};

use super::visit::Session;
use super::{DecodeError, Decoded, Extent, FieldValidation, syntax, unicode};
use crate::schema::Type;

/// Reads a body. With a schema, fields it does not have are dropped and reported; without one (custom resources)
/// everything is kept and only duplicates are reported.
pub fn decode(
    bytes: &[u8],
    schema: Option<&'static Type>,
    validation: FieldValidation,
) -> Result<Decoded, DecodeError> {
    match read(bytes, schema, validation) {
        Err(DecodeError::Syntax(_)) if syntax::fault(bytes).is_none() => {
            read(&unicode::repaired_json(bytes), schema, validation)
        }
        result => result,
    }
}

fn read(bytes: &[u8], schema: Option<&'static Type>, validation: FieldValidation) -> Result<Decoded, DecodeError> {
    let session = Session::new(validation);
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = session
        .root(schema)
        .deserialize(&mut deserializer)
        .and_then(|value| deserializer.end().map(|()| value))
        .map_err(|error| session.stopped().unwrap_or_else(|| malformed(bytes, &error)))?;
    session.finish(value)
}

fn malformed(bytes: &[u8], error: &serde_json::Error) -> DecodeError {
    let text = error.to_string();
    if text.starts_with("recursion limit exceeded") {
        return DecodeError::TooDeep;
    }
    // What keeps to the grammar and cannot be read all the same has a number beyond what there is.
    DecodeError::Syntax(syntax::fault(bytes).unwrap_or_else(|| "number out of range".to_owned()))
}

/// As [`decode`], for a value that is already parsed: the result of a patch.
pub fn check(value: Value, schema: Option<&'static Type>, validation: FieldValidation) -> Result<Decoded, DecodeError> {
    check_changed(value, &Map::new(), schema, validation)
}

/// As [`check`], but top-level fields that equal those of `stored` stay as they are: they were checked when they were written.
pub fn check_changed(
    mut value: Value,
    stored: &Map<String, Value>,
    schema: Option<&'static Type>,
    validation: FieldValidation,
) -> Result<Decoded, DecodeError> {
    let session = Session::new(validation);
    let mut unchanged = Vec::new();
    if let Value::Object(fields) = &mut value {
        for (name, before) in stored {
            if before.is_object() && fields.get(name) == Some(before) {
                session.skip(Extent::of(before).objects)?;
                unchanged.extend(fields.remove_entry(name));
            }
        }
    }

    let checked = session.root(schema).deserialize(value);
    let mut checked =
        checked.map_err(|error| session.stopped().unwrap_or_else(|| DecodeError::Syntax(error.to_string())))?;
    if let Value::Object(fields) = &mut checked {
        fields.extend(unchanged);
    }
    session.finish(checked)
}

/// The bytes of a value: keys sorted bytewise, no white space.
pub fn encode_canonical(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// JSON text as Go writes it: with escapes for what HTML and scripts would take for their own.
pub fn escaped_as_go(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for letter in json.chars() {
        match letter {
            '<' => out.push_str("\\u003c"),
            '>' => out.push_str("\\u003e"),
            '&' => out.push_str("\\u0026"),
            '\u{2028}' => out.push_str("\\u2028"),
            '\u{2029}' => out.push_str("\\u2029"),
            other => out.push(other),
        }
    }
    out
}
