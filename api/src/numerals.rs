//! Numbers inside strings, with the errors of Go's parsers, which upstream's messages repeat.

use std::num::IntErrorKind;

use crate::quote::quote;

/// A decimal number; `function` is the name that the error gives: `Atoi` or `ParseInt`.
pub fn integer(function: &str, text: &str) -> Result<i64, String> {
    text.parse::<i64>().map_err(|error| {
        let overflows = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
        let why = if overflows { "value out of range" } else { "invalid syntax" };
        format!("strconv.{function}: parsing {}: {why}", quote(text))
    })
}
