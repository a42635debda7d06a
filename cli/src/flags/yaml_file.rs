//! YAML files of flags, whose values are taken as typed.

use std::collections::BTreeMap;

use quorate_api::config_file::{self, Cause, Content, Node};
use serde_json::{Map, Value};

/// Flags are a mapping of lists, in etcd's file within sections; more is a mistake.
const MAX_DEPTH: usize = 4;

/// A file of flags.
#[derive(Debug, Default)]
pub(crate) struct Flags {
    /// Every scalar is the string that was typed: `007`, `1.10` and `no` are names here, not numbers and booleans.
    pub(crate) values: Map<String, Value>,
    /// The line of each key; one within a section is named `section.key`.
    pub(crate) lines: BTreeMap<String, usize>,
}

pub(crate) fn flags(text: &str) -> Result<Flags, String> {
    // Text copied from a web page has them. YAML takes one for a letter, and finds a mistake only further on.
    let hides_key = |line: &str| {
        let line = line.split('#').next().unwrap_or_default();
        line.split_once(':').is_some_and(|(key, value)| key.contains('\u{a0}') || value.starts_with('\u{a0}'))
    };

    read(text).map_err(|error| match text.lines().position(hides_key) {
        Some(index) => format!("line {}: there is a non-breaking space; replace it with a plain one", index + 1),
        None => error,
    })
}

fn read(text: &str) -> Result<Flags, String> {
    let root = config_file::tree(text).map_err(|error| match &error.cause {
        Cause::RepeatedKey { key, .. } => format!("line {}: {key} is given twice; remove one", error.line),
        Cause::NotAKey => format!("line {}: expected a flag name", error.line),
        _ => error.to_string(),
    })?;
    let Some(root) = root else { return Ok(Flags::default()) };
    let mut lines = BTreeMap::new();
    match value(&root, "", 0, &mut lines)? {
        Value::Object(values) => Ok(Flags { values, lines }),
        _ => Err(format!("line {}: expected a mapping of flag names to values, as in `zone: east`", root.line)),
    }
}

fn value(node: &Node, prefix: &str, depth: usize, lines: &mut BTreeMap<String, usize>) -> Result<Value, String> {
    match &node.content {
        Content::Null => Ok(Value::Null),
        Content::Scalar(text) if node.is_plain && matches!(text.as_str(), "Null" | "NULL") => Ok(Value::Null),
        Content::Scalar(text) => Ok(Value::String(text.clone())),
        Content::List(items) if depth < MAX_DEPTH => {
            items.iter().map(|item| value(item, prefix, depth + 1, lines)).collect()
        }
        Content::Map(entries) if depth < MAX_DEPTH => {
            let mut values = Map::new();
            for entry in entries {
                if entry.key == "<<" {
                    return Err(format!("line {}: <<: expected a mapping of flags", entry.line));
                }
                let path = format!("{prefix}{}", entry.key);
                values.insert(entry.key.clone(), value(&entry.value, &format!("{path}."), depth + 1, lines)?);
                lines.insert(path, entry.included_on);
            }
            Ok(Value::Object(values))
        }
        _ => Err(format!("line {}: expected a value or a list of values", node.line)),
    }
}

pub(crate) fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Array(items) => items.iter().map(scalar_text).collect::<Option<Vec<_>>>().map(|texts| texts.join(",")),
        Value::Null | Value::Object(_) => None,
    }
}

/// Whether a flag takes a list by being given once for each item, in which a comma is then an ordinary character.
pub(crate) fn is_repeated(flag: &clap::Arg) -> bool {
    matches!(flag.get_action(), clap::ArgAction::Append) && flag.get_value_delimiter().is_none()
}

/// YAML 1.1's and Go's spellings of true and false.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" | "t" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The decimal digits of a YAML integer, such as `1_000` or `0x10`.
pub(crate) fn integer(text: &str) -> Option<String> {
    let number = config_file::document(text).ok()?;
    let is_bare = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-_".contains(letter));
    (is_bare && (number.is_i64() || number.is_u64())).then(|| number.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_api::config_file::{SECOND_DOCUMENT, document};
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_stay_as_typed() {
        let read = flags("# flags\nname: 007\nzone: &z 1.10\nlabels: [no, 0x1F, 1e3, *z]\nempty:\n").unwrap();
        let expected = json!({"name": "007", "zone": "1.10", "labels": ["no", "0x1F", "1e3", "1.10"], "empty": null});
        assert_eq!((Value::Object(read.values), read.lines["labels"]), (expected, 4));
    }

    #[test]
    fn sections_can_be_aliased_and_merged() {
        let read =
            flags("a: &a {x: 1, y: [2]}\nb: *a\nc:\n  x: 3\n  <<: [*a, {y: 4, z: 5}]\n<<: {d: 6, b: 7}\n").unwrap();
        let a = json!({"x": "1", "y": ["2"]});
        assert_eq!(["b.x", "c.x", "c.z", "d"].map(|key| read.lines[key]), [2, 4, 5, 6]);
        assert_eq!(
            Value::Object(read.values),
            json!({"a": a, "b": a, "c": {"x": "3", "y": ["2"], "z": "5"}, "d": "6"})
        );
        assert_eq!(flags("a: 1\n<<: b").unwrap_err(), "line 2: <<: expected a mapping of flags");
    }

    #[test]
    fn what_editors_add_changes_nothing() {
        for text in ["\u{feff}zone: east\n", "zone: east\r\n", "---\nzone: east\n---\n", "zone: east\n---\n# end\n"] {
            assert_eq!(Value::Object(flags(text).unwrap().values), json!({"zone": "east"}), "{text:?}");
            assert_eq!(document(text).unwrap(), json!({"zone": "east"}), "{text:?}");
        }
    }

    #[test]
    fn nothing_is_dropped_silently() {
        assert_eq!(flags("a: 1\na: 2").unwrap_err(), "line 2: a is given twice; remove one");
        assert_eq!(flags("a: 1\n---\nb: 2").unwrap_err(), format!("line 3: {SECOND_DOCUMENT}"));
        assert!(document("a: 1\n---\nb: 2").unwrap_err().contains(SECOND_DOCUMENT));
    }
}
