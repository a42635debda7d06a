//! The few objects of a resource that every write of another asks for, read again only when they may have changed.

use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_raft_store::{WatchRange, Watcher};

use super::{Home, Storage, Stored};

/// Unlike a view that follows the store, it is never behind a write that this member has answered.
#[derive(Clone, Debug)]
pub struct CachedList {
    home: Home,
    last: Arc<Mutex<Option<Reading>>>,
}

#[derive(Debug)]
struct Reading {
    objects: Arc<[Stored]>,
    /// Its events are never taken, so its progress stops before the first change.
    changes: Watcher,
}

impl CachedList {
    pub fn new(home: Home) -> Self {
        Self { home, last: Arc::default() }
    }

    /// As [`Storage::all`].
    pub async fn all(&self, storage: &Storage) -> Result<Arc<[Stored]>, Status> {
        if let Some(last) = self.last.lock().as_ref().filter(|last| last.changes.is_at_head()) {
            return Ok(Arc::clone(&last.objects));
        }
        let (objects, revision) = storage.all(&self.home, "").await?;
        let objects = Arc::<[Stored]>::from(objects);
        let (start, end) = self.home.range("");
        // Where history was compacted meanwhile, the next caller reads again. A watcher begins with its first poll.
        if let Ok(mut changes) = storage.watch(WatchRange { start, end }, revision)
            && changes.next().now_or_never().is_none()
        {
            *self.last.lock() = Some(Reading { objects: Arc::clone(&objects), changes });
        }
        Ok(objects)
    }
}
