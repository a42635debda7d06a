//! How far a group of watches has been consumed, for a new leader that must know its caches to be current.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::stream::BoxStream;
use kube::runtime::watcher::{Config, Error, Event};
use kube::{Api, Resource};

use crate::raw::Shape;
use crate::{Decoder, decoded};

/// A group of watches on one server, whose resource versions are revisions of one store. Clones share the group.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Vec<Weak<AtomicU64>>>>);

impl Progress {
    /// Like [`crate::watcher_with`], as a watch of this group and without `metadata.managedFields`.
    pub fn watcher<K: Resource, T: Send + 'static>(
        &self,
        api: Api<K>,
        config: Config,
        decoder: Decoder<T>,
    ) -> BoxStream<'static, Result<Event<T>, Error>> {
        let consumed = Arc::default();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&consumed));
        decoded(api, config, Shape { is_lean: true, consumed, ..Shape::default() }, decoder)
    }

    /// The consumer of each watch has taken every event up to this revision, and has asked for the next. A watch that the
    /// server refuses with 403 or 404 does not count.
    pub fn revision(&self) -> u64 {
        let watches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        watches.iter().filter_map(Weak::upgrade).map(|own| own.load(Ordering::Acquire)).min().unwrap_or(u64::MAX)
    }
}
