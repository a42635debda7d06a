//! A pool of slots that no single tenant can use up.
//!
//! A tenant's limit is a fraction of what is free, so it falls as the pool fills, and a tenant that holds nothing is
//! admitted down to the last slot. No slot is ever taken back, and no caller waits.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Clones share the slots. Only tenants that hold a slot take memory.
#[derive(Clone, Debug)]
pub struct FairPool<K = String>(Arc<Mutex<Usage<K>>>);

#[derive(Debug)]
struct Usage<K> {
    free: usize,
    free_per_held: usize,
    held: BTreeMap<K, usize>,
}

/// One slot, which is returned when this is dropped.
#[derive(Debug)]
pub struct Permit<K: Ord = String> {
    pool: FairPool<K>,
    tenant: K,
}

impl<K: Ord + Clone> FairPool<K> {
    /// A tenant gets another slot while more than `free_per_held` are free for each that it holds. With 1 a lone tenant
    /// gets half of the pool, with 3 a quarter.
    pub fn new(slots: usize, free_per_held: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage { free: slots, free_per_held, held: BTreeMap::new() })))
    }

    /// A pool in which only the limit of [`FairPool::try_acquire_up_to`] applies.
    pub fn unbounded() -> Self {
        Self::new(usize::MAX, 0)
    }

    /// `None` if the tenant has its share already.
    pub fn try_acquire(&self, tenant: K) -> Option<Permit<K>> {
        self.try_acquire_up_to(tenant, usize::MAX)
    }

    /// `None` if the tenant has its share, or `limit` slots, already.
    pub fn try_acquire_up_to(&self, tenant: K, limit: usize) -> Option<Permit<K>> {
        let mut usage = self.0.lock();
        let held = usage.held.get(&tenant).copied().unwrap_or_default();
        if held >= limit || held * usage.free_per_held >= usage.free {
            return None;
        }

        usage.free -= 1;
        usage.held.insert(tenant.clone(), held + 1);
        Some(Permit { pool: self.clone(), tenant })
    }
}

impl<K: Ord> Drop for Permit<K> {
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

    fn fill(pool: &FairPool<char>, tenant: char) -> Vec<Permit<char>> {
        std::iter::from_fn(|| pool.try_acquire(tenant)).collect()
    }

    #[test]
    fn each_tenant_gets_a_quarter_of_what_the_others_leave() {
        let pool = FairPool::new(64, 3);
        let permits = ['a', 'b', 'c', 'a'].map(|tenant| fill(&pool, tenant));
        assert_eq!(permits.each_ref().map(Vec::len), [16, 12, 9, 0]);

        drop(permits);
        assert!(pool.0.lock().held.is_empty());
        assert_eq!(fill(&pool, 'c').len(), 16);
    }

    #[test]
    fn greedy_tenants_leave_slots_for_the_next() {
        let pool = FairPool::new(1024, 3);
        let permits = ['a', 'b', 'c', 'd', 'e', 'f'].map(|tenant| fill(&pool, tenant));
        assert_eq!(permits.each_ref().map(Vec::len), [256, 192, 144, 108, 81, 61]);

        drop(permits);
        assert_eq!(fill(&pool, 'f').len(), 256);
    }

    #[test]
    fn a_tenant_at_its_limit_leaves_the_others_theirs() {
        let pool = FairPool::unbounded();
        let take = |tenant| pool.try_acquire_up_to(tenant, 2);
        let first = take('a').unwrap();
        let second = take('a').unwrap();
        assert!(take('a').is_none());
        assert!(take('b').is_some());

        drop(first);
        assert!(take('a').is_some());

        drop(second);
        assert!(pool.0.lock().held.is_empty());
    }
}
