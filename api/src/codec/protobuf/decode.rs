//! From wire bytes to the JSON value they stand for.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Number, Value};

use super::wire::{Reader, WireError, WireValue};
use super::{MAGIC, ProtobufError, decode_at};
use crate::codec::canonical::is_absent;
use crate::codec::extent::{Extent, ObjectCount};
use crate::codec::{DecodeError, FieldValidation, MAX_DEPTH, json, normal, unicode};
use crate::schema::{Field, FieldType, Shape, Target, Type};
use crate::time::{MicroTime, Time};

/// Go's zero time, year 1.
const ZERO_TIME_SECONDS: i64 = -62_135_596_800;

/// The fields of the small messages with a JSON form of their own.
mod small {
    pub(super) const TEXT: u32 = 1;
    pub(super) const RAW: u32 = 1;
    pub(super) const ITEMS: u32 = 1;
    pub(super) const SECONDS: u32 = 1;
    pub(super) const NANOS: u32 = 2;
    pub(super) const IS_STRING: u32 = 1;
    pub(super) const INT: u32 = 2;
    pub(super) const STRING: u32 = 3;
    pub(super) const ALLOWS: u32 = 1;
    /// `JSONSchemaPropsOrBool` has its schema second, the two others first.
    pub(super) const BOOL_SCHEMA: u32 = 2;
    pub(super) const SCHEMA: u32 = 1;
    pub(super) const ALTERNATIVES: u32 = 2;
    pub(super) const MAP_KEY: u32 = 1;
    pub(super) const MAP_VALUE: u32 = 2;
}

/// What is left of the bounds of one body.
#[derive(Clone, Copy)]
pub(super) struct Room<'a> {
    depth: usize,
    objects: &'a ObjectCount,
}

impl<'a> Room<'a> {
    pub(super) fn new(objects: &'a ObjectCount) -> Self {
        Self { depth: MAX_DEPTH, objects }
    }

    /// Within one more message.
    fn below(self) -> Result<Self, DecodeError> {
        self.objects.add(1)?;
        Ok(Self { depth: self.depth.checked_sub(1).ok_or(DecodeError::TooDeep)?, ..self })
    }

    /// Counts a value that was read from JSON.
    pub(super) fn admit(self, value: Value) -> Result<Value, ProtobufError> {
        self.objects.add(Extent::of(&value).objects)?;
        Ok(value)
    }
}

pub(super) fn root(of: &'static Type, bytes: &[u8], room: Room<'_>) -> Result<Map<String, Value>, ProtobufError> {
    let mut object = Map::new();
    message(of, bytes, &mut object, room)?;
    Ok(object)
}

/// Adds the fields of one message. A field that occurs twice merges or wins by protobuf's rules.
fn message(
    of: &'static Type,
    bytes: &[u8],
    object: &mut Map<String, Value>,
    room: Room<'_>,
) -> Result<(), ProtobufError> {
    let room = room.below()?;
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        match of.wire_target(number) {
            Some(Target::Embedded(inner)) => message(inner.get(), value.bytes()?, object, room)?,
            Some(Target::Field(at)) => {
                let of = &of.fields[usize::from(at)];
                field(of, value, object, room).map_err(|error| named(error, of))?;
            }
            // A newer client's field: as with JSON, what the type does not have is dropped.
            None => {}
        }
    }
    Ok(())
}

/// With the field's name as Go has it (abbreviations aside), if the error has none yet.
fn named(error: ProtobufError, field: &Field) -> ProtobufError {
    let ProtobufError::Wire(WireError::Mismatch(found)) = error else { return error };
    let (first, rest) = field.name.split_at(1);
    ProtobufError::WrongWireType { found, field: first.to_ascii_uppercase() + rest }
}

fn field(
    field: &'static Field,
    value: WireValue<'_>,
    object: &mut Map<String, Value>,
    room: Room<'_>,
) -> Result<(), ProtobufError> {
    match field.shape {
        Shape::One => {
            let before = object.remove(field.name);
            let value = element(field, value, before, room)?;
            if !is_absent(field, &value) {
                object.insert(field.name.to_owned(), value);
            }
        }
        Shape::List => {
            let list = object.entry(field.name).or_insert_with(|| Value::Array(Vec::new()));
            if let Value::Array(list) = list {
                if packed(field, value, list, room)? {
                    return Ok(());
                }
                list.push(filled(field, element(field, value, None, room)?));
            }
        }
        Shape::Map => {
            let (key, value) = map_entry(field, value.bytes()?, room)?;
            let map = object.entry(field.name).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(map) = map {
                map.insert(key, value);
            }
        }
    }
    Ok(())
}

