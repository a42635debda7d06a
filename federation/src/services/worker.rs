//! A work queue of service names, and the loop state that performs and retries their writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_env::Backoff;
use quorate_env::contain::{Panic, Quarantine};
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::changes::Changes;
use crate::client::{Client, Error, Severity, record_event};
use crate::watcher::Key;

/// Services whose writes to one cluster are in flight at once.
const CONCURRENT_WRITES: usize = 16;
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Retries a request outside any queue, with back-off.
pub(super) async fn until_done<T, F: Future<Output = Result<T, Error>>>(rest: &Client, attempt: impl Fn() -> F) -> T {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rest.env().random.clone());
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => tracing::debug!(%error, "retrying a request of multi-cluster services"),
        }
        rest.env().clock.sleep(backoff.next_delay()).await;
    }
}

/// Holds each service at most once.
#[derive(Debug, Default)]
pub(super) struct Queue {
    dirty: Mutex<Dirty>,
    wake: Notify,
}

#[derive(Debug, Default)]
pub(super) struct Dirty {
    /// Any service may have changed, not only those in `keys`.
    pub all: bool,
    pub keys: BTreeSet<Key>,
}

impl Queue {
    pub(super) fn push(&self, key: &Key) {
        self.dirty.lock().keys.insert(key.clone());
        self.wake.notify_one();
    }

    pub(super) fn push_all(&self) {
        self.dirty.lock().all = true;
        self.wake.notify_one();
    }
}

#[derive(Debug)]
pub(super) struct Worker {
    pub rest: Client,
    pub queue: Arc<Queue>,
    failed: BTreeMap<Key, Error>,
    backoff: Backoff,
    retry_at: Option<Instant>,
    quarantine: Quarantine<Key>,
    /// The objects whose Event about a panic has yet to be written.
    panicked: Mutex<Vec<Value>>,
}

impl Worker {
    pub(super) fn new(rest: Client, queue: Arc<Queue>) -> Self {
        let backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rest.env().random.clone());
        let quarantine = Quarantine::new("multi-cluster services", &rest.env().clock);
        Self { rest, queue, failed: BTreeMap::new(), backoff, retry_at: None, quarantine, panicked: Mutex::default() }
    }

    /// Plans for one service, unless it is held after a panic. That is reported on `object` by the next [`Self::write`].
    pub(super) fn plan<T>(&self, key: &Key, object: Option<&Value>, plan: impl FnOnce() -> T) -> Option<T> {
        self.quarantine.run(key, plan).unwrap_or_else(|Panic| {
            self.panicked.lock().extend(object.cloned());
            None
        })
    }

    /// Waits for a change, or until failed writes are due again.
    pub(super) async fn next(&mut self) -> Dirty {
        let clock = &self.rest.env().clock;
        tokio::select! {
            () = self.queue.wake.notified() => {}
            () = clock.sleep_until(self.retry_at.unwrap_or_else(|| clock.now())), if self.retry_at.is_some() => {}
            () = self.quarantine.due() => {}
        }
        let mut dirty = std::mem::take(&mut *self.queue.dirty.lock());
        dirty.keys.extend(self.quarantine.release_due());
        if self.retry_at.take_if(|due| *due <= clock.now()).is_some() {
            dirty.keys.extend(self.failed.keys().cloned());
        }
        dirty
    }

    /// Why the server refused the last writes of a service, if retrying alone will not help.
    pub(super) fn refusal(&self, key: &Key) -> Option<String> {
        let error = self.failed.get(key).filter(|error| matches!(error.code(), Some(400 | 403 | 413 | 422 | 500)));
        error.map(Error::to_string)
    }

    pub(super) async fn write(&mut self, plans: Vec<Changes>) {
        for object in std::mem::take(self.panicked.get_mut()) {
            record_event(&self.rest, &object, Severity::Warning, Panic::REASON, &Panic.to_string()).await;
        }

        let mut writes = Vec::new();
        for changes in plans {
            let rest = &self.rest;
            writes.push(async move { (changes.run(rest).await, changes.key) }.boxed());
        }
        let results: Vec<_> = futures::stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).collect().boxed().await;
        for (result, key) in results {
            match result {
                // Its conditions may still report the failure.
                Ok(()) if self.failed.remove(&key).is_some() => self.queue.push(&key),
                Ok(()) => {}
                Err(error) => {
                    tracing::debug!(%error, namespace = key.0, service = key.1, "retrying a multi-cluster service");
                    self.failed.insert(key, error);
                }
            }
        }
        if self.failed.is_empty() {
            self.backoff.reset();
        } else if self.retry_at.is_none() {
            self.retry_at = Some(self.rest.env().clock.now() + self.backoff.next_delay());
        }
    }
}
