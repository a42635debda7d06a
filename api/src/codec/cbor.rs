//! CBOR (RFC 8949) in upstream's dialect (KEP-4222): the data model of JSON, strings as byte strings, `[]byte` under the
//! tag that asks for base64, keys that stand twice always refused.

mod read;
#[cfg(test)]
mod tests;

use serde_json::{Number, Value};

use super::{DecodeError, Decoded, FieldValidation, json, normal};
use crate::schema::{self, Field, FieldType, Shape, Type};

/// The first bytes of every document that is written: tag 55799.
pub const SELF_DESCRIBED: [u8; 3] = [0xd9, 0xd9, 0xf7];

// Major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
// Whole initial bytes of the last major type.
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const NULL: u8 = 0xf6;
const FLOAT16: u8 = 0xf9;
const FLOAT32: u8 = 0xfa;
const FLOAT64: u8 = 0xfb;
const BREAK: u8 = 0xff;
const TAG_BASE64: u64 = 22;

/// Reads a body; as [`json::decode`], but only the first unknown field is told, by its position.
pub fn decode(
    bytes: &[u8],
    schema: Option<&'static Type>,
    validation: FieldValidation,
) -> Result<Decoded, DecodeError> {
    let Decoded { mut value, warnings } = read::document(bytes, Place::root(schema))?;
    if let Some(root) = schema {
        value = json::check(value, schema, FieldValidation::Ignore).map_err(|error| reworded(error, root))?.value;
    }
    validation.judge(value, warnings)
}

/// Upstream's decoder of CBOR names the outermost field, and types by CBOR's words.
fn reworded(error: DecodeError, root: &Type) -> DecodeError {
    let DecodeError::WrongType { found, target, expected } = error else { return error };
    let found = match found.as_str() {
        "string" => BYTES,
        "array" => ARRAY,
        "object" => MAP,
        other if other == "bool" || other.contains('.') => NULL >> 5,
        number if number.contains('-') => NEGATIVE,
        _ => UNSIGNED,
    };
    let field = target.split('.').nth(1).map(|field| format!("struct field {}.{field}", normal::go_message(root)));
    let (found, target) = (read::type_name(found), field.unwrap_or(target));
    DecodeError::BadScalar(format!("cbor: cannot unmarshal {found} into Go {target} of type {expected}"))
}

/// Writes a document, by the schema of the kind that it names, if there is one.
pub fn encode(value: &Value) -> Vec<u8> {
    let mut out = SELF_DESCRIBED.to_vec();
    write(schema::of_value(value), value, &mut out);
    out
}

/// Appends one data item, with keys in the deterministic order.
pub fn write(schema: Option<&'static Type>, value: &Value, out: &mut Vec<u8>) {
    item(Place::root(schema), value, out);
}

/// One item of a watch's sequence, around an object that [`encode`] has written.
pub fn encode_watch_event(kind: &str, object: &[u8]) -> Vec<u8> {
    let mut out = SELF_DESCRIBED.to_vec();
    head(MAP, 2, &mut out);
    for text in ["type", kind, "object"] {
        string(text.as_bytes(), &mut out);
    }
    out.extend(object);
    out
}

/// What the schema says of a value, or of the elements of an array.
#[derive(Clone, Copy)]
enum Place {
    Message(&'static Type),
    Map(&'static Field),
    Bytes,
    Other,
}

impl Place {
    fn root(schema: Option<&'static Type>) -> Self {
        schema.map_or(Self::Other, Self::Message)
    }

    /// `None` for a field that the message does not have.
    fn below(self, name: &str) -> Option<Self> {
        let element =
            |field: &Field| if field.of == FieldType::Bytes { Self::Bytes } else { Self::root(field.message()) };
        match self {
            Self::Message(of) => {
                let field = of.field(name).or_else(|| normal::type_meta(name).filter(|_| of.has_type_meta))?;
                Some(if field.shape == Shape::Map { Self::Map(field) } else { element(field) })
            }
            Self::Map(field) => Some(element(field)),
            Self::Bytes | Self::Other => Some(Self::Other),
        }
    }
}

fn item(place: Place, value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(value) => out.push(if *value { TRUE } else { FALSE }),
        Value::Number(value) => number(value, out),
        Value::String(text) => match matches!(place, Place::Bytes).then(|| normal::bytes(text)) {
            Some(Ok(bytes)) => {
                head(TAG, TAG_BASE64, out);
                string(&bytes, out);
            }
            _ => string(text.as_bytes(), out),
        },
        Value::Array(items) => {
            head(ARRAY, items.len() as u64, out);
            for value in items {
                item(place, value, out);
            }
        }
        Value::Object(entries) => {
            head(MAP, entries.len() as u64, out);
            let mut entries: Vec<(&String, &Value)> = entries.iter().collect();
            entries.sort_by_key(|(name, _)| name.len());
            for (name, value) in entries {
                string(name.as_bytes(), out);
                item(place.below(name).unwrap_or(Place::Other), value, out);
            }
        }
    }
}

fn number(number: &Number, out: &mut Vec<u8>) {
    match number.as_i64() {
        Some(value @ 0..) => head(UNSIGNED, value.cast_unsigned(), out),
        Some(value) => head(NEGATIVE, (!value).cast_unsigned(), out),
        // Also integers beyond int64, which Go reads from JSON as floats and refuses in CBOR.
        None => {
            out.push(FLOAT64);
            out.extend(number.as_f64().unwrap_or_default().to_be_bytes());
        }
    }
}

fn string(bytes: &[u8], out: &mut Vec<u8>) {
    head(BYTES, bytes.len() as u64, out);
    out.extend(bytes);
}

fn head(major: u8, argument: u64, out: &mut Vec<u8>) {
    let bytes = argument.to_be_bytes();
    let (information, length) = match argument {
        0..24 => (bytes[7], 0),
        24..=0xff => (24, 1),
        0x100..=0xffff => (25, 2),
        0x1_0000..=0xffff_ffff => (26, 4),
        _ => (27, 8),
    };
    out.push(major << 5 | information);
    out.extend(&bytes[bytes.len() - length..]);
}
