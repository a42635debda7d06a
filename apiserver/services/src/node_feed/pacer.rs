//! The rate of snapshots for nodes that cannot resume.
//!
//! After a restart or a failover, thousands may need one together, and their heartbeats use the same network. Each keeps
//! its last state while it waits.

use std::time::Duration;

use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::sync::Mutex;

/// Half of a gigabit link.
const BYTES_PER_SECOND: u32 = 64 << 20;

/// The queue is as long as the open subscriptions at most.
#[derive(Debug, Default)]
pub(super) struct SnapshotPacer {
    next_at: Mutex<Option<Instant>>,
}

impl SnapshotPacer {
    /// Resolves when a snapshot of this size may be sent. A subscriber that leaves before then delays no other.
    pub(super) async fn admit(&self, clock: &Clock, bytes: usize) {
        let arrived = clock.now();
        let mut next_at = self.next_at.lock().await;
        let turn = next_at.map_or(arrived, |next_at| next_at.max(arrived));
        if turn > clock.now() {
            clock.sleep_until(turn).await;
        }

        // Not from now, or late wake-ups would add up along the queue.
        *next_at = Some(turn + Duration::from_secs(bytes as u64) / BYTES_PER_SECOND);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const ONE_SECOND: usize = BYTES_PER_SECOND as usize;

    #[tokio::test(start_paused = true)]
    async fn snapshots_follow_each_other_at_the_rate_and_those_given_up_take_no_turn() {
        let clock = Clock::real();
        let pacer = SnapshotPacer::default();
        let began = clock.now();
        let admitted_after = async |bytes| {
            pacer.admit(&clock, bytes).await;
            (clock.now() - began).as_secs()
        };

        assert_eq!(join_all([ONE_SECOND, 2 * ONE_SECOND, ONE_SECOND].map(&admitted_after)).await, [0, 1, 3]);

        let given_up = clock.timeout(Duration::from_millis(100), admitted_after(60 * ONE_SECOND)).await;
        assert!(given_up.is_err());
        assert_eq!(admitted_after(ONE_SECOND).await, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn snapshots_that_take_less_than_a_tick_of_the_timer_keep_the_rate() {
        let clock = Clock::real();
        let pacer = SnapshotPacer::default();
        let began = clock.now();

        join_all((0..10_000).map(|_| pacer.admit(&clock, ONE_SECOND / 4000))).await;

        assert_eq!((clock.now() - began).as_secs(), 2);
    }
}
