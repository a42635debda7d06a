//! Go's syntax of durations: `30s`, `-1m30s`, `.5h`, `0`.

use std::time::Duration;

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

/// A negative duration counts as zero. The error is in Go's words.
pub fn non_negative(text: &str) -> Result<Duration, String> {
    let nanos = nanoseconds(text).map_err(|why| why.trim_start_matches("time: ").to_owned())?;
    Ok(Duration::from_nanos(nanos.max(0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each as kube-apiserver 1.37 takes or refuses it.
    #[test]
    fn durations_are_those_of_go() {
        for (text, millis) in
            [("30s", 30_000), ("1m30s", 90_000), ("500ms", 500), ("0", 0), ("1.5s", 1500), (".5s", 500), ("-1s", 0)]
        {
            assert_eq!(non_negative(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for (text, why) in [
            ("long", "invalid duration \"long\""),
            ("s", "invalid duration \"s\""),
            ("--1s", "invalid duration \"--1s\""),
            ("9999999999999999999999h", "invalid duration \"9999999999999999999999h\""),
            ("10", "missing unit in duration \"10\""),
            ("1s2", "missing unit in duration \"1s2\""),
            ("1x", "unknown unit \"x\" in duration \"1x\""),
        ] {
            assert_eq!(non_negative(text), Err(why.to_owned()), "{text}");
        }
    }
}
