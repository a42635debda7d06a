//! Measures how long work has waited without any of it completing.

use std::time::Duration;

use quorate_env::Clock;

use crate::cluster::progress::StallLimits;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Paces samples. Time in which the sampler itself did not run is left out: after a pause of the whole machine, nothing
/// else has had a chance to complete either.
pub(crate) struct Sampler(Clock);

impl Sampler {
    pub(crate) fn new(clock: Clock) -> Self {
        Self(clock)
    }

    /// Waits for the next sample, and returns the time that counts for it.
    pub(crate) async fn next(&self) -> Duration {
        let began = self.0.now();
        self.0.sleep(SAMPLE_INTERVAL).await;

        self.0.now().saturating_duration_since(began).min(SAMPLE_INTERVAL * 2)
    }
}

/// See the module.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wait {
    completed: u64,
    total: Duration,
    blocked: Duration,
}

impl Wait {
    /// Any change of `completed` is progress.
    pub(crate) fn observe(&mut self, is_waiting: bool, completed: u64, step: Duration) {
        if is_waiting && completed == self.completed {
            self.total += step;
            self.blocked += step;
        } else {
            *self = Self { completed, ..Self::default() };
        }
    }

    /// The thread computes, or waits for a CPU.
    pub(crate) fn note_busy(&mut self) {
        self.blocked = Duration::ZERO;
    }

    pub(crate) fn total(&self) -> Duration {
        self.total
    }

    /// The time since the thread was last seen busy.
    pub(crate) fn blocked(&self) -> Duration {
        self.blocked
    }

    pub(crate) fn is_stalled(&self, limits: &StallLimits) -> bool {
        self.blocked >= limits.stall || self.total >= limits.unexplained
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The second in which the wait counts as stalled.
    fn stalls_at(mut sample: impl FnMut(&mut Wait, u64)) -> Option<u64> {
        let mut wait = Wait::default();
        (1..100).find(|second| {
            sample(&mut wait, *second);
            wait.is_stalled(&StallLimits::new(2 * SECOND))
        })
    }

    #[test]
    fn only_waiting_work_without_progress_is_a_stall() {
        assert_eq!(stalls_at(|wait, _| wait.observe(true, 0, SECOND)), Some(2));
        assert_eq!(stalls_at(|wait, _| wait.observe(false, 0, SECOND)), None);
        assert_eq!(stalls_at(|wait, second| wait.observe(true, second / 2, SECOND)), None);
    }

    #[test]
    fn a_busy_thread_gets_more_time_but_an_endless_loop_stalls() {
        let spin = |wait: &mut Wait, _| {
            wait.observe(true, 0, SECOND);
            wait.note_busy();
        };
        assert_eq!(stalls_at(spin), Some(10));
    }
}
