//! How long a request may take: `timeout=` in its query, within limits.

use std::time::Duration;

use quorate_api::duration::nanoseconds;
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
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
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
