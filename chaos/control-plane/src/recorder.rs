//! The shared handle through which all parts of a run write its history, by one clock.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use quorate_apiserver_storage::Stored;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_raft_store::{Batch, Change, KeyValue, Revision, Store, WatchRange};
use serde_json::Value;

use crate::history::{Cluster, History, Time};

/// After a store has ended the watch, as it does when it installs a checkpoint.
const WATCH_RETRY: Duration = Duration::from_millis(100);
/// The group in the keys of ledgers and other records that are no objects.
const INTERNAL: &str = "-";
/// Left out of the log: kube's recorder names and dates them by the machine's clock. No component reads them.
pub(crate) const EVENTS: &str = "events";

#[derive(Clone)]
pub(crate) struct Recorder {
    history: Arc<Mutex<History>>,
    clock: Clock,
    began: Instant,
}

impl Recorder {
    pub(crate) fn new(clock: &Clock) -> Self {
        Self { history: Arc::default(), clock: clock.clone(), began: clock.now() }
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now() - self.began
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    pub(crate) fn cluster(&self, name: &'static str) -> MappedMutexGuard<'_, Cluster> {
        MutexGuard::map(self.history.lock(), |history| history.clusters.entry(name).or_default())
    }

    pub(crate) fn failure(&self, what: String) {
        self.history().failures.push(what);
    }

    /// Extends the cluster's log by what one member applies. Only committed entries are applied, so any member will do.
    pub(crate) async fn follow(&self, cluster: &'static str, store: &Store) {
        loop {
            let head = Revision(self.cluster(cluster).head);
            if let Ok(mut watcher) = store.watch(WatchRange::prefix("local/"), head) {
                while let Ok(batch) = watcher.next().await {
                    self.append(cluster, &batch);
                }
            }
            self.clock.sleep(WATCH_RETRY).await;
        }
    }

    fn append(&self, cluster: &'static str, batch: &Batch) {
        let (now, mut cluster) = (self.now(), self.cluster(cluster));
        let head = cluster.head;
        for event in batch.events.iter().filter(|event| event.revision.0 > head) {
            let key = String::from_utf8_lossy(&event.key);
            let parts: Vec<&str> = key.splitn(4, '/').collect();
            if let [_scope, group, plural, key] = parts[..]
                && group != INTERNAL
                && plural != EVENTS
            {
                let object = match &event.change {
                    Change::Put(stored) => Some(decode(stored).unwrap_or_default()),
                    Change::Delete => None,
                };
                cluster.append(event.revision.0, now, &format!("{group}/{plural}"), key, object);
            }
        }
        cluster.head = cluster.head.max(batch.revision.0);
    }
}

fn decode(stored: &KeyValue) -> Option<Value> {
    let mut object: Value = std::str::from_utf8(Stored::open(stored).ok()?.body()).ok()?.parse().ok()?;
    object["metadata"].as_object_mut()?.remove("managedFields");
    Some(object)
}
