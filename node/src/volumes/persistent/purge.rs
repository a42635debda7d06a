//! Listing the trash on the Node, and purging it: on request, at expiry, and when the disk is short of space.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::quorate::volumes::Annotations;
use quorate_api::quorate::volumes::node::{PURGE_PREFIX, Request, TRASH_PREFIX, TrashEntry, encode};
use quorate_api::quorate::volumes::volume::VolumeId;
use quorate_node_network::events::{Level, node_reference};
use serde_json::{Map, Value};

use super::space::Space;
use super::trash::{self, Entries};
use super::{Persistent, PersistentError, sizes};
use crate::host::thresholds::Thresholds;
use crate::volumes::isolated;

const SPACE_PERIOD: Duration = Duration::from_secs(1);
/// After a failure, during which eviction does not wait for the trash.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const MEASURE_LIMIT: Duration = Duration::from_secs(5);
/// Of an annotation's name after its prefix.
const KEY_BYTES_MAX: usize = 63;
/// Stands in for a volume's name in work on the whole trash.
const WHOLE: &str = ".trash";

impl Persistent {
    pub(super) fn space(&self) -> Space {
        self.space.lock().clone()
    }

    pub(crate) fn set_soft_thresholds(&self, soft: Thresholds) {
        self.space.lock().soft = Some(soft);
    }

    /// Whether the disk is short of space, and the trash has yet to give up its share.
    pub(crate) async fn is_freeing_space(&self) -> bool {
        !self.is_purge_failing.load(Ordering::Relaxed) && self.needs_purge().await
    }

    async fn needs_purge(&self) -> bool {
        if !self.has_trash.load(Ordering::Relaxed) {
            return false;
        }

        let space = self.space();
        let can_free = |space: &Space| {
            trash::list(&space.root)
                .is_ok_and(|(entries, remains)| !remains.is_empty() || !trash::expendable(&entries).is_empty())
        };
        let measured = isolated::within((&self.env.clock, MEASURE_LIMIT), "trash space", move || {
            space.capacity().ok().filter(|disk| disk.spare_bytes([0; 2]) == 0 && can_free(&space))
        });
        let Ok(Some(disk)) = measured.await else { return false };

        // The trash does not pay for claims that exceed their size.
        let credit = self.ledger.lock().credit(disk.free, self.env.clock.now());
        credit.is_some_and(|credit| disk.spare_bytes(credit) == 0)
    }

    /// Makes no API call, so it works while the control plane is unreachable.
    pub(super) async fn keep_space_free(self: Arc<Self>) {
        loop {
            if !self.needs_purge().await {
                self.env.clock.sleep(SPACE_PERIOD).await;
                continue;
            }

            let purged = self.purge_oldest().await;
            self.is_purge_failing.store(purged.is_err(), Ordering::Relaxed);
            if purged.is_err() {
                self.env.clock.sleep(RETRY_PERIOD).await;
            }
        }
    }

    async fn purge_oldest(&self) -> Result<(), PersistentError> {
        let (entries, remains) = self.on_disk(WHOLE, trash::list).await?;

        // Remains that cannot be removed must not protect the entries.
        let mut outcome = Ok(());
        for id in &remains {
            outcome = self.purge(id, None).await;
            if outcome.is_ok() {
                return outcome;
            }
        }

        // A tenant who deletes a claim over its size does not displace the entries of others.
        let first = self.on_disk(WHOLE, move |root| {
            let fits = |(id, entry): &(&VolumeId, &TrashEntry)| {
                sizes::files::read(root, &id.name).is_none_or(|(_, size)| entry.bytes <= size)
            };
            let first = trash::expendable(&entries).into_iter().min_by_key(fits);
            Ok(first.map(|(id, entry)| (id.clone(), entry.clone())))
        });
        match first.await? {
            Some((id, entry)) => self.purge_early(&id, &entry, "the disk is short of space").await,
            None => outcome,
        }
    }

