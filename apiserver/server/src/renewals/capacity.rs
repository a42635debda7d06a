//! A member whose heartbeats are late takes no new nodes, so that it keeps those that it has.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

/// Soon after this a node doubts its member, and adds a probe to its load.
pub(crate) const LATE: Duration = Duration::from_secs(1);
/// Every node renews once in this time.
const WINDOW: Duration = Duration::from_secs(10);
/// The member is full if this part of a window's renewals is late, and at least [`LATE_MIN`] of them.
const LATE_PART: u32 = 10;
/// The heartbeats of a small cluster are late for other reasons than their number.
const LATE_MIN: u32 = 100;
const FULL_FOR: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(crate) struct Capacity(Mutex<Tally>);

#[derive(Debug, Default)]
struct Tally {
    window_ends: Option<Instant>,
    all: u32,
    late: u32,
    full_until: Option<Instant>,
}

/// Counts a renewal when it is dropped, so also one that has failed or whose node has given up.
pub(crate) struct Waiting<'a> {
    capacity: &'a Capacity,
    clock: &'a Clock,
    since: Instant,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let now = self.clock.now();
        self.capacity.note(now - self.since, now);
    }
}

impl Capacity {
    pub(crate) fn waiting<'a>(&'a self, clock: &'a Clock) -> Waiting<'a> {
        Waiting { capacity: self, clock, since: clock.now() }
    }

    /// Takes the time from a renewal's admission to its commit.
    pub(crate) fn note(&self, took: Duration, now: Instant) {
        let mut tally = self.0.lock();
        if tally.window_ends.is_none_or(|ends| ends <= now) {
            (tally.window_ends, tally.all, tally.late) = (Some(now + WINDOW), 0, 0);
        }
        tally.all += 1;
        if took > LATE {
            tally.late += 1;
            if tally.late >= LATE_MIN.max(tally.all / LATE_PART) {
                tally.full_until = Some(now + FULL_FOR);
            }
        }
    }

    pub(crate) fn is_full(&self, now: Instant) -> bool {
        self.0.lock().full_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_full_while_a_tenth_of_many_heartbeats_is_late() {
        let start = Clock::real().now();
        let after = |timely: u32, late: u32| {
            let capacity = Capacity::default();
            (0..timely).for_each(|_| capacity.note(LATE, start));
            (0..late).for_each(|_| capacity.note(LATE * 2, start));
            [start, start + FULL_FOR].map(|at| capacity.is_full(at))
        };
        assert_eq!([after(0, 99), after(10_000, 900), after(9000, 1000)], [[false; 2], [false; 2], [true, false]]);
    }
}
