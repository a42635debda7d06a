//! Shares out the server's connections, upgraded ones included.
//!
//! Unauthenticated connections have a total of their own, and the oldest is closed for a new one: else a client on the
//! network could keep the API server out by saying nothing. The others are counted by tenant. When they are all taken, the
//! tenant with the most loses its newest, so no number of accounts, namespaces or members keeps another tenant out.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    unauthenticated: usize,
    authorized: usize,
    tenant: usize,
}

pub(super) const LIMITS: Limits = Limits {
    // Above the 384 streams that a member may open at once for one user.
    unauthenticated: 512,
    authorized: 1536,
    // Two followers of the logs of 110 pods with three containers each.
    tenant: 768,
};

pub(super) struct Places {
    open: Arc<Semaphore>,
    table: Arc<Mutex<Table>>,
}

/// What closes each connection, by its number: the oldest first.
type Connections = BTreeMap<u64, CancellationToken>;

struct Table {
    limits: Limits,
    next: u64,
    unauthenticated: Connections,
    tenants: BTreeMap<String, Connections>,
}

/// One connection, which counts until this is dropped.
pub(super) struct Place {
    table: Arc<Mutex<Table>>,
    number: u64,
    /// `None` until one of its requests has been allowed.
    tenant: Mutex<Option<String>>,
    closing: CancellationToken,
    _open: OwnedSemaphorePermit,
}

impl Places {
    pub(super) fn new(limits: Limits) -> Self {
        let table = Table { limits, next: 0, unauthenticated: Connections::new(), tenants: BTreeMap::new() };
        let open = Semaphore::new(limits.unauthenticated + limits.authorized);
        Self { open: Arc::new(open), table: Arc::new(Mutex::new(table)) }
    }

    /// Waits only while connections that were told to close are still open.
    pub(super) async fn take(&self) -> Option<Arc<Place>> {
        let closing = CancellationToken::new();
        let number = self.table.lock().add(closing.clone());
        let open = Arc::clone(&self.open).acquire_owned().await.ok()?;
        Some(Arc::new(Place { table: Arc::clone(&self.table), number, tenant: Mutex::new(None), closing, _open: open }))
    }
}

impl Table {
    fn add(&mut self, closing: CancellationToken) -> u64 {
        if self.unauthenticated.len() >= self.limits.unauthenticated
            && let Some((_, oldest)) = self.unauthenticated.pop_first()
        {
            oldest.cancel();
        }
        self.next += 1;
        self.unauthenticated.insert(self.next, closing);
        self.next
    }

    fn remove(&mut self, number: u64, tenant: Option<&str>) {
        let Some(tenant) = tenant else { return drop(self.unauthenticated.remove(&number)) };
        if let Some(own) = self.tenants.get_mut(tenant) {
            own.remove(&number);
            if own.is_empty() {
                self.tenants.remove(tenant);
            }
        }
    }

    /// Whether `tenant` can have another connection. `is_counted` if it only changes its tenant.
    fn make_room(&mut self, tenant: &str, is_counted: bool) -> bool {
        let own = self.tenants.get(tenant).map_or(0, Connections::len);
        if own >= self.limits.tenant {
            return false;
        }
        if is_counted || self.tenants.values().map(Connections::len).sum::<usize>() < self.limits.authorized {
            return true;
        }
        // With a difference of one the two would only take turns.
        let largest = self.tenants.values_mut().max_by_key(|other| other.len()).filter(|other| other.len() > own + 1);
        largest.and_then(Connections::pop_last).inspect(|(_, newest)| newest.cancel()).is_some()
    }
}

impl Place {
    /// Counts the connection for `tenant` from now on, unless that has its share already.
    pub(super) fn assign(&self, tenant: &str) -> bool {
        let mut current = self.tenant.lock();
        if current.as_deref() == Some(tenant) {
            return true;
        }
        let mut table = self.table.lock();
        if self.closing.is_cancelled() || !table.make_room(tenant, current.is_some()) {
            return false;
        }
        table.remove(self.number, current.as_deref());
        table.tenants.entry(tenant.to_owned()).or_default().insert(self.number, self.closing.clone());
        *current = Some(tenant.to_owned());
        true
    }

    /// Cancelling it closes the connection. It is also cancelled when the connection has ended.
    pub(super) fn closing(&self) -> CancellationToken {
        self.closing.clone()
    }

    /// Resolves when the connection must close: for another, or because its credentials are no longer valid.
    pub(super) async fn displaced(&self) {
        self.closing.cancelled().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.closing.cancel();
        self.table.lock().remove(self.number, self.tenant.get_mut().as_deref());
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SMALL: Limits = Limits { unauthenticated: 2, authorized: 6, tenant: 3 };

    fn take(places: &Places) -> Arc<Place> {
        places.take().now_or_never().flatten().unwrap()
    }

    fn displaced(all: &[Arc<Place>]) -> Vec<usize> {
        (0..all.len()).filter(|at| all[*at].displaced().now_or_never().is_some()).collect()
    }

    #[test]
    fn the_oldest_unauthenticated_connections_are_closed() {
        let places = Places::new(SMALL);
        let mut all = vec![take(&places)];
        assert!(all[0].assign("a"));
        all.extend([(); 4].map(|()| take(&places)));
        assert_eq!(displaced(&all), [1, 2]);
        assert!(!all[1].assign("a"));
    }

    #[test]
    fn tenants_that_hold_everything_keep_no_other_out() {
        let places = Places::new(SMALL);
        let mut all = Vec::new();
        let mut open = |tenant: &str| {
            let place = take(&places);
            place.assign(tenant).then(|| all.push(place)).is_some()
        };
        assert_eq!(["a", "a", "a", "a"].map(&mut open), [true, true, true, false]);
        assert_eq!(["b", "b", "c", "b", "d", "d"].map(&mut open), [true, true, true, false, true, false]);
        assert_eq!(displaced(&all), [2]);
        drop(all);
        let table = places.table.lock();
        assert_eq!((table.unauthenticated.len(), table.tenants.len(), places.open.available_permits()), (0, 0, 8));
    }
}