/// Scalars of a list may stand packed in one field; true if they did.
fn packed(
    field: &'static Field,
    value: WireValue<'_>,
    list: &mut Vec<Value>,
    room: Room<'_>,
) -> Result<bool, ProtobufError> {
    let WireValue::Bytes(bytes) = value else { return Ok(false) };
    let mut reader = Reader::new(bytes);
    match field.of {
        FieldType::Bool | FieldType::Int32 | FieldType::Int64 => {
            while !reader.is_empty() {
                list.push(element(field, WireValue::Varint(reader.varint()?), None, room)?);
            }
            Ok(true)
        }
        FieldType::Double => {
            while !reader.is_empty() {
                list.push(element(field, WireValue::Fixed64(reader.fixed64()?), None, room)?);
            }
            Ok(true)
        }
        _ => Ok(false),
    }
}

/// In lists and maps every element stands for something.
fn filled(field: &Field, value: Value) -> Value {
    if value.is_null() { normal::zero(field.of) } else { value }
}

fn map_entry(field: &'static Field, bytes: &[u8], room: Room<'_>) -> Result<(String, Value), ProtobufError> {
    let (mut key, mut found) = ("", Value::Null);
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        match number {
            small::MAP_KEY => key = value.text()?,
            small::MAP_VALUE => found = element(field, value, Some(found), room)?,
            _ => {}
        }
    }
    Ok((key.to_owned(), filled(field, found)))
}

/// One value; a message merges into the one `before` it.
fn element(
    field: &'static Field,
    value: WireValue<'_>,
    before: Option<Value>,
    room: Room<'_>,
) -> Result<Value, ProtobufError> {
    Ok(match field.of {
        FieldType::String => Value::String(unicode::lossy(value.bytes()?)),
        FieldType::Bool => Value::Bool(value.varint()? != 0),
        FieldType::Int32 => Value::from(int32(value.varint()?)),
        FieldType::Int64 => Value::from(value.varint()?.cast_signed()),
        FieldType::Double => double(field, f64::from_bits(value.fixed64()?))?,
        FieldType::Bytes => Value::String(STANDARD.encode(value.bytes()?)),
        FieldType::Quantity | FieldType::Duration => small_text(field, value.bytes()?)?,
        FieldType::Time | FieldType::MicroTime => time(field, value.bytes()?)?,
        FieldType::IntOrString => int_or_string(value.bytes()?)?,
        FieldType::Raw => raw(value.bytes()?, false, room)?,
        FieldType::Object => raw(value.bytes()?, true, room)?,
        FieldType::Strings => strings(value.bytes()?, small::ITEMS)?,
        FieldType::Message(of) => {
            let mut object = match before {
                Some(Value::Object(object)) => object,
                _ => Map::new(),
            };
            message(of.get(), value.bytes()?, &mut object, room)?;
            Value::Object(object)
        }
        FieldType::SchemaOrBool(_) | FieldType::SchemaOrArray(_) | FieldType::SchemaOrStrings(_) => {
            schema_or(field.of, value.bytes()?, room)?
        }
    })
}

#[expect(clippy::cast_possible_truncation, reason = "protobuf sign-extends 32-bit numbers to 64 bits")]
fn int32(value: u64) -> i32 {
    value.cast_signed() as i32
}

fn double(field: &Field, value: f64) -> Result<Value, ProtobufError> {
    let number = Number::from_f64(value)
        .ok_or_else(|| ProtobufError::BadValue { field: field.name, problem: format!("unsupported value: {value}") })?;
    scalar(field, Value::Number(number))
}

fn scalar(field: &Field, value: Value) -> Result<Value, ProtobufError> {
    normal::scalar(field.of, value).map_err(|refusal| {
        let problem = match refusal {
            normal::Refusal::WrongType(found) => format!("unexpected {found}"),
            normal::Refusal::Bad(text) => text,
        };
        ProtobufError::BadValue { field: field.name, problem }
    })
}

