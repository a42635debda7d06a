//! Both disks of a member that was given keys.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_env::Random;
use tokio::sync::{Mutex, Notify};

use crate::disk::log::LogDisk;
use crate::disk::{DiskError, StateDisk, directory};
use crate::error::OpenError;
use crate::raft::log::Writer;
use crate::state::encryption::log::SealedLog;
use crate::state::encryption::register::Register;
use crate::state::encryption::state::SealedState;
use crate::state::encryption::{ResealError, Sealing, Seals};
use crate::status::SealingStatus;

/// See the module. Clones share them.
#[derive(Clone)]
pub(crate) struct SealedDisks {
    pub(crate) state: Arc<SealedState>,
    pub(crate) log: Arc<SealedLog>,
    pub(crate) seals: Arc<Seals>,
    progress: Arc<Progress>,
}

/// Of sealing anew.
#[derive(Debug, Default)]
struct Progress {
    records: AtomicU64,
    complete: AtomicBool,
    /// How often the sealing has changed; held by whoever writes the register.
    changes: Mutex<u64>,
    changed: Notify,
}

impl SealedDisks {
    /// None if there are no keys. A directory at `path` needs those that it was sealed with.
    pub(crate) fn open(
        path: &Path,
        (state, log): (Arc<dyn StateDisk>, Arc<dyn LogDisk>),
        sealing: &Sealing,
        random: &Random,
    ) -> Result<Option<Self>, OpenError> {
        let disk = |error| OpenError::of_disk(path, error);
        let register = Register::load(&*log).map_err(disk)?;
        if let Some(key) = register.missing(sealing) {
            return Err(OpenError::Sealed { path: path.to_owned(), key: key.to_string() });
        }
        if sealing.is_empty() {
            return Ok(None);
        }
        let seals = Arc::new(Seals::new(sealing.clone(), random));
        let begun = register.clone().begin(sealing);
        // Also where nothing changes: another version may have begun this.
        note(path, &begun).map_err(disk)?;
        if begun != register {
            log.write(&[begun.write()]).map_err(disk)?;
        }
        let progress = Progress { complete: begun.is_complete(sealing).into(), ..Progress::default() };
        Ok(Some(Self {
            state: Arc::new(SealedState::new(state, Arc::clone(&seals))),
            log: Arc::new(SealedLog::new(log, Arc::clone(&seals))),
            seals,
            progress: Arc::new(progress),
        }))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.progress.complete.load(Ordering::Acquire)
    }

    pub(crate) fn resealed(&self, records: u64) {
        self.progress.records.fetch_add(records, Ordering::Relaxed);
    }

    /// Seal so from now on. The new keys are on record before anything is sealed with them.
    pub(crate) async fn change(&self, sealing: Sealing, path: &Path, writer: &Writer) -> Result<(), ResealError> {
        let disk = |error: DiskError| ResealError::Disk(error.to_string());
        let mut changes = self.progress.changes.lock().await;
        let register = Register::load(&*self.log).map_err(disk)?;
        if let Some(key) = register.missing(&sealing) {
            return Err(ResealError::Needed(key));
        }
        let begun = register.begin(&sealing);
        note(path, &begun).map_err(disk)?;
        record(&begun, writer).await.map_err(disk)?;
        self.progress.complete.store(begun.is_complete(&sealing), Ordering::Release);
        self.seals.change(sealing);
        *changes += 1;
        self.progress.changed.notify_one();
        Ok(())
    }

    pub(crate) async fn changed(&self) {
        self.progress.changed.notified().await;
    }

    /// Before a walk, for [`SealedDisks::complete`]. Once it returns, what was sealed by earlier rules is in the log.
    pub(crate) async fn begin_walk(&self, writer: &Writer) -> Result<u64, DiskError> {
        let changes = self.progress.changes.lock().await;
        record(&Register::load(&*self.log)?, writer).await?;
        Ok(*changes)
    }

    /// Keys that do not seal are not needed any more, unless the sealing has changed since the walk began.
    pub(crate) async fn complete(&self, walk: u64, path: &Path, writer: &Writer) -> Result<(), DiskError> {
        let changes = self.progress.changes.lock().await;
        if *changes != walk {
            return Ok(());
        }
        let ended = Register::end(&self.seals.sealing());
        record(&ended, writer).await?;
        note(path, &ended)?;
        self.progress.complete.store(true, Ordering::Release);
        Ok(())
    }

    pub(crate) fn status(&self) -> SealingStatus {
        SealingStatus {
            key: self.seals.first().map(|first| first.id().to_string()),
            complete: self.is_complete(),
            resealed: self.progress.records.load(Ordering::Relaxed),
        }
    }
}

/// Versions that know nothing of seals must not open what is sealed. A simulated disk has no path.
fn note(path: &Path, register: &Register) -> Result<(), DiskError> {
    if path.as_os_str().is_empty() { Ok(()) } else { directory::set_sealed(path, !register.is_empty()) }
}

async fn record(register: &Register, writer: &Writer) -> Result<(), DiskError> {
    writer.run(vec![register.write()]).await.map_err(|error| DiskError::Io(error.to_string()))
}
