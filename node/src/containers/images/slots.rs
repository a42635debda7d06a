//! Shares out the pulls that run at once, so that a registry that hangs, or one namespace, cannot take all.

use std::sync::Arc;

use quorate_env::KeyedSemaphore;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const PULLS_MAX: usize = 8;
const REGISTRY_MAX: usize = 4;
const NAMESPACE_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Slots {
    all: Arc<Semaphore>,
    registries: KeyedSemaphore<REGISTRY_MAX>,
    namespaces: KeyedSemaphore<NAMESPACE_MAX>,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self {
            all: Arc::new(Semaphore::new(PULLS_MAX)),
            registries: KeyedSemaphore::new(),
            namespaces: KeyedSemaphore::new(),
        }
    }

    /// The registry's share comes first: a pull that waits for it must not hold up its namespace's other pulls.
    pub(super) async fn take(&self, registry: &str, namespace: &str) -> Vec<OwnedSemaphorePermit> {
        let mut permits = vec![self.registries.acquire(registry).await, self.namespaces.acquire(namespace).await];
        permits.extend(Arc::clone(&self.all).acquire_owned().await);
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
