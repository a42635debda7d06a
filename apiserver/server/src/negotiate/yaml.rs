//! YAML whose size is bounded by that of its JSON.
//!
//! Block style indents every line, which makes a deeply nested document a hundred times longer. Such a document is written in
//! flow style, which means the same to every reader of YAML.

use std::fmt::Write as _;

use quorate_api::codec::yaml;
use serde_json::Value;

/// YAML is at most about so many times its JSON.
pub(crate) const EXPANSION: usize = 10;
/// Short documents are always in block style.
const FREE_BYTES: usize = 4 << 10;
/// Texts that stand deeper are written on one line.
const MAX_FOLDED_INDENT: usize = 64;
/// A longer key has to be announced.
const MAX_SIMPLE_KEY_BYTES: usize = 128;

pub(crate) fn document(value: &Value) -> Vec<u8> {
    if is_too_deep(value) { flow_line("", value) } else { yaml::encode(value) }
}

/// An item of a list in block style.
pub(crate) fn item(value: Value) -> Vec<u8> {
    if is_too_deep(&value) { flow_line("- ", &value) } else { yaml::encode(&Value::Array(vec![value])) }
}

fn is_too_deep(value: &Value) -> bool {
    let (content, blanks) = measure(value, 0);
    blanks > (EXPANSION - 2) * content + FREE_BYTES
}

/// About the bytes of its JSON, and those of its indentation in block style.
fn measure(value: &Value, indent: usize) -> (usize, usize) {
    let add = |sum: (usize, usize), name: usize, part: &Value| {
        let (content, blanks) = measure(part, indent + 2);
        (sum.0 + name + content + 1, sum.1 + indent + blanks)
    };
    match value {
        Value::Object(fields) => fields.iter().fold((2, 0), |sum, (name, field)| add(sum, name.len() + 3, field)),
        Value::Array(items) => items.iter().fold((2, 0), |sum, item| add(sum, 0, item)),
        Value::String(text) if indent <= 2 * MAX_FOLDED_INDENT => (text.len() + 2, text.matches('\n').count() * indent),
        Value::String(text) => (text.len() + 2, 0),
        Value::Null | Value::Bool(_) | Value::Number(_) => (1, 0),
    }
}

fn flow_line(begin: &str, value: &Value) -> Vec<u8> {
    let mut out = begin.to_owned();
    flow(value, &mut out);
    out.push('\n');
    out.into_bytes()
}

fn flow(value: &Value, out: &mut String) {
    match value {
        Value::Object(fields) => {
            out.push('{');
            for (index, (name, field)) in fields.iter().enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                out.push_str(if name.len() > MAX_SIMPLE_KEY_BYTES { "? " } else { "" });
                quoted(name, out);
                out.push_str(": ");
                flow(field, out);
            }
            out.push('}');
        }
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                flow(item, out);
            }
            out.push(']');
        }
        Value::String(text) => quoted(text, out),
        Value::Null | Value::Bool(_) | Value::Number(_) => out.push_str(&value.to_string()),
    }
}

/// As JSON, and with escapes for what YAML forbids or takes for a line break.
fn quoted(text: &str, out: &mut String) {
    for letter in Value::from(text).to_string().chars() {
        if letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') {
            // Writing to a String cannot fail.
            let _infallible = write!(out, "\\u{:04X}", u32::from(letter));
        } else {
            out.push(letter);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::codec::FieldValidation;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deep_document_stays_short_and_reads_back() {
        let leaf = json!({"k".repeat(2000): "a\n\"\u{7f}\u{85}\u{2028}é", "n": [1.5, null, true], "z": vec![0; 5000]});
        let deep = (0..100).fold(leaf, |inner, _| json!({"a": inner}));
        assert!(yaml::encode(&deep).len() > 50 * deep.to_string().len());
        assert!(document(&deep).len() < 2 * deep.to_string().len());
        let list = [item(json!({"a": 1})), item(deep.clone())].concat();
        assert!(list.starts_with(b"- a: 1\n- {\"a\": {"));
        assert_eq!(yaml::decode(&list, None, FieldValidation::Strict).unwrap().value, json!([{"a": 1}, deep]));
    }
}
