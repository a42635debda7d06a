//! Bounds what invalid tokens cost: TokenReviews at the API, and lines in the log.
//!
//! A review of an unknown token is charged to its source address and to a total, and refunded if the token is valid. An
//! address that has sent a valid token is not charged to the total, so a flood from elsewhere cannot lock a scraper out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use quorate_env::clock::Instant;

/// One review each `interval`, after a burst.
#[derive(Clone, Copy)]
struct Rate {
    interval: Duration,
    burst: u32,
}

const PER_ADDRESS: Rate = Rate { interval: Duration::from_secs(2), burst: 20 };
const TOTAL: Rate = Rate { interval: Duration::from_millis(500), burst: 60 };
const KNOWN_ADDRESSES_MAX: usize = 256;
const LOG_PERIOD: Duration = Duration::from_secs(60);

impl Rate {
    /// A bucket is the time at which it is full again. Returns the bucket after one more review, if that fits.
    fn charged(self, full_at: Option<Instant>, now: Instant) -> Option<Instant> {
        let later = full_at.map_or(now, |at| at.max(now)) + self.interval;
        (later <= now + self.interval * self.burst).then_some(later)
    }

    fn refund(self, full_at: &mut Instant) {
        *full_at = full_at.checked_sub(self.interval).unwrap_or(*full_at);
    }
}

#[derive(Debug, Default)]
pub(super) struct TokenBudget {
    total: Option<Instant>,
    /// Only buckets that are not full, whose number the total bounds.
    by_address: BTreeMap<IpAddr, Instant>,
    known: BTreeSet<IpAddr>,
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl TokenBudget {
    /// Whether a token from `address` may be reviewed now.
    pub(super) fn charge(&mut self, address: IpAddr, now: Instant) -> bool {
        let Some(own) = PER_ADDRESS.charged(self.by_address.get(&address).copied(), now) else { return false };
        if !self.known.contains(&address) {
            let Some(total) = TOTAL.charged(self.total, now) else { return false };
            self.total = Some(total);
        }
        self.by_address.retain(|_, full_at| now < *full_at);
        self.by_address.insert(address, own);
        true
    }

    /// The token that `address` was charged for is valid.
    pub(super) fn refund(&mut self, address: IpAddr) {
        if let Some(own) = self.by_address.get_mut(&address) {
            PER_ADDRESS.refund(own);
        }
        if self.known.insert(address) {
            if let Some(total) = &mut self.total {
                TOTAL.refund(total);
            }
            if self.known.len() > KNOWN_ADDRESSES_MAX {
                self.known = BTreeSet::from([address]);
            }
        }
    }

    /// Counts a refused token. Returns the number since the last log line if the next line is due.
    pub(super) fn note_refusal(&mut self, now: Instant) -> Option<u64> {
        self.unlogged += 1;
        if self.logged_at.is_some_and(|at| now < at + LOG_PERIOD) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_tokens_have_a_budget_and_valid_ones_cost_nothing() {
        let (mut budget, now) = (TokenBudget::default(), quorate_env::Clock::real().now());
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        for _ in 0..1000 {
            assert!(budget.charge(address(0), now));
            budget.refund(address(0));
        }
        let mut granted = |last, now| (0..1000).filter(|_| budget.charge(address(last), now)).count();
        assert_eq!([1, 2, 3, 4, 0].map(|last| granted(last, now)), [20, 20, 20, 0, 20]);
        assert_eq!([1, 4].map(|last| granted(last, now + Duration::from_secs(2))), [1, 3]);
    }

    #[test]
    fn refusals_are_logged_once_a_minute_with_their_number() {
        let (mut budget, now) = (TokenBudget::default(), quorate_env::Clock::real().now());
        let lines = (0..=120).filter_map(|second| budget.note_refusal(now + Duration::from_secs(second)));
        assert_eq!(lines.collect::<Vec<_>>(), [1, 60, 60]);
    }
}
