//! The keys of each node's pods, so that a node's list costs what it receives.
//!
//! The index is brought up to date by whoever asks, from the changes since the question before: writes pay nothing for it, and
//! thousands of nodes that come back at once share one pass over the pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use quorate_api::status::Status;
use quorate_env::Clock;
use quorate_raft_store::{Change, Event, Revision, Scan, WatchRange};
use tokio::sync::Mutex;

use super::stored::field_of;
use super::{Home, Storage, stored_status};

pub const NODE_NAME: &str = "spec.nodeName";
/// An index that is behind by so many revisions more than there were pods is made anew: that is cheaper than its history.
const SPARE_REVISIONS: u64 = 1_000;
/// A watcher is not woken by changes of other kinds, so its progress is looked at.
const PROGRESS_POLL: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub struct PodsByNode(Mutex<Option<Index>>);

#[derive(Debug, Default)]
struct Index {
    revision: Revision,
    pods_at_first: u64,
    by_node: BTreeMap<Box<[u8]>, BTreeSet<Bytes>>,
}

impl PodsByNode {
    /// The keys of the node's pods in order, and the revision that this is true of: `at_least`, which this member has, or later.
    pub async fn on(
        &self,
        node: &str,
        at_least: Revision,
        storage: &Storage,
        clock: &Clock,
    ) -> Result<(Vec<Bytes>, Revision), Status> {
        let mut kept = self.0.lock().await;
        if let Some(index) = &mut *kept
            && index.advance(at_least, storage, clock).await.is_some()
        {
            return Ok(index.on(node));
        }
        Ok(kept.insert(Index::read(storage).await?).on(node))
    }
}

impl Index {
    async fn read(storage: &Storage) -> Result<Self, Status> {
        let WatchRange { start, end } = all_pods();
        let (mut index, mut rest) = (Self::default(), Some(Scan { start, end, revision: None }));
        while let Some(scan) = rest {
            let (pods, scanned) = storage.sweep(scan).await?;
            for pod in pods {
                let pod = pod.map_err(stored_status)?;
                index.insert(&pod.key, pod.value());
                index.pods_at_first += 1;
            }
            (index.revision, rest) = (scanned.revision, scanned.rest);
        }
        Ok(index)
    }

    /// `None` if the history is too long or gone. The index is true of its revision at every await point.
    async fn advance(&mut self, to: Revision, storage: &Storage, clock: &Clock) -> Option<()> {
        if to.0.saturating_sub(self.revision.0) > self.pods_at_first + SPARE_REVISIONS {
            return None;
        }
        let mut watcher = storage.watch(all_pods(), self.revision).ok()?;
        while self.revision < to {
            let mut batch = watcher.next().now_or_never();
            if batch.is_none() && watcher.progress() < to {
                batch = clock.timeout(PROGRESS_POLL, watcher.next()).await.ok();
            }
            for event in batch.transpose().ok()?.unwrap_or_default().events {
                self.take_in(&event);
            }
            self.revision = watcher.progress();
        }
        Some(())
    }

    fn take_in(&mut self, event: &Event) {
        if let Some(node) = event.previous.as_ref().and_then(|previous| field_of(&previous.value, NODE_NAME))
            && let Some(keys) = self.by_node.get_mut(node)
            && keys.remove(&event.key)
            && keys.is_empty()
        {
            self.by_node.remove(node);
        }
        if let Change::Put(pod) = &event.change {
            self.insert(&pod.key, &pod.value);
        }
    }

    fn insert(&mut self, key: &[u8], record: &[u8]) {
        if let Some(node) = field_of(record, NODE_NAME).filter(|node| !node.is_empty()) {
            self.by_node.entry(node.into()).or_default().insert(Bytes::copy_from_slice(key));
        }
    }

    fn on(&self, node: &str) -> (Vec<Bytes>, Revision) {
        (self.by_node.get(node.as_bytes()).into_iter().flatten().cloned().collect(), self.revision)
    }
}

fn all_pods() -> WatchRange {
    let (start, end) = Home::new("", "pods").range("");
    WatchRange { start, end }
}
