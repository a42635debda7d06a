//! Makes room where there is little: history is let go of early, and what was removed leaves the disk.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::compaction::compact;
use crate::cluster::leader::LeaderLink;
use crate::cluster::propose::Proposer;
use crate::disk::StateDisk;
use crate::disk::log::LogDisk;
use crate::disk::space_guard::{Room, Space};
use crate::pool::Pool;
use crate::state::apply::Scalars;

/// So old may history get while space is short: whoever lists has that long to begin a watch.
const EVERY: Duration = Duration::from_secs(3);
/// After giving room back it rests for so many times as long as that took.
const RESTS: u32 = 3;

/// See the module.
pub(crate) struct Reclaim {
    pub(crate) room: Arc<Room>,
    pub(crate) leader: LeaderLink,
    pub(crate) proposer: Proposer,
    pub(crate) scalars: watch::Receiver<Scalars>,
    pub(crate) disks: (Arc<dyn StateDisk>, Arc<dyn LogDisk>),
    pub(crate) pool: Pool,
}

impl Reclaim {
    pub(crate) async fn run(self) {
        let clock = self.leader.clock().clone();
        loop {
            let before = self.scalars.borrow().revision;
            clock.sleep(EVERY).await;
            if self.room.space() == Space::Ample {
                continue;
            }
            if self.leader.is_self() {
                compact(&self.proposer, &self.scalars, before).await;
            }
            let ((state, log), started) = (self.disks.clone(), clock.now());
            match self.pool.run(move || log.reclaim().and_then(|()| state.reclaim())).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "what was removed stays on the disk for now"),
                Err(_closed) => return,
            }
            clock.sleep(clock.now().saturating_duration_since(started) * RESTS).await;
        }
    }
}
