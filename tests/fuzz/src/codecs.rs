//! Whatever a decoder accepts has a normal form that stays as it is, and that every encoding carries unchanged.

use quorate_api::codec::{DecodeError, Decoded, FieldValidation, canonicalize, cbor, json, protobuf, yaml};
use quorate_api::name::Gvk;
use quorate_api::schema::{self, Type};
use serde_json::Value;

use crate::Input;

type Encode = fn(&Value) -> Vec<u8>;
type Decode = fn(&[u8], Option<&'static Type>, FieldValidation) -> Result<Decoded, DecodeError>;

const JSON: (Encode, Decode) = (json::encode_canonical, json::decode);
const YAML: (Encode, Decode) = (yaml::encode, yaml::decode);
const CBOR: (Encode, Decode) = (cbor::encode, cbor::decode);

pub fn json(input: &mut Input) {
    body(input, JSON, &["{", "}", "[", "]", ",", "\"a\":", "\"", "null", "-1", "e999", ".5", "\\ud800", "\\n", " "]);
}

pub fn yaml(input: &mut Input) {
    body(
        input,
        YAML,
        &[
            "\n", "  ", "- ", "a: ", "? ", "&a ", "*a ", "<<: ", "[", "]", "{", "}", ",", "|", ">+", "'", "!!int ",
            "---", "0x",
        ],
    );
}

pub fn cbor(input: &mut Input) {
    body(input, CBOR, &[]);
}

pub fn protobuf(input: &mut Input) {
    let (gvk, of) = input.kind();
    let mut bytes = protobuf::encode(&gvk, of, &input.object(&gvk, of)).expect("it has its schema's types");
    // In place, so that the lengths around it still fit.
    for _ in 0..input.below(8) {
        let at = input.below(bytes.len());
        bytes[at] = input.byte();
    }
    if let Ok((gvk, object)) = protobuf::decode(&input.damaged(bytes, &["k8s\0", "\"\x10application/json"]), Some(&gvk))
    {
        storable(&gvk, object);
    }
}

fn body(input: &mut Input, (encode, decode): (Encode, Decode), words: &[&str]) {
    let (gvk, of) = input.kind();
    let bytes = encode(&input.object(&gvk, of));
    let bytes = input.damaged(bytes, words);
    if let Ok(untyped) = decode(&bytes, None, FieldValidation::Warn) {
        carried(&Value::Array(vec![untyped.value]));
    }
    let lenient = decode(&bytes, Some(of), FieldValidation::Warn);
    let is_clean = lenient.as_ref().is_ok_and(|decoded| decoded.warnings.is_empty());
    assert_eq!(decode(&bytes, Some(of), FieldValidation::Strict).is_ok(), is_clean);
    if let Ok(decoded) = lenient {
        storable(&gvk, decoded.value);
    }
}

pub(crate) fn storable(gvk: &Gvk, mut object: Value) {
    let of = schema::for_gvk(gvk).expect("it was decoded by it");
    let normal = |mut object: Value| {
        canonicalize(of, &mut object).expect("what was decoded has a normal form");
        object
    };
    object["apiVersion"] = gvk.api_version().into();
    object["kind"] = gvk.kind.as_str().into();
    let object = normal(object);
    assert_eq!(normal(object.clone()), object);
    carried(&object);
    let bytes = protobuf::encode(gvk, of, &object).expect("a normal form can be written");
    assert_same(&normal(protobuf::decode(&bytes, None).expect("what was written can be read").1), &object);
}

fn carried(value: &Value) {
    for (encode, decode) in [JSON, YAML, CBOR] {
        match decode(&encode(value), None, FieldValidation::Strict) {
            Ok(again) => assert_same(&again.value, value),
            Err(DecodeError::TooDeep) if value.is_array() => {}
            Err(error) => panic!("{error}: {}", encode(value).escape_ascii()),
        }
    }
}

/// Integers of 64 bits are exact. Floats lose their `.0` in YAML, and their last bits to the fast parser of JSON.
fn assert_same(one: &Value, other: &Value) {
    match (one, other, one.as_f64().zip(other.as_f64())) {
        (Value::Array(one), Value::Array(other), _) if one.len() == other.len() => {
            one.iter().zip(other).for_each(|(one, other)| assert_same(one, other));
        }
        (Value::Object(one), Value::Object(other), _) if one.keys().eq(other.keys()) => {
            one.values().zip(other.values()).for_each(|(one, other)| assert_same(one, other));
        }
        (.., Some((a, b))) if !other.is_i64() => {
            assert!((a - b).abs() <= b.abs() * 1e-15 + f64::MIN_POSITIVE, "{a} {b}")
        }
        _ => assert_eq!(one, other),
    }
}
