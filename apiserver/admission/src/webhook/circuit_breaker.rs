//! How long a webhook is waited for. Breaker and budget shorten the wait only to refuse a request sooner: a webhook is
//! always called, and a shortened call that times out admits nothing but a node's heartbeat.

use std::time::Duration;

use tokio::time::Instant;

/// For all webhooks of one request together; as much as a single one may be given.
pub const DEFAULT_BUDGET: Duration = Duration::from_secs(30);
/// What a quick webhook gets behind an open breaker or beyond the budget.
const LEAST: Duration = Duration::from_millis(500);
/// A slower one gets so many times its slowest answer: else whoever opens the breaker would make it fail for everybody.
const MARGIN: u32 = 2;
/// Time-outs without an answer between them that open the breaker. Other failures are quick and hold nobody up.
const OPENING_TIMEOUTS: u32 = 5;
/// Between the calls that get their whole time although the breaker is open.
const PROBE_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Breaker {
    timeouts: u32,
    /// Never forgotten, since anybody can bring about quick answers.
    slowest: Duration,
    /// Set while it is open.
    next_probe: Option<Instant>,
}

impl Breaker {
    pub(super) fn is_open(&self) -> bool {
        self.next_probe.is_some()
    }

    /// No wait is shortened to less.
    pub(super) fn least(&self) -> Duration {
        LEAST.max(self.slowest * MARGIN)
    }

    /// The time for a call that begins now.
    pub(super) fn grant(&mut self, timeout: Duration, now: Instant) -> Duration {
        let least = self.least();
        match &mut self.next_probe {
            Some(next) if now < *next => return timeout.min(least),
            Some(next) => *next = now + timeout + PROBE_PAUSE,
            None => {}
        }
        timeout
    }

    pub(super) fn timed_out(&mut self, now: Instant) {
        self.timeouts = self.timeouts.saturating_add(1);
        if self.timeouts == OPENING_TIMEOUTS {
            self.next_probe = Some(now + PROBE_PAUSE);
        }
    }

    pub(super) fn answered(&mut self, after: Duration) {
        *self = Self { slowest: self.slowest.max(after), ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_breaker_lets_one_call_at_a_time_wait_long() {
        let (start, whole) = (quorate_env::Clock::real().now(), Duration::from_secs(10));
        let mut breaker = Breaker::default();
        for _ in 0..OPENING_TIMEOUTS {
            assert_eq!(breaker.grant(whole, start), whole);
            breaker.timed_out(start);
        }
        let granted = [0, 4, 5, 5, 19, 20].map(|second| breaker.grant(whole, start + Duration::from_secs(second)));
        assert_eq!(granted, [LEAST, LEAST, whole, LEAST, LEAST, whole]);
        breaker.answered(Duration::ZERO);
        breaker.timed_out(start);
        assert_eq!(breaker.grant(whole, start), whole);
    }

    #[test]
    fn an_open_breaker_leaves_a_slow_webhook_its_usual_time() {
        let (now, mut breaker) = (quorate_env::Clock::real().now(), Breaker::default());
        breaker.answered(Duration::from_secs(2));
        breaker.answered(Duration::ZERO);
        for _ in 0..OPENING_TIMEOUTS {
            breaker.timed_out(now);
        }
        assert_eq!([10, 3].map(|whole| breaker.grant(Duration::from_secs(whole), now).as_secs()), [4, 3]);
    }
}
