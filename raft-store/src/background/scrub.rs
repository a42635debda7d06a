//! Reads all that is stored, again and again at a gentle pace, so that damage to what nobody asks for is found while other
//! members still have it whole.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::Clock;

use crate::disk::log::LogDisk;
use crate::disk::walk::Walk;
use crate::disk::{DiskError, StateDisk};
use crate::error::OpenError;
use crate::pool::Pool;
use crate::raft::log::record;
use crate::state::fence::Fence;

/// One step and the pause after it: at most some 5 MB a second.
const STEP_BYTES: usize = 256 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// See the module.
pub(crate) struct Scrub {
    pub(crate) path: PathBuf,
    pub(crate) state: Arc<dyn StateDisk>,
    pub(crate) log: Arc<dyn LogDisk>,
    pub(crate) pool: Pool,
    pub(crate) fence: Fence,
    pub(crate) every: Duration,
    pub(crate) clock: Clock,
}

impl Scrub {
    pub(crate) async fn run(self) {
        loop {
            self.clock.sleep(self.every).await;
            match self.read_state().await {
                Err(DiskError::Corrupt(detail)) => self.fence.suspect(&detail),
                Err(error) => tracing::debug!(%error, "the state is read through another time"),
                Ok(()) => {}
            }
            if let Err(error @ DiskError::Corrupt(_)) = self.read_log().await {
                // It goes on with what it has in memory; a restart would be refused.
                tracing::error!("{}", OpenError::of_disk(&self.path, error));
            }
        }
    }

    async fn step<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        self.clock.sleep(STEP_PAUSE).await;
        self.pool.run(read).await.unwrap_or_else(|_closed| Err(DiskError::Io("the store is closing".to_owned())))
    }

    async fn read_state(&self) -> Result<(), DiskError> {
        let mut walk = Walk::default();
        loop {
            let (state, mut next) = (Arc::clone(&self.state), walk);
            let step = move || {
                let mut family = Ok(None);
                state.view(&mut |view| family = next.step(view, STEP_BYTES, &mut |_, _, _| Ok(())));
                Ok((next, family?))
            };
            let (next, family) = self.step(step).await?;
            if family.is_none() {
                return Ok(());
            }
            walk = next;
        }
    }

    /// Each entry has a checksum of its own, too.
    async fn read_log(&self) -> Result<(), DiskError> {
        let mut from = 0;
        loop {
            let log = Arc::clone(&self.log);
            let step = move || {
                let records = log.read(from, u64::MAX, STEP_BYTES)?;
                records.iter().try_for_each(|(index, record)| record::decode(*index, record).map(drop))?;
                Ok(records.last().map(|(last, _)| last + 1))
            };
            let Some(next) = self.step(step).await? else { return Ok(()) };
            from = next;
        }
    }
}