fn small_text(field: &Field, bytes: &[u8]) -> Result<Value, ProtobufError> {
    let mut text = "";
    let mut nanos = 0;
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        if number == small::TEXT {
            match value {
                WireValue::Varint(value) => nanos = value.cast_signed(),
                other => text = other.text()?,
            }
        }
    }
    if field.of == FieldType::Duration {
        return Ok(Value::String(format!("{nanos}ns")));
    }
    // An empty quantity is Go's zero.
    scalar(field, Value::from(if text.is_empty() { "0" } else { text }))
}

/// No content is Go's zero time, which JSON writes as `null`.
fn time(field: &Field, bytes: &[u8]) -> Result<Value, ProtobufError> {
    let (mut seconds, mut nanos) = (0, 0);
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        match number {
            small::SECONDS => seconds = value.varint()?.cast_signed(),
            small::NANOS => nanos = int32(value.varint()?),
            _ => {}
        }
    }
    if bytes.is_empty() || (seconds == ZERO_TIME_SECONDS && nanos == 0) {
        return Ok(Value::Null);
    }
    let timestamp = Timestamp::new(seconds, nanos)
        .map_err(|error| ProtobufError::BadValue { field: field.name, problem: error.to_string() })?;
    // Years before 0 have no text that could be read again.
    scalar(
        field,
        Value::String(match field.of {
            FieldType::MicroTime => MicroTime::from_timestamp(timestamp).to_string(),
            _ => Time::from_timestamp(timestamp).to_string(),
        }),
    )
}

fn int_or_string(bytes: &[u8]) -> Result<Value, ProtobufError> {
    let (mut is_string, mut number, mut text) = (false, 0, "");
    let mut reader = Reader::new(bytes);
    while let Some((tag, value)) = reader.next_field()? {
        match tag {
            small::IS_STRING => is_string = value.varint()? == 1,
            small::INT => number = int32(value.varint()?),
            small::STRING => text = value.text()?,
            _ => {}
        }
    }
    Ok(if is_string { Value::from(text) } else { Value::from(number) })
}

fn raw(bytes: &[u8], object: bool, room: Room<'_>) -> Result<Value, ProtobufError> {
    let mut content: &[u8] = &[];
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        if number == small::RAW {
            content = value.bytes()?;
        }
    }
    if content.is_empty() {
        return Ok(Value::Null);
    }
    if object && content.starts_with(&MAGIC) {
        let room = room.below()?;
        return decode_at(content, None, room).map(|(_, value)| value);
    }
    room.admit(json::decode(content, None, FieldValidation::Ignore)?.value)
}

fn strings(bytes: &[u8], items: u32) -> Result<Value, ProtobufError> {
    let mut texts = Vec::new();
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        if number == items {
            texts.push(Value::String(unicode::lossy(value.bytes()?)));
        }
    }
    Ok(Value::Array(texts))
}

/// A schema, or what may stand in its place.
fn schema_or(of: FieldType, bytes: &[u8], room: Room<'_>) -> Result<Value, ProtobufError> {
    let (schema, schema_number) = match of {
        FieldType::SchemaOrBool(schema) => (schema, small::BOOL_SCHEMA),
        FieldType::SchemaOrArray(schema) | FieldType::SchemaOrStrings(schema) => (schema, small::SCHEMA),
        _ => return Err(WireValue::Bytes(bytes).mismatch().into()),
    };
    let (mut found, mut others, mut allows) = (None, Vec::new(), false);
    let mut reader = Reader::new(bytes);
    while let Some((number, value)) = reader.next_field()? {
        match (number, of) {
            (small::ALLOWS, FieldType::SchemaOrBool(_)) => allows = value.varint()? != 0,
            (number, _) if number == schema_number => {
                found = Some(root(schema.get(), value.bytes()?, room)?);
            }
            (small::ALTERNATIVES, FieldType::SchemaOrArray(_)) => {
                others.push(Value::Object(root(schema.get(), value.bytes()?, room)?));
            }
            (small::ALTERNATIVES, FieldType::SchemaOrStrings(_)) => {
                others.push(Value::String(unicode::lossy(value.bytes()?)));
            }
            _ => {}
        }
    }
    Ok(match (found, of) {
        (Some(schema), _) => Value::Object(schema),
        (None, FieldType::SchemaOrBool(_)) => Value::Bool(allows),
        (None, _) => Value::Array(others),
    })
}
