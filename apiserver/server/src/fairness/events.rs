//! Events are best effort, so a busy member sheds them before anything else.
//!
//! An allowance keeps every event of ordinary bursts, however busy the member is. Each node has a smaller one of its own,
//! which always holds, so that one node can neither fill the store nor use up the allowance of all.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::clock::Instant;

const BURST: u32 = 20_000;
/// The allowance regains one event in this time.
const REFILL: Duration = Duration::from_millis(50);
const NODE_BURST: u32 = 2000;
/// Upstream's kubelet limits itself to this rate by default.
const NODE_REFILL: Duration = Duration::from_millis(20);
/// A run queue slower than this means that the processors are busy; the throttle begins at ten times as much.
const BUSY_DELAY: Duration = Duration::from_millis(5);
const BUSY_FOR: Duration = Duration::from_secs(5);
/// Recorders write no routine events for this long.
pub(super) const RETRY_AFTER_SECONDS: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct Allowance {
    /// When it is whole again.
    whole_at: Option<Instant>,
    busy_until: Option<Instant>,
    /// When each node's own allowance is whole again.
    nodes: BTreeMap<String, Instant>,
    next_sweep: Option<Instant>,
}

impl Allowance {
    pub(super) fn note_delay(&mut self, delay: Duration, now: Instant) {
        if delay > BUSY_DELAY {
            self.busy_until = Some(now + BUSY_FOR);
        }
    }

    pub(super) fn admits_from_node(&mut self, node: &str, now: Instant) -> bool {
        if self.next_sweep.is_none_or(|at| at <= now) {
            self.nodes.retain(|_, whole_at| *whole_at > now);
            self.next_sweep = Some(now + NODE_REFILL * NODE_BURST);
        }

        let whole_at = self.nodes.entry(node.to_owned()).or_insert(now);
        let after = (*whole_at).max(now) + NODE_REFILL;
        let fits = after <= now + NODE_REFILL * NODE_BURST;
        if fits {
            *whole_at = after;
        }
        fits
    }

    pub(super) fn admits(&mut self, now: Instant) -> bool {
        let whole_at = self.whole_at.map_or(now, |at| at.max(now)) + REFILL;
        if whole_at > now + REFILL * BURST {
            return self.busy_until.is_none_or(|until| until <= now);
        }
        self.whole_at = Some(whole_at);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_member_sheds_and_only_beyond_the_allowance() {
        let (mut allowance, start) = (Allowance::default(), quorate_env::Clock::real().now());
        allowance.note_delay(BUSY_DELAY * 2, start);
        let mut admitted = |at| (0..30_000).filter(|_| allowance.admits(start + at)).count();
        assert_eq!([Duration::ZERO, Duration::from_secs(1), BUSY_FOR].map(&mut admitted), [20_000, 20, 30_000]);
    }

    #[test]
    fn a_node_uses_up_only_its_own_allowance_and_is_forgotten_once_that_is_whole() {
        let (mut allowance, start) = (Allowance::default(), quorate_env::Clock::real().now());
        let admitted = |(node, second): (&str, u64)| {
            (0..3000).filter(|_| allowance.admits_from_node(node, start + Duration::from_secs(second))).count()
        };

        assert_eq!([("a", 0), ("a", 1), ("b", 1), ("c", 60)].map(admitted), [2000, 50, 2000, 2000]);
        assert_eq!(allowance.nodes.keys().collect::<Vec<_>>(), ["c"]);
    }
}
