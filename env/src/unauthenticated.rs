//! One memory total for connections whose clients have not authenticated. When it is full the oldest are closed, so a
//! new client always gets in. It does no I/O: a listener reports what each connection holds, and closes those it is told to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock::{Clock, Instant};

/// What a connection is charged from the start: a TLS handshake may buffer as much.
pub const CONNECTION_BYTES: usize = 64 << 10;
/// Connections that hold more are closed first, or a few long requests would push out every handshake.
const HEAVY_BYTES: usize = 4 * CONNECTION_BYTES;
/// Accepting is faster than a handshake, so a listener lets the oldest connection live this long before it replaces it.
const GRACE: Duration = Duration::from_millis(250);

/// The total; clones share it.
#[derive(Clone, Debug)]
pub struct Unauthenticated {
    limit: usize,
    clock: Clock,
    table: Arc<Mutex<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    /// The oldest first.
    open: BTreeMap<u64, Entry>,
    next: u64,
    bytes: usize,
    evicted: u64,
}

#[derive(Debug)]
struct Entry {
    listener: usize,
    since: Instant,
    bytes: usize,
    evicted: CancellationToken,
}

/// One connection's part of the total, until it is released or dropped.
#[derive(Debug)]
pub struct Ticket {
    total: Unauthenticated,
    id: u64,
    evicted: CancellationToken,
}

impl Unauthenticated {
    pub fn new(limit_bytes: usize, clock: Clock) -> Self {
        Self { limit: limit_bytes, clock, table: Arc::default() }
    }

    /// Resolves when a listener may accept the next connection; after a quarter of a second at the latest.
    pub async fn ready(&self) {
        let due = {
            let table = self.table();
            let is_full = table.bytes + CONNECTION_BYTES > self.limit;
            table.open.values().next().filter(|_| is_full).map(|oldest| oldest.since + GRACE)
        };
        if let Some(due) = due.filter(|due| *due > self.clock.now()) {
            self.clock.sleep_until(due).await;
        }
    }

    /// Charges a new connection. `listener` is any number that tells apart the listeners that share this total.
    pub fn admit(&self, listener: usize) -> Ticket {
        let (evicted, mut table) = (CancellationToken::new(), self.table());
        let id = table.next;
        table.next += 1;
        table.bytes += CONNECTION_BYTES;
        let entry = Entry { listener, since: self.clock.now(), bytes: CONNECTION_BYTES, evicted: evicted.clone() };
        table.open.insert(id, entry);
        table.shrink_to(self.limit);
        Ticket { total: self.clone(), id, evicted }
    }

    /// For a listener that is out of connections.
    pub fn evict_oldest(&self, listener: usize) {
        let mut table = self.table();
        let oldest = table.open.iter().find(|(_, entry)| entry.listener == listener).map(|(id, _)| *id);
        if let Some(id) = oldest {
            table.evict(id);
        }
    }

    pub fn bytes(&self) -> usize {
        self.table().bytes
    }

    /// How many connections were evicted so far.
    pub fn evicted(&self) -> u64 {
        self.table().evicted
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn shrink_to(&mut self, limit: usize) {
        while self.bytes > limit {
            let heavy = self.open.iter().find(|(_, entry)| entry.bytes > HEAVY_BYTES);
            let Some(id) = heavy.or_else(|| self.open.iter().next()).map(|(id, _)| *id) else { return };
            self.evict(id);
        }
    }

    fn evict(&mut self, id: u64) {
        if let Some(entry) = self.remove(id) {
            entry.evicted.cancel();
            self.evicted += 1;
        }
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.open.remove(&id)?;
        self.bytes -= entry.bytes;
        Some(entry)
    }
}

impl Ticket {
    /// Reports what the connection holds beyond [`CONNECTION_BYTES`]. It may be evicted for that itself.
    pub fn set_extra(&self, bytes: usize) {
        let (bytes, mut table) = (CONNECTION_BYTES + bytes, self.total.table());
        let Some(entry) = table.open.get_mut(&self.id) else { return };
        let before = std::mem::replace(&mut entry.bytes, bytes);
        table.bytes = table.bytes - before + bytes;
        table.shrink_to(self.total.limit);
    }

    /// The client has authenticated: the connection no longer counts, and is never evicted.
    pub fn release(&self) {
        self.total.table().remove(self.id);
    }

    /// Cancelled when the connection must be closed.
    pub fn evicted(&self) -> &CancellationToken {
        &self.evicted
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evicted(tickets: &[Ticket]) -> Vec<usize> {
        (0..tickets.len()).filter(|index| tickets[*index].evicted().is_cancelled()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_heavy_go_first_then_the_oldest_and_never_the_authenticated() {
        let clock = Clock::real();
        let total = Unauthenticated::new(8 * CONNECTION_BYTES, clock.clone());
        let mut tickets: Vec<Ticket> = (0..4).map(|_| total.admit(0)).collect();
        tickets[0].release();
        tickets[3].set_extra(5 * CONNECTION_BYTES);
        assert!(evicted(&tickets).is_empty());
        let began = clock.now();
        total.ready().await;
        assert!(clock.now() - began >= GRACE);
        tickets.push(total.admit(1));
        assert_eq!(evicted(&tickets), [3]);
        tickets.extend((0..6).map(|_| total.admit(0)));
        assert_eq!(evicted(&tickets), [1, 3]);
        total.evict_oldest(1);
        assert_eq!((evicted(&tickets), total.evicted()), (vec![1, 3, 4], 3));
        drop(tickets);
        assert_eq!(total.bytes(), 0);
    }
}
