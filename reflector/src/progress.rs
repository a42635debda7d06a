//! How far a group of watches has been consumed, for a new leader that must know its caches to be current.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A group of watches on one server, whose resource versions are revisions of one store. Clones share the group.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Vec<Weak<AtomicU64>>>>);

impl Progress {
    /// Adds a watch, which counts until it drops the returned revision.
    pub(crate) fn join(&self) -> Arc<AtomicU64> {
        let consumed = Arc::default();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&consumed));
        consumed
    }

    /// The consumer of each watch has taken every event up to this revision, and has asked for the next. A watch that the
    /// server refuses with 403 or 404 does not count.
    pub fn revision(&self) -> u64 {
        let watches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        watches.iter().filter_map(Weak::upgrade).map(|own| own.load(Ordering::Acquire)).min().unwrap_or(u64::MAX)
    }
}
