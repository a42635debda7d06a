//! Go's syntax of durations: `30s`, `-1m30s`, `.5h`, `0`.

use crate::quote::quote;

/// Later digits of a fraction are less than a nanosecond in every unit.
const FRACTION_DIGITS_MAX: usize = 18;

/// The error is in Go's words.
pub fn nanoseconds(text: &str) -> Result<i64, String> {
    let fault = |what: &str| format!("time: {what} duration {}", quote(text));
    let is_numeric = |letter: char| letter == '.' || letter.is_ascii_digit();
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    let mut total = 0_i128;
    loop {
        let (number, tail) = rest.split_at(rest.find(|letter| !is_numeric(letter)).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
        let digits: i128 = format!("{whole}{fraction}").parse().map_err(|_no_number| fault("invalid"))?;
        let scale = match unit {
            "h" => 3_600_000_000_000,
            "m" => 60_000_000_000,
            "s" => 1_000_000_000,
            "ms" => 1_000_000,
            "us" | "µs" | "μs" => 1000,
            "ns" => 1,
            "" => return Err(fault("missing unit in")),
            _ => return Err(fault(&format!("unknown unit {} in", quote(unit)))),
        };
        total = total.saturating_add(fraction.bytes().fold(digits.saturating_mul(scale), |part, _| part / 10));
        if tail.is_empty() {
            return i64::try_from(if text.starts_with('-') { -total } else { total }).map_err(|_long| fault("invalid"));
        }
        rest = tail;
    }
}
