//! The places of connections. When all are taken, the stranger who came first makes room: else anybody on the network
//! could keep the API server out with connections that say nothing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Also while places are free: each costs memory.
const STRANGERS_MAX: usize = 512;

pub(super) struct Places {
    free: Arc<Semaphore>,
    /// The oldest first; no more than there are places.
    strangers: VecDeque<Weak<Guest>>,
}

/// A connection: a stranger's until one of its requests has been allowed.
#[derive(Default)]
pub(super) struct Guest {
    is_known: AtomicBool,
    dismissal: Notify,
}

impl Guest {
    pub(super) fn welcome(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }

    pub(super) async fn dismissed(&self) {
        self.dismissal.notified().await;
    }
}

impl Places {
    pub(super) fn new(count: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), strangers: VecDeque::new() }
    }

    pub(super) async fn take(&mut self) -> Option<(OwnedSemaphorePermit, Arc<Guest>)> {
        self.strangers.retain(|guest| guest.upgrade().is_some_and(|guest| !guest.is_known.load(Ordering::Relaxed)));
        if (self.free.available_permits() == 0 || self.strangers.len() >= STRANGERS_MAX)
            && let Some(oldest) = self.strangers.pop_front().and_then(|guest| guest.upgrade())
        {
            oldest.dismissal.notify_one();
        }
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        let guest = Arc::new(Guest::default());
        self.strangers.push_back(Arc::downgrade(&guest));
        Some((permit, guest))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn strangers_do_not_get_all_places() {
        let mut places = Places::new(2 * STRANGERS_MAX);
        let taken: Vec<_> = (0..=STRANGERS_MAX).map(|_| places.take().now_or_never().flatten().unwrap()).collect();
        let dismissed = [&taken[0], &taken[1]].map(|(_, guest)| guest.dismissed().now_or_never().is_some());
        assert_eq!(dismissed, [true, false]);
    }

    #[test]
    fn the_oldest_stranger_makes_room() {
        let mut places = Places::new(3);
        let [known, older, newer] = [(); 3].map(|()| places.take().now_or_never().flatten().unwrap());
        known.1.welcome();
        let mut next = Box::pin(places.take());
        assert!(next.as_mut().now_or_never().is_none());
        let dismissed = [&known, &older, &newer].map(|(_, guest)| guest.dismissed().now_or_never().is_some());
        assert_eq!(dismissed, [false, true, false]);
        drop(older);
        assert!(next.now_or_never().flatten().is_some());
    }
}
