//! Who gets memory, and in which order. Pure: no clock, no lock.

use std::collections::{BTreeMap, VecDeque};

/// A tenant holds at most so many times what stays free, so that it always leaves some to the others.
const SHARE: usize = 3;
/// One tenant's health checks hold at most this part of the reserve.
const PROBE_PART: usize = 32;
/// A request that waits while it holds more may be what the other waiters wait for.
const GROWING_BYTES: usize = 1 << 20;

/// How far into the reserve a charge may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Tier {
    Shared,
    /// What an open connection needs in order to be told 429.
    Connection,
    /// Health checks. Anybody may send them, so each tenant gets little.
    Probe,
    /// Nodes, controllers, the scheduler and a federation's hub.
    System,
    Reserved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Payer {
    pub(crate) tenant: u64,
    pub(crate) tier: Tier,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Want {
    pub(super) payer: Payer,
    pub(super) bytes: usize,
    /// What the same request holds already.
    pub(super) held: usize,
}

impl Want {
    fn is_growing(self) -> bool {
        self.held > GROWING_BYTES
    }
}

/// `W` wakes a waiter.
#[derive(Debug)]
pub(super) struct Ledger<W> {
    shared: usize,
    reserve: usize,
    used: usize,
    held: BTreeMap<u64, usize>,
    /// Tenants take turns. A queue is bounded by the requests that its tenant's share of buffers admits.
    queues: VecDeque<Queue<W>>,
    next: u64,
}

#[derive(Debug)]
struct Queue<W> {
    tenant: u64,
    waiters: VecDeque<(u64, Want, W)>,
}

impl<W> Ledger<W> {
    pub(super) fn new(shared: usize, reserve: usize) -> Self {
        Self { shared, reserve, used: 0, held: BTreeMap::new(), queues: VecDeque::new(), next: 0 }
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    fn held_by(&self, tenant: u64) -> usize {
        self.held.get(&tenant).copied().unwrap_or(0)
    }

    fn fits(&self, want: Want) -> bool {
        let ceiling = match want.payer.tier {
            Tier::Shared => self.shared,
            Tier::Connection => self.shared + self.reserve / 4,
            Tier::Probe if self.held_by(want.payer.tenant) + want.bytes > self.reserve / PROBE_PART => return false,
            Tier::Probe | Tier::System => self.shared + self.reserve / 2,
            Tier::Reserved => self.shared + self.reserve,
        };
        let free = ceiling.checked_sub(self.used + want.bytes);
        free.is_some_and(|free| self.held_by(want.payer.tenant) + want.bytes <= SHARE * free)
    }

    /// Whether it may pass those who wait.
    fn passes(&self, want: Want) -> bool {
        want.is_growing() || want.payer.tier == Tier::Reserved || want.bytes <= self.shared / 64
    }

    /// Charges at once, or not at all.
    pub(super) fn take(&mut self, want: Want) -> bool {
        let fits = self.fits(want);
        if fits {
            self.force(want.payer.tenant, want.bytes);
        }
        fits
    }

    /// As [`Ledger::take`] for a request that can wait: a large one does not jump the queue.
    pub(super) fn take_in_turn(&mut self, want: Want) -> bool {
        (self.queues.is_empty() || self.passes(want)) && self.take(want)
    }

    /// For memory that exists already.
    pub(super) fn force(&mut self, tenant: u64, bytes: usize) {
        if bytes > 0 {
            self.used += bytes;
            *self.held.entry(tenant).or_default() += bytes;
        }
    }

    pub(super) fn release(&mut self, tenant: u64, bytes: usize) {
        self.used -= bytes;
        match self.held.get_mut(&tenant) {
            Some(held) if *held > bytes => *held -= bytes,
            _ => drop(self.held.remove(&tenant)),
        }
    }

    /// Gives the waiter's id, or `None` for a second growing request: the two could wait for each other.
    pub(super) fn enqueue(&mut self, want: Want, waker: W) -> Option<u64> {
        let has_growing = |queue: &Queue<W>| queue.waiters.front().is_some_and(|(_, own, _)| own.is_growing());
        if want.is_growing() && self.queues.iter().any(has_growing) {
            return None;
        }
        self.next += 1;
        let (tenant, waiter) = (want.payer.tenant, (self.next, want, waker));
        match self.queues.iter_mut().find(|queue| queue.tenant == tenant) {
            Some(queue) if want.is_growing() => queue.waiters.push_front(waiter),
            Some(queue) => queue.waiters.push_back(waiter),
            None => self.queues.push_back(Queue { tenant, waiters: [waiter].into() }),
        }
        Some(self.next)
    }

    pub(super) fn cancel(&mut self, tenant: u64, id: u64) {
        self.queues.retain_mut(|queue| {
            if queue.tenant == tenant {
                queue.waiters.retain(|(own, ..)| *own != id);
            }
            !queue.waiters.is_empty()
        });
    }

    /// Charges the waiters whose turn it is and who fit.
    pub(super) fn grant(&mut self) -> Vec<(Want, W)> {
        let (mut granted, mut index, mut is_saving) = (Vec::new(), 0, false);
        while let Some(want) = self.queues.get(index).and_then(|queue| queue.waiters.front()).map(|waiter| waiter.1) {
            if (is_saving && !self.passes(want)) || !self.take(want) {
                // What is released is saved up for a tenant that holds little, or others' smaller requests would starve it.
                is_saving |= self.held_by(want.payer.tenant) <= self.shared / 16;
                index += 1;
            } else if let Some(mut queue) = self.queues.remove(index) {
                granted.extend(queue.waiters.pop_front().map(|(_, want, waker)| (want, waker)));
                if !queue.waiters.is_empty() {
                    self.queues.push_back(queue);
                }
            }
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn want(tenant: u64, tier: Tier, mebibytes: usize) -> Want {
        Want { payer: Payer { tenant, tier }, bytes: mebibytes * MIB, held: 0 }
    }

    fn granted(ledger: &mut Ledger<&'static str>) -> Vec<&'static str> {
        ledger.grant().into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn each_tenant_leaves_some_and_all_leave_the_reserve() {
        let mut ledger = Ledger::<()>::new(256 * MIB, 64 * MIB);
        let mut fill = |tenant, tier| (0..1000).take_while(|_| ledger.take(want(tenant, tier, 1))).count();
        assert_eq!([1, 2, 3, 4, 5].map(|tenant| fill(tenant, Tier::Shared)), [192, 48, 12, 3, 0]);
        let tiers = [(6, Tier::Connection), (7, Tier::Probe), (8, Tier::System), (9, Tier::Reserved)];
        assert_eq!(tiers.map(|(tenant, tier)| fill(tenant, tier)), [12, 2, 14, 27]);
    }

    #[test]
    fn health_checks_cannot_fill_an_empty_pool() {
        let mut ledger = Ledger::<()>::new(256 * MIB, 64 * MIB);
        assert_eq!((0..1000).take_while(|_| ledger.take(want(1, Tier::Probe, 1))).count(), 2);
    }

    #[test]
    fn tenants_take_turns_and_a_large_request_is_not_starved() {
        let mut ledger = Ledger::new(256 * MIB, 0);
        assert!(ledger.take(want(1, Tier::Shared, 180)));
        for name in ["a1", "a2", "a3"] {
            ledger.enqueue(want(1, Tier::Shared, 60), name).unwrap();
        }
        ledger.enqueue(want(2, Tier::Shared, 160), "b").unwrap();
        assert!(!ledger.take_in_turn(want(3, Tier::Shared, 10)) && ledger.take_in_turn(want(3, Tier::Shared, 1)));
        let rounds = [60, 60, 60, 60].map(|mebibytes| {
            ledger.release(1, mebibytes * MIB);
            granted(&mut ledger)
        });
        assert_eq!(rounds, [vec!["a1"], vec![], vec![], vec!["b", "a2"]]);
        ledger.release(2, 160 * MIB);
        assert_eq!(granted(&mut ledger), ["a3"]);
    }

    #[test]
    fn two_requests_never_wait_for_each_other() {
        let mut ledger = Ledger::new(256 * MIB, 0);
        ledger.force(1, 180 * MIB);
        let growing = Want { held: 90 * MIB, ..want(1, Tier::Shared, 60) };
        let idle = ledger.enqueue(want(1, Tier::Shared, 150), "idle").unwrap();
        assert!(ledger.enqueue(growing, "first").is_some() && ledger.enqueue(growing, "second").is_none());
        ledger.release(1, 90 * MIB);
        assert_eq!(granted(&mut ledger), ["first"]);
        ledger.cancel(1, idle);
        ledger.release(1, 150 * MIB);
        assert_eq!((granted(&mut ledger), ledger.used(), ledger.held.len()), (vec![], 0, 0));
    }
}
