//! Shares out the pulls that run at once, so that a registry that hangs, or one namespace, cannot take all.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const PULLS_MAX: usize = 8;
const REGISTRY_MAX: usize = 4;
const NAMESPACE_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Slots {
    all: Arc<Semaphore>,
    /// Only those in use.
    shares: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self { all: Arc::new(Semaphore::new(PULLS_MAX)), shares: Mutex::default() }
    }

    fn share(&self, key: String, size: usize) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        Arc::clone(shares.entry(key).or_insert_with(|| Arc::new(Semaphore::new(size))))
    }

    /// The registry's share comes first: a pull that waits for it must not hold up its namespace's other pulls.
    pub(super) async fn take(&self, registry: &str, namespace: &str) -> Vec<OwnedSemaphorePermit> {
        let of_registry = self.share(format!("registry {registry}"), REGISTRY_MAX);
        let of_namespace = self.share(format!("namespace {namespace}"), NAMESPACE_MAX);
        let mut permits = Vec::new();
        for semaphore in [of_registry, of_namespace, Arc::clone(&self.all)] {
            permits.extend(semaphore.acquire_owned().await);
        }
        permits
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_registry_that_hangs_leaves_slots_for_others() {
        let slots = Slots::new();
        let take = |registry, namespace| slots.take(registry, namespace).now_or_never();
        let hanging: Vec<_> = (0..PULLS_MAX).filter_map(|_| take("dead", "a")).collect();
        assert_eq!(hanging.len(), REGISTRY_MAX);
        assert!(take("dead", "b").is_none() && take("alive", "a").is_some());
        let more: Vec<_> = (0..PULLS_MAX).filter_map(|_| take("also-dead", "a")).collect();
        assert_eq!(hanging.len() + more.len(), NAMESPACE_MAX);
        assert!(take("alive", "b").is_some());
    }
}
