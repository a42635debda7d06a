//! Monotonic and wall time behind one handle.
#![expect(clippy::disallowed_methods, reason = "this module is the seam that the ban points to")]

use std::future::Future;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
pub use tokio::time::Instant;

/// Two wall clocks agree if they differ by no more than this.
pub const SKEW_TOLERANCE: SignedDuration = SignedDuration::from_secs(2);

/// The future did not finish in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("deadline of {0:?} exceeded")]
pub struct Elapsed(pub Duration);

/// A source of time. Monotonic time is tokio's, so that tests and the simulation can pause it.
#[derive(Clone, Debug)]
pub struct Clock {
    source: Source,
    /// See [`Clock::set_agreed`]; with the instant at which it was set.
    agreed: Arc<RwLock<Option<(Timestamp, Instant)>>>,
}

#[derive(Clone, Debug)]
enum Source {
    Real,
    /// The offset is in milliseconds.
    Simulated {
        start: Timestamp,
        origin: Instant,
        offset: Arc<AtomicI64>,
    },
}

impl Clock {
    pub fn real() -> Self {
        Self { source: Source::Real, agreed: Arc::default() }
    }

    /// A wall clock that reads `start` now and advances with tokio's (paused) time only.
    pub fn simulated(start: Timestamp) -> Self {
        let source = Source::Simulated { start, origin: Instant::now(), offset: Arc::default() };
        Self { source, agreed: Arc::default() }
    }

    /// Set a simulated wall clock, and its clones, so many milliseconds ahead of what it would show, or behind.
    pub fn set_offset(&self, milliseconds: i64) {
        if let Source::Simulated { offset, .. } = &self.source {
            offset.store(milliseconds, Ordering::Relaxed);
        }
    }

    pub fn now(&self) -> Instant {
        Instant::now()
    }

    /// Gives this clock and its clones the present time as a cluster's members agree on it, or takes that back.
    pub fn set_agreed(&self, time: Option<Timestamp>) {
        *self.agreed.write().unwrap_or_else(PoisonError::into_inner) = time.map(|time| (time, Instant::now()));
    }

    /// The machine's time, unless that differs from the agreed time as the monotonic clock has carried it on.
    pub fn wall(&self) -> Timestamp {
        let machine = self.machine_wall();
        let agreed = *self.agreed.read().unwrap_or_else(PoisonError::into_inner);

        let carried = agreed.and_then(|(time, since)| time.checked_add(since.elapsed()).ok());
        carried.filter(|time| time.duration_since(machine).abs() > SKEW_TOLERANCE).unwrap_or(machine)
    }

    /// The machine's time, right or wrong. It is only for comparing clocks.
    pub fn machine_wall(&self) -> Timestamp {
        match &self.source {
            Source::Real => Timestamp::now(),
            Source::Simulated { start, origin, offset } => {
                let passed = SignedDuration::try_from(origin.elapsed()).unwrap_or(SignedDuration::MAX);
                let offset = SignedDuration::from_millis(offset.load(Ordering::Relaxed));
                start.saturating_add(passed.saturating_add(offset)).unwrap_or(Timestamp::MAX)
            }
        }
    }

    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    pub async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep_until(deadline).await;
    }

    pub async fn timeout<F: Future>(&self, limit: Duration, future: F) -> Result<F::Output, Elapsed> {
        tokio::time::timeout(limit, future).await.map_err(|_elapsed| Elapsed(limit))
    }

    /// Ticks every `period`, the first one a period from now; a late tick is not made up for.
    pub fn interval(&self, period: Duration) -> tokio::time::Interval {
        let mut interval = tokio::time::interval_at(Instant::now() + period, period);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn simulated_wall_follows_paused_time() {
        let start: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let clock = Clock::simulated(start);
        clock.sleep(Duration::from_secs(90)).await;
        assert_eq!(clock.wall().to_string(), "2026-01-01T00:01:30Z");
        clock.clone().set_offset(-60_000);
        assert_eq!(clock.wall().to_string(), "2026-01-01T00:00:30Z");
    }

    #[tokio::test(start_paused = true)]
    async fn an_agreed_time_outlasts_a_step_of_the_machine() {
        let clock = Clock::simulated(Timestamp::UNIX_EPOCH);
        let seconds = || [clock.wall(), clock.machine_wall()].map(Timestamp::as_second);
        clock.clone().set_agreed(Some(Timestamp::UNIX_EPOCH));
        clock.sleep(Duration::from_secs(10)).await;

        clock.set_offset(1000);
        assert_eq!(seconds(), [11, 11]);
        clock.set_offset(60_000);
        assert_eq!(seconds(), [10, 70]);
        clock.set_agreed(None);
        assert_eq!(seconds(), [70, 70]);
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_names_its_limit() {
        let clock = Clock::simulated(Timestamp::UNIX_EPOCH);
        let outcome = clock.timeout(Duration::from_millis(5), std::future::pending::<()>()).await;
        assert_eq!(outcome, Err(Elapsed(Duration::from_millis(5))));
    }
}
