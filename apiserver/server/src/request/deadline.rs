//! How long a request may take: `timeout=` in its query, within limits.

use std::time::Duration;

use quorate_api::duration;
use quorate_api::query::Query;
use quorate_api::status::Status;

/// Upstream's default of `--request-timeout`.
pub(crate) const DEFAULT: Duration = Duration::from_secs(60);
/// A client that has no room for a chunk for so long is cut off: its watch ends, and it may resume from what it has
/// read, as upstream's clients have to that stay behind.
pub const STALL_LIMIT: Duration = Duration::from_secs(60);

/// Marks an answer that its client must have read within so long.
#[derive(Clone, Copy, Debug)]
pub struct ReadWithin(pub Duration);

/// A caller can only ask for less than `most`.
pub(crate) fn of(query: &Query, most: Duration) -> Result<Duration, Status> {
    let text = query.get("timeout");
    if text.is_empty() {
        return Ok(most);
    }
    match duration::non_negative(text) {
        Ok(limit) if limit.is_zero() => Ok(most),
        Ok(limit) => Ok(limit.min(most)),
        Err(why) => Err(Status::bad_request(format!("invalid timeout specified in the request URL - time: {why}"))),
    }
}
