//! How long synced writes take: the one that runs, and what is usual.

use std::time::Duration;

use quorate_env::clock::Instant;

/// A write that takes so many times what is usual has stalled …
const STALL_FACTOR: u32 = 20;
/// … but not before this: disks pause by themselves.
const SHORTEST_STALL: Duration = Duration::from_secs(1);
/// However slow a disk usually is.
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// What is usual follows each write by this part of the difference.
const WEIGHT: u32 = 64;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Pace {
    began: Option<Instant>,
    usual: Duration,
    last: Duration,
}

impl Pace {
    /// A write that is tried again goes on.
    pub(super) fn begin(&mut self, now: Instant) {
        self.began.get_or_insert(now);
    }

    /// Returns how long it took.
    pub(super) fn end(&mut self, now: Instant) -> Duration {
        let took = self.began.take().map_or(Duration::ZERO, |began| now.saturating_duration_since(began));
        // One stall must not make the next one usual.
        let counted = took.min(self.limit());
        self.last = counted;
        self.usual = match self.usual {
            // Others would take a beginning from nothing for a quick disk.
            Duration::ZERO => counted,
            usual => usual.saturating_sub(usual / WEIGHT) + counted / WEIGHT,
        };
        took
    }

    pub(super) fn usual(&self) -> Duration {
        self.usual
    }

    /// Follows a disk that turns slow at once.
    pub(super) fn recent(&self) -> Duration {
        self.usual.max(self.last)
    }

    fn limit(&self) -> Duration {
        (self.usual * STALL_FACTOR).clamp(SHORTEST_STALL, LONGEST_WAIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A disk whose writes have taken so long for a while.
    fn used_to(took: Duration, start: Instant) -> Pace {
        let mut pace = Pace::default();
        for _ in 0..1000 {
            pace.begin(start);
            assert_eq!(pace.end(start + took), took);
        }
        pace
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_a_stall_depends_on_what_is_usual() {
        let start = quorate_env::Clock::real().now();
        for (usual, expected) in [(MS, 1000 * MS), (100 * MS, 2000 * MS), (900 * MS, 5000 * MS)] {
            let limit = used_to(usual, start).limit();
            assert!((expected * 9 / 10..expected * 11 / 10).contains(&limit), "{usual:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_does_not_make_the_next_one_usual() {
        let start = quorate_env::Clock::real().now();
        let mut pace = used_to(MS, start);
        pace.begin(start);
        pace.end(start + 600_000 * MS);
        assert_eq!(pace.limit(), SHORTEST_STALL);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_does_not_pass_for_a_quick_one_after_a_restart() {
        let (start, mut pace) = (quorate_env::Clock::real().now(), Pace::default());
        pace.begin(start);
        pace.end(start + 400 * MS);
        assert_eq!(pace.usual(), 400 * MS);
    }
}
