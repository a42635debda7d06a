//! Giving volumes back. Nothing here deletes a volume's data.
//!
//! A pod waits for NodeUnpublishVolume only, and no longer than [`UNPUBLISH_LIMIT`]. What the driver has still to undo then
//! outlives the pod: the record moves out of the pod's directory, and a task retries. The volume stays in `volumesInUse`
//! until that has succeeded, so it is never detached while it may be mounted.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_env::{Backoff, blocking};
use quorate_node_network::events::{Level, node_reference};

use super::record::{self, Key, Publication, Record};
use super::{Persistent, PersistentError, paths};
use crate::plugins::csi::proto::UndoRequest;
use crate::plugins::csi::{CALL_LIMIT, CsiError, call};
use crate::volumes::{Failure, mount_table};

const UNPUBLISH_LIMIT: Duration = CALL_LIMIT;
const RETRY_INITIAL: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(120);
/// About a day. Only for volumes that are not attached, of which no other node waits for the outcome.
const ATTEMPTS_MAX: u32 = 1000;

/// A volume that no longer exists cannot be undone any further. Returns whether the driver knew it.
fn was_known<T>(outcome: Result<T, CsiError>) -> Result<bool, CsiError> {
    match outcome {
        Err(CsiError::Rpc { code: tonic::Code::NotFound, .. }) => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

/// Whether the files of a claim lie in the pod's directory itself, whose removal would delete them.
async fn holds_data(key: &Key, record: &Record) -> Result<bool, PersistentError> {
    let is_inline = record.csi.as_ref().is_some_and(|csi| csi.handle == super::csi::inline_handle(&key.0, &key.1));
    if is_inline || record.is_mount || record.is_block || mount_table::is_mounted(&record.path).await? {
        return Ok(false);
    }
    let path = record.path.clone();
    Ok(blocking(move || !path.is_symlink() && std::fs::read_dir(path).is_ok_and(|mut own| own.next().is_some())).await)
}

impl Persistent {
    fn keys_of(&self, uid: &str) -> Vec<Key> {
        let records = self.records.lock();
        records.iter().filter(|((pod, _), own)| pod == uid && !own.is_released).map(|(key, _)| key.clone()).collect()
    }

    /// The pods that have volumes mounted.
    pub(in crate::volumes) fn pods(&self) -> Vec<String> {
        let mut pods: Vec<String> = self.records.lock().keys().map(|(pod, _)| pod.clone()).collect();
        pods.dedup();
        pods
    }

    pub(in crate::volumes) fn stop_monitors(&self, uid: &str) {
        self.monitors.lock().retain(|(pod, _), _| pod != uid);
    }

    /// Gives back every volume of the pod, each on its own.
    pub(in crate::volumes) async fn tear_down(self: &Arc<Self>, uid: &str) -> Result<(), Failure> {
        self.names.lock().retain(|(pod, _), _| pod != uid);
        self.reconstruct(uid).await;
        let undone = self.keys_of(uid).into_iter().map(|key| async move {
            self.tear_down_one(&key).await.map_err(|cause| Failure::Unmount { volume: key.1, cause })
        });
        join_all(undone).await.into_iter().collect::<Result<(), Failure>>()?;

        for (key, damage) in self.damage().into_iter().filter(|((pod, _), _)| pod == uid) {
            self.drop_damaged(&key, damage).await.map_err(|cause| Failure::Unmount { volume: key.1, cause })?;
        }
        Ok(())
    }

    async fn tear_down_one(self: &Arc<Self>, key: &Key) -> Result<(), PersistentError> {
        let (clock, Some(record)) = (&self.env.clock, self.record(key)) else { return Ok(()) };
        if record.csi.is_none() {
            return self.forget(key).await;
        }
        let deadline = record.unpublish_until.unwrap_or_else(|| clock.now() + UNPUBLISH_LIMIT);
        self.update(key, |own| (own.unpublish_until, own.is_set_up) = (Some(deadline), false));
        if clock.now() < deadline {
            let timeout = CsiError::Timeout { method: "NodeUnpublishVolume", limit: UNPUBLISH_LIMIT };
            let unpublished = clock.timeout(deadline - clock.now(), Box::pin(self.unpublish(key))).await;
            unpublished.unwrap_or(Err(timeout.into()))?;
        } else if holds_data(key, &record).await? {
            Box::pin(self.unpublish(key)).await?;
        }
        let Some(mut record) = self.record(key) else { return Ok(()) };
        record.is_released = true;
        let stored = self.store(key, &record).await;
        if let Err(why) = stored {
            // A full disk must not keep the pod whose deletion would free it.
            tracing::warn!(%why, "if the agent restarts before this volume is released, it stays staged");
        }
        self.update(key, |own| own.is_released = true);
        let (directory, name) = (self.pod_dir(&key.0), key.1.clone());
        self.start_release(key.clone());
        blocking(move || record::remove(&directory, &name)).await
    }

    /// For a node that shuts down: unstages the pod's disks, so that they can be detached at once. Other volumes stay.
    pub(in crate::volumes) async fn release_disks(&self, uid: &str) -> Result<(), Failure> {
        let is_disk = |csi: Publication| csi.is_attached || csi.staging.is_some();
        let disks =
            self.keys_of(uid).into_iter().filter(|key| self.record(key).and_then(|own| own.csi).is_some_and(is_disk));
        let released = disks.map(|key| async move {
            self.update(&key, |own| own.is_set_up = false);
            self.release(&key, false).await.map_err(|cause| Failure::Unmount { volume: key.1, cause })
        });
        join_all(released).await.into_iter().collect()
    }

    pub(super) fn start_release(self: &Arc<Self>, key: Key) {
        let this = Arc::clone(self);
        self.scope.spawn_until_cancelled("volume-release", async move { this.keep_releasing(&key).await });
    }

    async fn keep_releasing(&self, key: &Key) {
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, self.env.random.clone());
        let mut attempts = 0_u32;
        while let Err(why) = Box::pin(self.release(key, true)).await {
            let Some(record) = self.record(key) else { return };
            attempts = attempts.saturating_add(1);
            let is_needed = attempts < ATTEMPTS_MAX || record.csi.is_some_and(|csi| csi.is_attached);
            let next = if is_needed { "the node keeps trying" } else { "the node gives up" };
            let message = format!("volume {:?} is not released, and {next}: {why}", record.id);
            self.events.record(node_reference(&self.node), Level::Warning, "FailedUnmount", message);
            if !is_needed && self.forget(key).await.is_ok() {
                return;
            }
            self.env.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// Undoes all that is left, unless the record is no longer in the state `is_released`: its pod has started again.
    async fn release(&self, key: &Key, is_released: bool) -> Result<(), PersistentError> {
        let current = || self.record(key).filter(|own| own.is_released == is_released);
        let Some(Record { id, .. }) = current() else { return Ok(()) };
        let _alone = self.locks.acquire(&id).await;
        let Some(record) = current() else { return Ok(()) };
        let Some(publication) = &record.csi else { return Ok(()) };
        self.call_unpublish(key, &record, publication).await?;
        let heir =
            self.records.lock().iter().find(|(other, own)| *other != key && own.id == id).map(|own| own.0.clone());
        match heir {
            Some(heir) => self.hand_over(publication, &heir).await?,
            None => {
                self.expect_unshared(publication).await?;
                self.unstage(publication).await?;

                let mut damaged = self.damaged.lock();
                if publication.is_attached && !damaged.is_empty() {
                    damaged.unstaged.insert(id.clone());
                }
            }
        }
        self.forget(key).await?;
        if publication.is_attached
            && let Err(why) = self.report_in_use().await
        {
            tracing::debug!(%why, "volumesInUse was not written; the next look at the Node object repairs it");
        }
        Ok(())
    }

    /// The last record of a volume unstages it, even if its own NodeStageVolume has failed.
    async fn hand_over(&self, publication: &Publication, heir: &Key) -> Result<(), PersistentError> {
        let is_unaware = |own: &Record| own.csi.as_ref().is_some_and(|csi| csi.is_unstaged);
        if publication.is_unstaged || !self.record(heir).is_some_and(|own| is_unaware(&own)) {
            return Ok(());
        }
        self.update(heir, |own| own.csi.iter_mut().for_each(|csi| csi.is_unstaged = false));
        match self.record(heir) {
            Some(record) => self.store(heir, &record).await,
            None => Ok(()),
        }
    }

    async fn unpublish(&self, key: &Key) -> Result<(), PersistentError> {
        let Some(record) = self.record(key) else { return Ok(()) };
        let Some(publication) = &record.csi else { return Ok(()) };
        // With nothing to undo, the pod does not wait for a call that hangs for another pod.
        if publication.is_unpublished && !mount_table::is_mounted(&record.path).await? {
            return Ok(());
        }
        let _alone = self.locks.acquire(&record.id).await;
        self.call_unpublish(key, &record, publication).await
    }

    /// The caller holds the volume's lock.
    async fn call_unpublish(
        &self,
        key: &Key,
        record: &Record,
        publication: &Publication,
    ) -> Result<(), PersistentError> {
        // A driver may mount and then fail.
        if !publication.is_unpublished || mount_table::is_mounted(&record.path).await? {
            let mut driver = self.driver(&publication.driver).await?;
            let path = driver.paths.convert(&record.path);
            let request = UndoRequest { volume_id: publication.handle.clone(), path };
            let method = ("NodeUnpublishVolume", CALL_LIMIT);
            was_known(call(&self.env.clock, method, request, |own| driver.client.node_unpublish_volume(own)).await)?;
            mount_table::detach_below(&self.env.clock, &record.path).await?;
            self.update(key, |own| own.csi.iter_mut().for_each(|csi| csi.is_unpublished = true));
        }
        if record.is_block {
            let target = record.path.clone();
            blocking(move || {
                let _absent = std::fs::remove_file(&target);
                target.parent().into_iter().for_each(paths::remove_empty);
            })
            .await;
        }
        Ok(())
    }

    async fn unstage(&self, publication: &Publication) -> Result<(), PersistentError> {
        if let Some(staging) = &publication.staging
            && (!publication.is_unstaged || mount_table::is_mounted(staging).await?)
        {
            self.call_unstage(publication, staging).await?;
        }
        let (staging, data) = (publication.staging.clone(), publication.block_data.clone());
        blocking(move || {
            staging.as_deref().into_iter().for_each(paths::remove_empty);
            data.as_deref().or_else(|| staging.as_deref()?.parent()).into_iter().for_each(paths::remove_data);
        })
        .await;
        Ok(())
    }

    async fn call_unstage(&self, publication: &Publication, staging: &Path) -> Result<(), PersistentError> {
        let (clock, mut driver) = (&self.env.clock, self.driver(&publication.driver).await?);
        let request = UndoRequest { volume_id: publication.handle.clone(), path: driver.paths.convert(staging) };
        let method = ("NodeUnstageVolume", CALL_LIMIT);
        if !was_known(call(clock, method, request, |own| driver.client.node_unstage_volume(own)).await)? {
            mount_table::detach_below(clock, staging).await?;
        }
        if mount_table::is_mounted(staging).await? {
            return Err(PersistentError::StillStaged(staging.to_owned()));
        }
        Ok(())
    }

    pub(super) async fn forget(&self, key: &Key) -> Result<(), PersistentError> {
        let (own, released, name) =
            (self.pod_dir(&key.0), record::released_dir(&self.root).join(&key.0), key.1.clone());
        blocking(move || {
            record::remove(&released, &name)?;
            paths::remove_empty(&released.join(record::RECORDS));
            paths::remove_empty(&released);
            record::remove(&own, &name)
        })
        .await?;
        self.records.lock().remove(key);
        self.damaged.lock().records.remove(key);
        Ok(())
    }
}
