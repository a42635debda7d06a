//! The spans that the wall clock has jumped over. A deadline that is stored as a timestamp does not count them.

use std::ops::Range;

use jiff::Timestamp;
use quorate_env::clock::Instant;

/// A smaller difference between the two clocks is drift.
const STEP_MIN_MILLIS: i64 = 2000;
/// Beyond this many spans, the two oldest are merged.
const SPANS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Skipped {
    last: (Instant, Timestamp),
    /// In Unix seconds, ascending.
    spans: Vec<Range<i64>>,
}

impl Skipped {
    pub(super) fn new(now: Instant, wall: Timestamp) -> Self {
        Self { last: (now, wall), spans: Vec::new() }
    }

    /// Takes a reading of both clocks.
    pub(super) fn observe(&mut self, now: Instant, wall: Timestamp) {
        let (then, wall_then) = std::mem::replace(&mut self.last, (now, wall));
        let expected = wall_then.checked_add(now.saturating_duration_since(then)).unwrap_or(wall);
        let step = wall.as_millisecond() - expected.as_millisecond();
        if step >= STEP_MIN_MILLIS {
            self.spans.push(expected.as_second()..wall.as_second());
        } else if step <= -STEP_MIN_MILLIS {
            // What lies ahead again will be lived through after all.
            self.spans.retain_mut(|span| {
                span.end = span.end.min(wall.as_second());
                span.start < span.end
            });
        }
        if self.spans.len() > SPANS_MAX {
            let oldest = self.spans.remove(0);
            self.spans[0].start = oldest.start;
        }
    }

    pub(super) fn seconds_since(&self, since: Timestamp) -> i64 {
        self.spans.iter().map(|span| (span.end - span.start.max(since.as_second())).max(0)).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_step_counts_for_earlier_timestamps_until_it_is_undone() {
        let (start, at) = (quorate_env::Clock::real().now(), |second| Timestamp::from_second(second).unwrap());
        let mut skipped = Skipped::new(start, at(100));
        let mut after = |seconds, wall| {
            skipped.observe(start + Duration::from_secs(seconds), at(wall));
            [100, 9000].map(|since| skipped.seconds_since(at(since)))
        };
        assert_eq!(after(60, 160), [0, 0], "a stall is no step");
        assert_eq!(after(61, 8161), [8000, 0]);
        assert_eq!(after(62, 162), [1, 0]);
    }
}
