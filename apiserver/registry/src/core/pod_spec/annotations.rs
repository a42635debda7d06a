//! JSON inside strings: the annotations that came before tolerations and taints were fields, and registry credentials.

use quorate_api::codec::{FieldValidation, json};
use quorate_api::schema;
use serde_json::Value;

use super::super::super::rules::{At, Errors};

/// Reads `text` as null or as what Go calls `go_type`: a list if that begins with `[]`, else an object. The error is
/// worded as by Go's decoder.
pub(crate) fn parse(text: &[u8], go_type: &str) -> Result<Value, String> {
    let value = serde_json::from_slice(text)
        .map_err(|error| quorate_api::codec::syntax_fault(text).unwrap_or_else(|| error.to_string()))?;
    shaped(value, go_type)
}

fn shaped(value: Value, go_type: &str) -> Result<Value, String> {
    let found = match (&value, go_type.starts_with("[]")) {
        (Value::Null, _) | (Value::Array(_), true) | (Value::Object(_), false) => return Ok(value),
        (Value::Array(_), _) => "array",
        (Value::Object(_), _) => "object",
        (Value::Bool(_), _) => "bool",
        (Value::Number(_), _) => "number",
        (Value::String(_), _) => "string",
    };
    Err(format!("json: cannot unmarshal {found} into Go value of type {go_type}"))
}

/// Applies `rule` to the list of `element`s, a type of the core group, that the annotation `key` holds.
pub(crate) fn json_list(
    annotations: &At<'_>,
    key: &str,
    element: &str,
    rule: fn(&At<'_>, &mut Errors),
    errors: &mut Errors,
) {
    let text = annotations.key(key).text();
    if text.is_empty() {
        return;
    }
    let schema = schema::named(&format!("io.k8s.api.core.v1.{element}"));
    let typed = |item: &Value| {
        let item = shaped(item.clone(), &format!("core.{element}"))?;
        json::check(item, schema, FieldValidation::Ignore).map(|read| read.value).map_err(|error| error.to_string())
    };
    let list = parse(text.as_bytes(), &format!("[]core.{element}"));
    match list.and_then(|list| list.as_array().into_iter().flatten().map(typed).collect::<Result<Value, String>>()) {
        Ok(list) => rule(&At::with_path(Some(&list), annotations.path().child(key)), errors),
        Err(why) => errors.invalid_value(annotations, key, why),
    }
}
