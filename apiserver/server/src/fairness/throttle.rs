//! How many requests a level may execute while the processors are the bottleneck.
//!
//! Seats are a fixed number, so a slow member would seat more requests than it can finish. They would then wait in the
//! runtime's run queue, where nothing is fair, nothing is shed, and heartbeats wait with them. The throttle moves that wait
//! back into the levels' queues: it halves the limit while the run queue is slow, and raises it gradually otherwise.

use std::time::Duration;

use quorate_env::clock::Instant;

/// A request passes through the run queue about ten times.
const DELAY_TARGET: Duration = Duration::from_millis(50);
const SAMPLE_PERIOD: Duration = Duration::from_millis(100);
/// One slow sample may be a preempted thread.
const SLOW_SAMPLES: u32 = 2;
/// Every level may always execute this many requests.
const LIMIT_MIN: usize = 16;
/// From here on, seats are the tighter limit.
const LIMIT_MAX: usize = 1024;
/// After this long without a request, the overload is over.
const IDLE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    limit: Option<usize>,
    slow_samples: u32,
    last_sample: Option<Instant>,
}

impl Throttle {
    /// Whether the request that arrives now is to measure the run queue's delay.
    pub(super) fn begin_sample(&mut self, now: Instant) -> bool {
        let since = self.last_sample.map_or(Duration::MAX, |last| now.saturating_duration_since(last));
        if since < SAMPLE_PERIOD {
            return false;
        }
        if since > IDLE {
            *self = Self::default();
        }
        self.last_sample = Some(now);
        true
    }

    /// Returns the new limit. `busiest` is the most requests that any throttled level executes.
    pub(super) fn record(&mut self, delay: Duration, busiest: usize) -> Option<usize> {
        if delay <= DELAY_TARGET {
            self.slow_samples = 0;
            self.limit = self.limit.map(|limit| limit + limit / 8).filter(|limit| *limit < LIMIT_MAX);
            return self.limit;
        }
        self.slow_samples += 1;
        if self.slow_samples >= SLOW_SAMPLES {
            self.slow_samples = 0;
            // A flow takes half of its level's limit, so a single flood is halved by a limit of what it has now.
            let lowered = self.limit.map_or(busiest, |limit| busiest.min(limit / 2));
            self.limit = Some(lowered.max(LIMIT_MIN));
        }
        self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_falls_while_the_run_queue_is_slow_and_recovers() {
        let mut throttle = Throttle::default();
        let mut after =
            |samples, millis| (0..samples).fold(None, |_, _| throttle.record(Duration::from_millis(millis), 200));
        assert_eq!([after(1, 900), after(1, 1), after(1, 900)], [None; 3]);
        assert_eq!([after(1, 900), after(2, 900), after(20, 900)], [Some(200), Some(100), Some(16)]);
        assert_eq!([after(1, 1), after(40, 1)], [Some(18), None]);
    }

    #[test]
    fn few_requests_sample_and_a_pause_ends_the_throttling() {
        let (mut throttle, start) = (Throttle::default(), quorate_env::Clock::real().now());
        let sampled = [0, 50, 100].map(|millis| throttle.begin_sample(start + Duration::from_millis(millis)));
        assert_eq!(sampled, [true, false, true]);
        throttle.limit = Some(LIMIT_MIN);
        assert!(throttle.begin_sample(start + 2 * IDLE));
        assert_eq!(throttle.record(Duration::ZERO, 0), None);
    }
}
