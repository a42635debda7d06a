//! Numbers and durations inside strings, with the errors of Go's parsers, which upstream's messages repeat.

use std::num::IntErrorKind;

use quorate_api::quote::quote;

/// The units of a duration, in seconds.
const UNITS: [(&str, f64); 8] =
    [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("μs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
/// What 63 bits of nanoseconds hold.
const MAX_SECONDS: f64 = 9_223_372_036.854_776;

/// A decimal number; `function` is the name that the error gives: `Atoi` or `ParseInt`.
pub(crate) fn integer(function: &str, text: &str) -> Result<i64, String> {
    text.parse::<i64>().map_err(|error| {
        let overflows = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
        let why = if overflows { "value out of range" } else { "invalid syntax" };
        format!("strconv.{function}: parsing {}: {why}", quote(text))
    })
}

/// Checks a duration such as `1h30m`.
pub(crate) fn duration(text: &str) -> Result<(), String> {
    let fault = |what: &str| format!("time: {what} duration {}", quote(text));
    let is_numeric = |c: char| c == '.' || c.is_ascii_digit();
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Ok(());
    }
    let mut seconds = 0.0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let number: f64 = number.parse().map_err(|_no_number| fault("invalid"))?;
        match UNITS.iter().find(|(name, _)| *name == unit) {
            Some((_, scale)) => seconds += number * scale,
            None if unit.is_empty() => return Err(fault("missing unit in")),
            None => return Err(fault(&format!("unknown unit {} in", quote(unit)))),
        }
        if tail.is_empty() {
            return if seconds > MAX_SECONDS { Err(fault("invalid")) } else { Ok(()) };
        }
        rest = tail;
    }
}
