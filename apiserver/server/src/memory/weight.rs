//! What a document takes in memory once it is decoded: up to 230 times its JSON. The figures are those of `serde_json::Value`.

use http::HeaderMap;
use http::header::CONTENT_TYPE;
use quorate_api::object::Object;
use serde_json::{Map, Value};

/// A map with a field is a B-tree node of eleven slots. An empty one in a list counts too: defaulting gives it fields.
const OBJECT_BYTES: usize = 700;
/// The smallest allocation of a list.
const ARRAY_BYTES: usize = 128;
/// A slot in a list or a node, and the room that is spare beside it.
const VALUE_BYTES: usize = 48;
const KEY_BYTES: usize = 64;
/// For each byte of YAML, CBOR or protobuf, at the worst: two bytes can be an object.
const WORST_RATIO: usize = 400;
/// For each byte of managers, usually. Short ones are not worth weighing.
const MANAGERS_RATIO: usize = 16;
/// What the decoders' own limits on objects and aliases let through.
const WORST_BYTES: usize = 256 << 20;
/// A write holds about so many trees of an object at once: its copies, its managers, and what admission sees.
pub(crate) const COPIES: usize = 4;
/// A read that re-encodes holds the tree and what it makes of it.
pub(crate) const READ_COPIES: usize = 2;
/// A reader may decode shorter objects uncharged, one at a time on each thread.
pub(crate) const LARGE_BYTES: usize = 32 << 10;

/// The tree of this JSON, without decoding it.
pub(crate) fn of_json(json: &[u8]) -> usize {
    let mut bytes = json.len();
    let mut last = 0;
    let mut is_field = false;
    let mut rest = json.iter();
    while let Some(&byte) = rest.next() {
        match byte {
            b' ' | b'\n' | b'\t' | b'\r' => continue,
            b'"' => {
                while rest.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    rest.next();
                }
            }
            b'{' => {
                is_field = last == b':';
                bytes += OBJECT_BYTES;
            }
            b'}' if last == b'{' && is_field => bytes -= OBJECT_BYTES,
            b'[' => bytes += ARRAY_BYTES,
            b',' => bytes += VALUE_BYTES,
            b':' => bytes += KEY_BYTES,
            _ => {}
        }
        last = byte;
    }
    bytes
}

/// Encoded managers count as the tree that a reader may make of them.
pub(crate) fn of_object(object: &Object) -> usize {
    of_map(object.as_map()) + object.encoded_managers().map_or(0, |managers| of_value(managers.tree()))
}

/// The same, without decoding short managers.
pub(crate) fn estimate(object: &Object) -> usize {
    match object.encoded_managers().map(|managers| managers.json().len()) {
        Some(bytes) if bytes < LARGE_BYTES => of_map(object.as_map()) + bytes * MANAGERS_RATIO,
        _ => of_object(object),
    }
}

pub(crate) fn of_value(value: &Value) -> usize {
    match value {
        Value::Object(fields) => of_map(fields),
        Value::Array(items) => {
            ARRAY_BYTES
                + items.iter().map(|item| VALUE_BYTES + of_value(item)).sum::<usize>().saturating_sub(VALUE_BYTES)
        }
        Value::String(text) => text.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

pub(crate) fn of_map(fields: &Map<String, Value>) -> usize {
    let field = |(name, value): (&String, &Value)| {
        let is_empty = value.as_object().is_some_and(Map::is_empty);
        KEY_BYTES + VALUE_BYTES + name.len() + if is_empty { 0 } else { of_value(value) }
    };
    OBJECT_BYTES + fields.iter().map(field).sum::<usize>().saturating_sub(VALUE_BYTES)
}

/// The most that decoding this body can take, or `None` for JSON, which [`of_json`] can weigh.
pub(crate) fn worst_case(headers: &HeaderMap, body: &[u8]) -> Option<usize> {
    let media = String::from_utf8_lossy(headers.get(CONTENT_TYPE)?.as_bytes()).to_ascii_lowercase();
    if media.contains("yaml") && body.contains(&b'&') && body.contains(&b'*') {
        return Some(WORST_BYTES);
    }
    let is_other = ["yaml", "cbor", "protobuf"].iter().any(|name| media.contains(name));
    is_other.then(|| (body.len() * WORST_RATIO).min(WORST_BYTES))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_and_tree_weigh_the_same_but_for_punctuation() {
        for (value, least) in [
            (json!({"a": vec![json!({}); 100]}), 100 * OBJECT_BYTES),
            (json!({"a": vec![json!([[0]]); 100]}), 200 * ARRAY_BYTES),
            (json!({"a": {"b": {}, "c": {"d": {}}}}), 3 * OBJECT_BYTES),
            (json!({"a": "{[\\\"{[,:\\", "b": [1]}), OBJECT_BYTES),
        ] {
            let (text, tree) = (value.to_string(), of_value(&value));
            assert!(tree >= least && (tree..=tree + text.len()).contains(&of_json(text.as_bytes())), "{text}");
        }
    }
}
