//! A pool of slots that no single tenant can use up.
//!
//! A tenant's limit is a fraction of what is free, so it falls as the pool fills, and a tenant that holds nothing is
//! admitted down to the last slot. No slot is ever taken back.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// For each slot that a tenant holds, this many must be free. A lone tenant thus gets a quarter of the pool.
const FREE_PER_HELD: usize = 3;

/// Clones share the slots.
#[derive(Clone, Debug)]
pub(crate) struct Pool(Arc<Mutex<Usage>>);

#[derive(Debug)]
struct Usage {
    free: usize,
    held: BTreeMap<String, usize>,
}

/// One slot, which is returned when this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    pool: Pool,
    tenant: String,
}

impl Pool {
    pub(crate) fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage { free: slots, held: BTreeMap::new() })))
    }

    /// `None` if the tenant has its share already.
    pub(crate) fn try_acquire(&self, tenant: &str) -> Option<Permit> {
        let mut usage = self.0.lock();
        let held = usage.held.get(tenant).copied().unwrap_or_default();
        if held * FREE_PER_HELD >= usage.free {
            return None;
        }

        usage.free -= 1;
        usage.held.insert(tenant.to_owned(), held + 1);
        Some(Permit { pool: self.clone(), tenant: tenant.to_owned() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.pool.0.lock();
        usage.free += 1;
        match usage.held.get_mut(&self.tenant) {
            Some(held) if *held > 1 => *held -= 1,
            _ => drop(usage.held.remove(&self.tenant)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_gets_a_quarter_of_what_the_others_leave() {
        let pool = Pool::new(64);
        let fill = |tenant| std::iter::from_fn(|| pool.try_acquire(tenant)).collect::<Vec<_>>();

        let permits = ["a", "b", "c", "a"].map(fill);
        assert_eq!(permits.each_ref().map(Vec::len), [16, 12, 9, 0]);

        drop(permits);
        assert!(pool.0.lock().held.is_empty());
        assert_eq!(fill("c").len(), 16);
    }
}
