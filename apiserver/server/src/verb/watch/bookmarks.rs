//! When an idle watch gets a bookmark.
//!
//! Thousands of nodes have several watches each, so the interval grows with the connections, and the watches of one
//! client are due together, which makes one write to its socket.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use http::HeaderName;

use crate::call::Call;
use crate::server::Server;

/// On a request: its client notices by itself when the connection dies.
const PROBED: HeaderName = HeaderName::from_static("quorate-probed");
/// On the response: the watch gets only its last bookmark.
pub(super) const QUIET: HeaderName = HeaderName::from_static("quorate-quiet");

const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// A multiple of the above, within the store's history and a client's idle limit of five minutes each.
const INTERVAL_MAX: Duration = Duration::from_secs(240);

/// Among many nodes a bookmark is outdated by their heartbeats within seconds, and would only show that the watch is alive.
pub(super) fn are_needless(call: &Call) -> bool {
    call.parts.headers.contains_key(PROBED) && call.identity.node_name().is_some() && call.server.is_crowded()
}

#[derive(Clone, Copy, Debug)]
pub struct Bookmarks {
    phase: u64,
}

impl Bookmarks {
    pub fn of(user: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        user.hash(&mut hasher);
        Self { phase: hasher.finish() }
    }

    pub fn next_in(self, server: &Server) -> Duration {
        if !server.is_crowded() {
            return INTERVAL_MIN;
        }
        self.aligned(server.env().clock.wall().as_millisecond().unsigned_abs())
    }

    fn aligned(self, now_ms: u64) -> Duration {
        let interval_ms = INTERVAL_MAX.as_secs() * 1000;
        let left = Duration::from_millis(interval_ms - (now_ms + self.phase % interval_ms) % interval_ms);
        // A timer that fires a moment before the wall clock says so must not fire twice.
        if left < Duration::from_secs(1) { left + INTERVAL_MAX } else { left }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watches_of_one_client_are_due_together() {
        let due = |phase, now_ms| Duration::from_millis(now_ms) + Bookmarks { phase }.aligned(now_ms);
        let seconds = [due(0, 0), due(0, 100_500), due(0, 239_999), due(40_000, 0)].map(|due| due.as_secs_f64());
        assert_eq!(seconds.map(|due| due.to_string()), ["240", "240", "480", "200"]);
    }
}
