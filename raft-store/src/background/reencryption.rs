//! After the keys or the encrypted prefixes have changed, all stored data is rewritten at a bounded rate while the member
//! serves. Only then can the previous keys be removed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Clock;

use crate::cluster::members::Members;
use crate::disk::log::{LogDisk, LogOp};
use crate::disk::walk::Walk;
use crate::disk::{DiskError, StateDisk};
use crate::metrics::Metrics;
use crate::pool::Pool;
use crate::raft::log::Writer;
use crate::raft::machine::StateMachine;
use crate::raft::sealed_disks::SealedDisks;

/// One step, which applies wait for, and the pause after it: at most some 12 MB a second.
const STEP_BYTES: usize = 128 << 10;
const STEP_ENTRIES: u64 = 128;
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// History that was about to be removed is gone by the next round.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// See the module.
pub(crate) struct Resealing {
    pub(crate) path: PathBuf,
    pub(crate) disks: SealedDisks,
    /// Of its own: a rewrite may take long. Whoever closes the store waits for it.
    pub(crate) pool: Pool,
    pub(crate) machine: StateMachine,
    pub(crate) writer: Writer,
    pub(crate) members: Arc<Members>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
}

impl Resealing {
    pub(crate) async fn run(self) {
        loop {
            self.tell();
            if !self.disks.is_complete() {
                self.until_complete().await;
            }
            self.disks.changed().await;
        }
    }

    async fn until_complete(&self) {
        self.metrics.resealing.set(1);
        while !self.disks.is_complete() {
            if let Err(error) = self.reseal().await {
                tracing::warn!(%error, "re-encryption of stored data is incomplete; will retry");
                self.clock.sleep(RETRY_PAUSE).await;
            }
        }
        self.metrics.resealing.set(0);
        self.tell();
        let status = self.disks.status();
        tracing::info!(
            key = status.key,
            records = status.resealed,
            "all stored data matches the encryption configuration"
        );
    }

    async fn reseal(&self) -> Result<(), DiskError> {
        let walk = self.disks.begin_walk(&self.writer).await?;
        // The last round finds nothing.
        while self.round().await? > 0 {
            self.clock.sleep(ROUND_PAUSE).await;
        }
        // What was there before still stands in files that it was replaced in.
        self.machine.flush().await.map_err(|error| DiskError::Io(error.to_string()))?;
        self.rewrite().await?;
        self.disks.complete(walk, &self.path, &self.writer).await
    }

    /// Returns how many records were not as they should be.
    async fn round(&self) -> Result<u64, DiskError> {
        let mut found = 0;
        let mut walk = Walk::default();
        loop {
            let disks = self.disks.clone();
            let step = move || {
                let stale = disks.state.reseal(&mut walk, STEP_BYTES);
                (walk, stale)
            };
            let (next, stale) = self.machine.between_applies(step).await?;
            let Some(stale) = stale? else { break };
            walk = next;
            found += stale;
            self.note(stale);
            self.clock.sleep(STEP_PAUSE).await;
        }
        Ok(found + self.log().await?)
    }

    async fn log(&self) -> Result<u64, DiskError> {
        let before = self.disks.log.resealed();
        let first = self.disks.log.read(0, u64::MAX, 0)?.first().map_or(0, |(index, _)| *index);
        let last = self.disks.log.last()?.map_or(0, |(index, _)| index);
        let mut from = first;
        while from <= last {
            let to = from + STEP_ENTRIES;
            let done = self.disks.log.resealed();
            let written = self.writer.run(vec![LogOp::Reseal { from, to }]).await;
            written.map_err(|error| DiskError::Io(error.to_string()))?;
            self.note(self.disks.log.resealed() - done);
            from = to;
            self.clock.sleep(STEP_PAUSE).await;
        }
        Ok(self.disks.log.resealed() - before)
    }

    fn note(&self, records: u64) {
        self.disks.resealed(records);
        self.metrics.resealed.inc_by(records);
        self.tell();
    }

    /// All members know how far each is.
    fn tell(&self) {
        let status = self.disks.status();
        self.members.update_own(|own| own.sealing = Some(status.into()));
    }

    async fn rewrite(&self) -> Result<(), DiskError> {
        let disks = self.disks.clone();
        let rewritten = self.pool.run(move || disks.state.rewrite().and_then(|()| disks.log.rewrite())).await;
        rewritten.unwrap_or_else(|_closed| Err(DiskError::Io("the store is closing".to_owned())))
    }
}