    async fn purge_early(&self, id: &VolumeId, entry: &TrashEntry, why: &str) -> Result<(), PersistentError> {
        self.purge(id, Some(entry.clone())).await?;

        let message = format!("Purged the deleted volume {} of claim {} early, because {why}", id.name, entry.claim);
        self.events.record(node_reference(&self.node), Level::Warning, "VolumePurged", message);
        Ok(())
    }

    /// Does nothing unless the entry is still as `expected`. A failure is also reported by an event.
    async fn purge(&self, id: &VolumeId, expected: Option<TrashEntry>) -> Result<(), PersistentError> {
        let _alone = self.locks.acquire(&id.name).await;

        let own = id.clone();
        let purged = self.on_disk(&id.name, move |root| {
            if trash::get(root, &own)? != expected {
                return Ok(());
            }
            if expected.is_some() {
                tracing::info!(volume = %own, "purging a volume from the trash");
            }
            trash::purge(root, &own)
        });
        purged.await.inspect_err(|error| {
            let message = format!("Cannot purge {id} from the trash: {error}");
            self.events.record(node_reference(&self.node), Level::Warning, "VolumePurgeFailed", message);
        })
    }

    /// Purges what is due, and lists the rest on the Node. `watched` are the Node's annotations.
    pub(super) async fn reconcile_trash(&self, watched: &Annotations) -> Result<(), PersistentError> {
        let (entries, remains) = self.on_disk(WHOLE, trash::list).await?;
        self.has_trash.store(!entries.is_empty() || !remains.is_empty(), Ordering::Relaxed);

        let mut outcome = Ok(());
        for id in &remains {
            outcome = outcome.and(self.purge(id, None).await);
        }
        if let Some((id, entry)) = trash::surplus(&entries) {
            outcome = outcome.and(self.purge_early(id, entry, "the trash has too many entries").await);
        }
        for (id, entry) in &entries {
            // The watch may lag behind an undo.
            let now = self.env.clock.wall();
            if is_due(id, entry, watched, now) && is_due(id, entry, &self.current_annotations().await?, now) {
                outcome = outcome.and(self.purge(id, Some(entry.clone())).await);
            }
        }

        self.publish_trash(watched).await.and(outcome)
    }

    pub(super) async fn publish_trash(&self, annotations: &Annotations) -> Result<(), PersistentError> {
        let (entries, _remains) = self.on_disk(WHOLE, trash::list).await?;
        let changes = listing_changes(&entries, annotations);
        if changes.is_empty() { Ok(()) } else { self.annotate(changes.into()).await }
    }
}

fn is_purge_requested(id: &VolumeId, entry: &TrashEntry, annotations: &Annotations) -> bool {
    annotations.get(&format!("{PURGE_PREFIX}{id}")).and_then(|since| since.parse().ok()) == Some(entry.since)
}

/// An entry does not expire while its volume is asked for.
fn is_due(id: &VolumeId, entry: &TrashEntry, annotations: &Annotations, now: Timestamp) -> bool {
    let has_expired = entry.expires.is_some_and(|expires| expires <= now);
    is_purge_requested(id, entry, annotations) || (has_expired && Request::of(annotations, &id.name).is_none())
}

/// The merge patch that lists exactly these entries, and removes the purge requests that match none.
fn listing_changes(entries: &Entries, annotations: &Annotations) -> Map<String, Value> {
    let own = annotations.keys().filter(|key| key.starts_with(TRASH_PREFIX) || key.starts_with(PURGE_PREFIX));
    let mut changes: Map<String, Value> = own.map(|key| (key.clone(), Value::Null)).collect();

    for (id, entry) in entries.iter().filter(|(id, _)| id.to_string().len() <= KEY_BYTES_MAX) {
        changes.insert(format!("{TRASH_PREFIX}{id}"), encode(entry).into());
        if is_purge_requested(id, entry, annotations) {
            changes.remove(&format!("{PURGE_PREFIX}{id}"));
        }
    }
    changes.retain(|key, value| annotations.get(key).map(String::as_str) != value.as_str());
    changes
}
