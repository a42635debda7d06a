//! A semaphore for each key. In front of a shared pool and keyed by tenant, it makes a tenant's excess wait in a queue of its own.
//! With one permit it is a per-key lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// `PERMITS` for each key. A key is kept only while a request holds or awaits one, so the limits on requests bound them.
#[derive(Debug, Default)]
pub struct KeyedSemaphore<const PERMITS: usize>(Mutex<Keys>);

#[derive(Debug, Default)]
struct Keys {
    semaphores: BTreeMap<String, Weak<Semaphore>>,
    /// Unused keys are removed at this size, which doubles so that the cost for each key is constant.
    sweep_at: usize,
}

impl<const PERMITS: usize> KeyedSemaphore<PERMITS> {
    pub const fn new() -> Self {
        Self(Mutex::new(Keys { semaphores: BTreeMap::new(), sweep_at: 0 }))
    }

    pub async fn acquire(&self, key: &str) -> OwnedSemaphorePermit {
        self.semaphore(key).acquire_owned().await.expect("these semaphores are never closed")
    }

    pub fn try_acquire(&self, key: &str) -> Option<OwnedSemaphorePermit> {
        self.semaphore(key).try_acquire_owned().ok()
    }

    fn semaphore(&self, key: &str) -> Arc<Semaphore> {
        let mut keys = self.0.lock();
        if let Some(semaphore) = keys.semaphores.get(key).and_then(Weak::upgrade) {
            return semaphore;
        }

        if keys.semaphores.len() >= keys.sweep_at {
            keys.semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
            keys.sweep_at = 2 * keys.semaphores.len();
        }

        let semaphore = Arc::new(Semaphore::new(PERMITS));
        keys.semaphores.insert(key.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_key_blocks_no_other_and_unused_keys_are_removed() {
        let shares = KeyedSemaphore::<1>::new();
        let held = shares.try_acquire("ann").unwrap();

        assert!((0..100).all(|other| shares.try_acquire(&other.to_string()).is_some()));
        assert!(shares.try_acquire("ann").is_none());
        assert_eq!(shares.0.lock().semaphores.len(), 2);

        drop(held);
        assert!(shares.try_acquire("ann").is_some());
    }
}
