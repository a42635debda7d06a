//! Values as Go prints them, for messages and cells.

use quorate_api::field::FieldError;
use serde_json::Value;

/// A scalar bare, anything else as JSON.
pub fn printed(value: &Value) -> String {
    match (value, value.as_f64()) {
        (Value::String(text), _) => text.clone(),
        (_, Some(number)) if !value.is_i64() => float(number),
        _ => json(value),
    }
}

pub(crate) fn json(value: &Value) -> String {
    quorate_api::codec::json::escaped_as_go(&value.to_string())
}

/// Only custom objects have fractions.
pub(crate) fn with_float(error: FieldError) -> FieldError {
    match error.value.as_ref().filter(|value| value.is_f64()).map(printed) {
        Some(text) => error.showing(text),
        None => error,
    }
}

/// `0.5`, `3`, `1.5e+06`.
fn float(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}
