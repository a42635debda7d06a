//! Each refusal of a client is logged once: whoever repeats or varies it cannot fill the log.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use jiff::Timestamp;
use parking_lot::Mutex;

/// Different refusals in the log within a minute. Metrics count all, and the audit log has each.
const MAX_A_MINUTE: usize = 100;
const MAX_REASON_BYTES: usize = 512;

#[derive(Debug, Default)]
pub struct Refusals(Mutex<Minute>);

#[derive(Debug, Default)]
struct Minute {
    number: i64,
    told: BTreeSet<(Option<IpAddr>, String)>,
}

impl Refusals {
    pub fn log(&self, from: Option<SocketAddr>, code: u16, reason: &str, now: Timestamp) {
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON_BYTES)];
        if self.is_news(from.map(|from| from.ip()), reason, now.as_second() / 60) {
            tracing::info!(from = from.map(tracing::field::display), code, reason, "a request is refused");
        }
    }

    fn is_news(&self, from: Option<IpAddr>, reason: &str, number: i64) -> bool {
        let mut minute = self.0.lock();
        if minute.number != number {
            *minute = Minute { number, told: BTreeSet::new() };
        }
        minute.told.len() < MAX_A_MINUTE && minute.told.insert((from, reason.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_repeating_nor_varying_fills_the_log() {
        let refusals = Refusals::default();
        assert_eq!([1, 1, 2].map(|minute| refusals.is_news(None, "expired", minute)), [true, false, true]);
        assert_eq!((0..1000).filter(|n| refusals.is_news(None, &n.to_string(), 3)).count(), MAX_A_MINUTE);
    }
}
