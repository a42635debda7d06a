//! The shell around a ledger: its lock, the waiting, and charges that are released when they are dropped.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use tokio::sync::oneshot;

use super::ledger::{Ledger, Payer, Tier, Want};

type Waiters = Ledger<oneshot::Sender<Charge>>;

#[derive(Debug)]
pub(crate) struct Pool {
    ledger: Mutex<Waiters>,
    /// The most that one request is charged. It fits beside other tenants' small requests.
    pub(super) largest: usize,
    clock: Clock,
}

/// Bytes of a pool, until it is dropped.
pub(crate) struct Charge {
    pool: Arc<Pool>,
    payer: Payer,
    bytes: usize,
}

/// Leaves the queue when its request gives up or goes away.
struct Queued<'a> {
    pool: &'a Arc<Pool>,
    tenant: u64,
    id: u64,
}

impl Pool {
    pub(super) fn new(shared: usize, reserve: usize, clock: Clock) -> Arc<Self> {
        Arc::new(Self { ledger: Mutex::new(Ledger::new(shared, reserve)), largest: shared / 8 * 5, clock })
    }

    pub(super) fn used(&self) -> usize {
        self.ledger.lock().used()
    }

    /// A charge of no bytes, to be resized.
    pub(crate) fn empty(self: &Arc<Self>, payer: Payer) -> Charge {
        Charge { pool: Arc::clone(self), payer, bytes: 0 }
    }

    /// Waits up to `limit` for `bytes` more, for a request that has `held` already.
    pub(super) async fn wait(
        self: &Arc<Self>,
        payer: Payer,
        bytes: usize,
        held: usize,
        limit: Duration,
    ) -> Option<Charge> {
        let want = Want { payer, bytes: bytes.min(self.largest.saturating_sub(held)), held };
        if want.bytes == 0 || self.ledger.lock().take_in_turn(want) {
            return Some(self.granted(want));
        }
        let (waker, woken) = oneshot::channel();
        let id = self.change(|ledger| ledger.enqueue(want, waker))?;
        let _queued = Queued { pool: self, tenant: payer.tenant, id };
        self.clock.timeout(limit, woken).await.ok()?.ok()
    }

    fn granted(self: &Arc<Self>, want: Want) -> Charge {
        Charge { pool: Arc::clone(self), payer: want.payer, bytes: want.bytes }
    }

    /// Changes the ledger, and wakes the waiters that fit now.
    fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut Waiters) -> T) -> T {
        let (outcome, granted) = {
            let mut ledger = self.ledger.lock();
            (change(&mut ledger), ledger.grant())
        };
        for (want, waker) in granted {
            // The charge of a waiter that has just left comes back, and is released.
            drop(waker.send(self.granted(want)));
        }
        outcome
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.pool.change(|ledger| ledger.cancel(self.tenant, self.id));
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn payer(&self) -> Payer {
        self.payer
    }

    /// For memory that exists already, or is less than was charged.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let (tenant, before) = (self.payer.tenant, std::mem::replace(&mut self.bytes, bytes));
        if bytes > before {
            self.pool.ledger.lock().force(tenant, bytes - before);
        } else if bytes < before {
            self.pool.change(|ledger| ledger.release(tenant, before - bytes));
        }
    }

    /// Stays as it is if the difference does not fit at once. It may reach up to `tier`, or up to its payer's.
    pub(crate) fn try_resize(&mut self, bytes: usize, tier: Tier) -> bool {
        if bytes <= self.bytes {
            self.resize(bytes);
            return true;
        }
        let payer = Payer { tier: tier.max(self.payer.tier), ..self.payer };
        let fits = self.pool.ledger.lock().take(Want { payer, bytes: bytes - self.bytes, held: self.bytes });
        if fits {
            self.bytes = bytes;
        }
        fits
    }

    /// `other` is of the same pool and payer.
    pub(super) fn absorb(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl std::fmt::Debug for Charge {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} bytes of {:?}", self.bytes, self.payer)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}
