//! The time that may count against a silent peer.
//!
//! Silence is evidence only while this process was listening. Monotonic time also runs while the process is stopped,
//! swapped out or cut off from its data, so a grace period measured with it blames the peer for our own delay.

use std::time::Duration;

use crate::clock::Instant;

/// A stopwatch that advances only between ticks that came on time. Grace periods are differences of its readings.
#[derive(Clone, Debug)]
pub struct GraceClock {
    elapsed: Duration,
    last_tick: Instant,
    gap_max: Duration,
}

impl GraceClock {
    /// Starts at zero. A longer gap than `gap_max` between two ticks is a stall, so tick several times within it.
    pub fn new(now: Instant, gap_max: Duration) -> Self {
        Self { elapsed: Duration::ZERO, last_tick: now, gap_max }
    }

    /// Counts the time since the last tick, unless it was a stall or the caller was not listening. Returns whether it counted.
    pub fn tick(&mut self, now: Instant, was_listening: bool) -> bool {
        let gap = now.saturating_duration_since(self.last_tick);
        self.last_tick = self.last_tick.max(now);
        let counts = was_listening && gap <= self.gap_max;
        if counts {
            self.elapsed += gap;
        }
        counts
    }

    /// The time counted up to the last tick.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Clock;

    #[tokio::test(start_paused = true)]
    async fn stalls_and_time_without_listening_do_not_count() {
        let start = Clock::real().now();
        let mut clock = GraceClock::new(start, Duration::from_secs(3));
        let ticks = [(1, true), (4, true), (64, true), (65, false), (66, true)];
        let counted =
            ticks.map(|(second, was_listening)| clock.tick(start + Duration::from_secs(second), was_listening));
        assert_eq!(counted, [true, true, false, false, true]);
        assert_eq!(clock.elapsed(), Duration::from_secs(5));
    }
}
