//! How long a request may take: `timeout=` in its query, within limits.

use std::time::Duration;

use quorate_api::quote::quote;
use quorate_api::status::Status;

use crate::query::Query;

/// Upstream's default of `--request-timeout`.
pub(crate) const DEFAULT: Duration = Duration::from_secs(60);

/// Marks an answer that its client must have read within so long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadWithin(pub(crate) Duration);

/// A caller can only ask for less than `most`.
pub(super) fn of(query: &Query, most: Duration) -> Result<Duration, Status> {
    let text = query.get("timeout");
    if text.is_empty() {
        return Ok(most);
    }
    match duration(text) {
        Ok(limit) if limit.is_zero() => Ok(most),
        Ok(limit) => Ok(limit.min(most)),
        Err(why) => Err(Status::bad_request(format!("invalid timeout specified in the request URL - time: {why}"))),
    }
}

/// Go's syntax of durations: `30s`, `1m30s`, `.5h`, `0`; less than nothing is nothing. The error is in Go's words.
fn duration(text: &str) -> Result<Duration, String> {
    let shown = quote(text);
    let invalid = || format!("invalid duration {shown}");
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let is_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter| !is_number(letter)).unwrap_or(rest.len()));
        let number: f64 = number.parse().map_err(|_not_a_number| invalid())?;
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let seconds = match unit {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" | "μs" => 1e-6,
            "ns" => 1e-9,
            "" => return Err(format!("missing unit in duration {shown}")),
            other => return Err(format!("unknown unit {} in duration {shown}", quote(other))),
        };
        let part = Duration::try_from_secs_f64(number * seconds).map_err(|_too_long| invalid())?;
        total = total.checked_add(part).ok_or_else(invalid)?;
        rest = after;
    }
    Ok(if text.starts_with('-') { Duration::ZERO } else { total })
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
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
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
            assert_eq!(duration(text), Err(why.to_owned()), "{text}");
        }
    }
}
