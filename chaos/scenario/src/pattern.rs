//! Patterns for names and objects. `expect` checks them and `explore` derives them, so the two always agree.

use serde_json::{Value, json};

/// The only key of a pattern for the number of a list's items.
pub(crate) const LENGTH: &str = "$length";

/// `pattern` is a name, or a prefix followed by `*`.
pub(crate) fn name_matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

#[derive(Debug, PartialEq)]
pub(crate) struct Mismatch {
    /// Such as `.status.replicas`.
    pub(crate) path: String,
    /// Such as `is 1, expected 3`.
    pub(crate) detail: String,
    /// The pattern, reduced to this one field.
    pub(crate) pattern: Value,
}

/// The first field of `pattern` that `value` lacks. Each item of a list must match some item, in any order. Null
/// matches an absent field, and so does an empty list.
pub(crate) fn mismatch(pattern: &Value, value: &Value) -> Option<Mismatch> {
    let found = |detail, pattern| Mismatch { path: String::new(), detail, pattern };
    let is_match = match (pattern, value) {
        (Value::Object(fields), Value::Array(_) | Value::Null) if fields.len() == 1 && fields.contains_key(LENGTH) => {
            let length = value.as_array().map_or(0, Vec::len);
            let detail = format!("has {length} items, expected {}", fields[LENGTH]);
            return (fields[LENGTH] != length).then(|| found(detail, pattern.clone()));
        }
        (Value::Object(fields), _) if !fields.is_empty() => {
            return fields.iter().find_map(|(key, pattern)| {
                let Mismatch { path, detail, pattern } = mismatch(pattern, &value[key])?;
                Some(Mismatch { path: format!(".{key}{path}"), detail, pattern: json!({key: pattern}) })
            });
        }
        (Value::Array(patterns), Value::Array(items)) if !patterns.is_empty() => {
            let absent = patterns.iter().find(|pattern| items.iter().all(|item| mismatch(pattern, item).is_some()))?;
            return Some(found(format!("has no item {absent}"), json!([absent])));
        }
        (Value::Object(_), _) => value.is_object(),
        (Value::Array(patterns), Value::Null) => patterns.is_empty(),
        // YAML needs no quotes around the "True" of a condition or the "3" of a label.
        (Value::Bool(_) | Value::Number(_), Value::String(text)) => text.eq_ignore_ascii_case(&pattern.to_string()),
        (Value::String(text), Value::Bool(_)) => text.eq_ignore_ascii_case(&value.to_string()),
        _ => pattern == value,
    };

    let show = |value: &Value| if value.is_null() { "absent".to_owned() } else { value.to_string() };
    (!is_match).then(|| found(format!("is {}, expected {}", show(value), show(pattern)), pattern.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_subset_of_the_object() {
        let object = json!({"n": 3, "list": [{"type": "A", "status": "False"}, {"type": "B", "status": "True"}]});

        for (pattern, expected) in [
            (json!({"n": 3, "other": null, "none": []}), ""),
            (json!({"list": [{"type": "B", "status": true}, {"type": "A"}]}), ""),
            (json!({"list": [{"status": true, "type": "A"}]}), r#".list has no item {"status":true,"type":"A"}"#),
            (json!({"list": {"$length": 2}, "none": {"$length": 0}}), ""),
            (json!({"list": {"$length": 1}}), ".list has 2 items, expected 1"),
            (json!({"n": null}), ".n is 3, expected absent"),
            (json!({"status": {}}), ".status is absent, expected {}"),
            (json!({"status": {"n": 0}}), ".status.n is absent, expected 0"),
        ] {
            let message = mismatch(&pattern, &object).map(|found| format!("{} {}", found.path, found.detail));
            assert_eq!(message.unwrap_or_default(), expected);
        }
    }
}
