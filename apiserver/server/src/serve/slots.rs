//! A listener's authenticated connections. They stop short of its limit, so that it can still accept a client and say so, and
//! the last of them are kept for Leases and administrators.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::memory::Rank;

/// Each of the three reserves (Leases, administrators, unauthenticated connections) is a sixteenth, up to this.
const MAX_RESERVE: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct Slots {
    most: usize,
    taken: Arc<AtomicUsize>,
}

/// Counts until it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Slots,
    rank: Rank,
}

impl Slots {
    pub(super) fn of(most: usize) -> Self {
        Self { most, taken: Arc::default() }
    }

    fn ceiling(&self, rank: Rank) -> usize {
        let reserves = match rank {
            Rank::Administrator => 1,
            Rank::Lease => 2,
            Rank::Ordinary | Rank::Probe => 3,
        };
        self.most - reserves * (self.most / 16).min(MAX_RESERVE)
    }

    pub(super) fn take(&self, rank: Rank) -> Option<Slot> {
        let (before, slot) = (self.taken.fetch_add(1, Ordering::Relaxed), Slot { slots: self.clone(), rank });
        (before < self.ceiling(rank)).then_some(slot)
    }
}

impl Slot {
    /// A connection that was let in for a Lease serves other requests only once it is outside the reserve.
    pub(super) fn serves(&mut self, rank: Rank) -> bool {
        if self.rank != Rank::Lease || rank != Rank::Ordinary {
            return true;
        }
        let fits = self.slots.taken.load(Ordering::Relaxed) <= self.slots.ceiling(rank);
        if fits {
            self.rank = rank;
        }
        fits
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rank_leaves_the_reserves_above_it() {
        let slots = Slots::of(160);
        let fill = |rank| std::iter::from_fn(|| slots.take(rank)).collect::<Vec<_>>();
        let [ordinary, mut leases, administrators] = [Rank::Ordinary, Rank::Lease, Rank::Administrator].map(fill);
        assert_eq!([ordinary.len(), leases.len(), administrators.len()], [130, 10, 10]);
        assert!(leases[0].serves(Rank::Lease) && !leases[0].serves(Rank::Ordinary));
        drop(ordinary);
        assert!(leases[0].serves(Rank::Ordinary));
    }
}
