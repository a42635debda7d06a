//! The objects that govern writes in a namespace, such as its quotas. As with [`crate::cached_list`], an answer is never behind a
//! write that this member has answered; but these are many and change often, so whoever asks takes the changes in.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_raft_store::{Change, Revision, WatchRange, Watcher};

use super::{Home, Storage, Stored};

#[derive(Debug)]
pub struct ByNamespace {
    home: Home,
    last: Mutex<Option<Reading>>,
    /// One caller reads all; the others read their namespaces meanwhile.
    reader: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Reading {
    objects: BTreeMap<Bytes, Stored>,
    changes: Watcher,
}

impl Reading {
    /// None if the changes are not at hand.
    fn advance(&mut self, head: Revision) -> Option<()> {
        // That call catches up with the watch dispatcher, which under load is often a step behind.
        while self.changes.progress() < head && !self.changes.is_at_head() {
            let Some(batch) = self.changes.next().now_or_never() else { break };
            for event in &*batch.ok()?.events {
                match &event.change {
                    Change::Put(kv) => self.insert(&Stored::open(kv).ok()?)?,
                    Change::Delete => drop(self.objects.remove(&event.key)),
                }
            }
        }
        (self.changes.progress() >= head).then_some(())
    }

    /// A copy, because an event's bytes are part of a whole entry of the log.
    fn insert(&mut self, stored: &Stored) -> Option<()> {
        let (key, value) = (Bytes::copy_from_slice(&stored.key), Bytes::copy_from_slice(stored.value()));
        self.objects.insert(key.clone(), Stored::from_parts(key, value, stored.revision).ok()?);
        Some(())
    }
}

impl ByNamespace {
    pub fn new(home: Home) -> Self {
        Self { home, last: Mutex::default(), reader: tokio::sync::Mutex::default() }
    }

    /// By name.
    pub async fn of(&self, namespace: &str, storage: &Storage) -> Result<Vec<Stored>, Status> {
        match self.known(namespace, storage.store().head()) {
            Some(known) => Ok(known),
            None => Box::pin(self.read(namespace, storage)).await,
        }
    }

    fn known(&self, namespace: &str, head: Revision) -> Option<Vec<Stored>> {
        let mut last = self.last.lock();
        if last.as_mut()?.advance(head).is_none() {
            *last = None;
        }
        let objects = &last.as_ref()?.objects;
        if objects.is_empty() {
            return Some(Vec::new());
        }
        let (start, end) = self.home.range(namespace);
        Some(objects.range(start..end).map(|(_, stored)| stored.clone()).collect())
    }

    async fn read(&self, namespace: &str, storage: &Storage) -> Result<Vec<Stored>, Status> {
        let (start, end) = self.home.range("");
        // What fails here is told by the last line, to those whose namespace it concerns.
        if let Ok(_alone) = self.reader.try_lock()
            && let Ok((objects, revision)) = storage.all(&self.home, "").await
            && let Ok(changes) = storage.watch(WatchRange { start, end }, revision)
        {
            let objects = objects.into_iter().map(|stored| (stored.key.clone(), stored)).collect();
            *self.last.lock() = Some(Reading { objects, changes });
        }
        Ok(storage.all(&self.home, namespace).await?.0)
    }
}
