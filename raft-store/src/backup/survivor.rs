//! A stopped member's directory as the source of a snapshot or of a new cluster.
//!
//! RocksDB writes to what it opens, so a copy is opened; its immutable tables are hard links where the file system allows.
//! The original stays locked, and unchanged.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use jiff::Timestamp;
use quorate_env::Random;

use super::file::CHECKSUM_BYTES;
use super::restore::{self, Restore, Restored};
use super::save::{self, Contents};
use super::{BackupError, Landing, Summary, bump, etcd_commands, tail};
use crate::cluster::lineage::record::Record;
use crate::cluster::{membership_check, rollback};
use crate::disk::directory::{self, Lock};
use crate::disk::log::{LogDisk, RocksLog};
use crate::disk::rocks_state::RocksState;
use crate::disk::{CheckpointDirectory, DiskError, Family, StateDisk, View};
use crate::error::OpenError;
use crate::proto::etcd::quorate::etcd::v1 as etcd;
use crate::raft::machine;
use crate::raft::sealed_disks::SealedDisks;
use crate::state::encryption::Sealing;
use crate::state::{fence, mvcc};

const PRIVATE: u32 = 0o700;

/// A stopped member's state with its whole log applied.
pub struct Survivor {
    path: PathBuf,
    name: String,
    state: Arc<dyn StateDisk>,
    log: Arc<dyn LogDisk>,
    encryption: save::Encryption,
    // After the disks, which must close before their files are removed.
    _copy: CheckpointDirectory,
    _lock: Lock,
}

impl std::fmt::Debug for Survivor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Survivor").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Survivor {
    /// Open the store's directory at `path` through a copy at `scratch`, which is replaced now and removed on drop.
    pub fn open(path: &Path, scratch: &Path, sealing: &Sealing, random: &Random) -> Result<Self, BackupError> {
        let survivor = Self::open_doubtful(path, scratch, sealing, random)?;
        survivor.expect_sound()?;
        Ok(survivor)
    }

    /// Fails for a member that was fenced, removed, or found to be an older copy: its data may not be what the cluster had.
    pub fn expect_sound(&self) -> Result<(), BackupError> {
        if let Some(detail) = fence::load(&*self.log).map_err(|error| OpenError::of_disk(&self.path, error))? {
            return Err(OpenError::Fenced { path: self.path.clone(), detail }.into());
        }
        Record::load(&*self.log).map_err(|error| OpenError::of_disk(&self.path, error))?.expect_unfenced(&self.path)?;
        if membership_check::was_removed(&*self.log).map_err(|error| OpenError::of_disk(&self.path, error))? {
            return Err(OpenError::Removed { name: self.name.clone(), path: self.path.clone() }.into());
        }
        Ok(rollback::expect_unmarked(&*self.log, &self.path)?)
    }

    /// As [`Self::open`], without [`Self::expect_sound`].
    pub fn open_doubtful(path: &Path, scratch: &Path, sealing: &Sealing, random: &Random) -> Result<Self, BackupError> {
        let foreign = || BackupError::Foreign { path: path.to_owned(), kind: "data directory" };
        if !path.join(directory::LOG).is_dir() {
            return Err(foreign());
        }
        let lock = directory::lock_existing(path)?;
        restore::remove(scratch)?;
        let copy = CheckpointDirectory::new(scratch.to_owned());
        copy_store(path, scratch).map_err(BackupError::io(scratch))?;
        // Checks the format.
        drop(directory::lock(scratch)?);
        let disk = |error| OpenError::of_disk(path, error);
        let mut state: Arc<dyn StateDisk> =
            Arc::new(RocksState::open(&scratch.join(directory::STATE), false).map_err(disk)?);
        let mut log: Arc<dyn LogDisk> = Arc::new(RocksLog::open(&scratch.join(directory::LOG), false).map_err(disk)?);
        let sealed = SealedDisks::open(scratch, (state.clone(), log.clone()), sealing, random).map_err(|error| {
            if let OpenError::Sealed { key, .. } = error {
                OpenError::Sealed { path: path.to_owned(), key }
            } else {
                error
            }
        })?;
        if let Some(sealed) = &sealed {
            (state, log) = (sealed.state.clone(), sealed.log.clone());
        }
        let name = directory::identity(&*log).map_err(disk)?.ok_or_else(foreign)?.name;
        let encryption = save::Encryption::OfCluster(sealed.map(|sealed| sealed.seals), random.clone());
        let survivor = Self { path: path.to_owned(), name, state, log, encryption, _copy: copy, _lock: lock };
        let scalars = survivor.read(mvcc::scalars)?;
        let (found, supported) = (scalars.feature_level, crate::FEATURE_LEVEL);
        if found > supported {
            return Err(BackupError::NewerLevel { path: path.to_owned(), found, supported });
        }
        if scalars.cluster.is_none() && directory::restored(&*survivor.log).map_err(disk)? == 0 {
            return Err(BackupError::Foreign { path: path.to_owned(), kind: "directory with any data" });
        }
        Ok(survivor)
    }

    /// The member's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn feature_level(&self) -> Result<u32, BackupError> {
        Ok(self.read(mvcc::scalars)?.feature_level)
    }

    /// Name and peer address of every member, by this one's log.
    pub fn members(&self) -> Result<Vec<(String, String)>, BackupError> {
        let membership = self.read(machine::applied)?.membership;
        Ok(membership.nodes().map(|(_, peer)| (peer.name.clone(), peer.address.clone())).collect())
    }

    /// Whether a restore or a recovery made the directory.
    pub fn was_restored(&self) -> Result<bool, BackupError> {
        Ok(directory::restored(&*self.log).map_err(|error| OpenError::of_disk(&self.path, error))? != 0)
    }

    /// Every command of the etcd API in the log, without resent copies. `None` if the log was truncated.
    pub fn etcd_commands(&self) -> Result<Option<Vec<etcd::Command>>, BackupError> {
        Ok(etcd_commands::read(&*self.log).map_err(|error| OpenError::of_disk(&self.path, error))?)
    }

    /// Write a snapshot.
    pub fn save(&self, mut landing: Landing, now: Timestamp) -> Result<Summary, BackupError> {
        let mut written = Ok(());
        let now = u64::try_from(now.as_millisecond()).unwrap_or_default();
        let disks = (&*self.state, Some(&*self.log));
        let read = save::write(disks, &self.encryption, Contents::All, now, &mut |piece| {
            written = landing.write(&piece.bytes);
            written.is_ok()
        });
        written?;
        read.map_err(|error| BackupError::Damaged { path: self.path.clone(), detail: error.to_string() })?;
        landing.finish()
    }

    /// Make a member of a new cluster, as [`restore`](super::restore()) does from a snapshot; `snapshot` and `replay` of
    /// `wanted` are not used. No two recoveries can form one cluster, because their logs may differ.
    pub fn recover(&self, wanted: &Restore, sealing: &Sealing, random: &Random) -> Result<Restored, BackupError> {
        restore::create(wanted, sealing, random, &mut |target| {
            self.read(|view| Ok(self.copy_state(view, target, wanted)))??;
            let mut origin = [0; CHECKSUM_BYTES];
            random.fill(&mut origin);
            Ok(origin)
        })
    }

    fn copy_state(&self, view: &dyn View, target: &dyn StateDisk, wanted: &Restore) -> Result<(), BackupError> {
        let unreadable = |error| OpenError::of_disk(&self.path, error);
        let amount = wanted.bump_revision.amount(mvcc::scalars(view).map_err(unreadable)?.revision);
        for (family, from, to) in Contents::All.spans().into_iter().filter(|span| span.0 != Family::Dedup) {
            let mut cursor = view.sweep(family, &from, &to).map_err(unreadable)?;
            loop {
                let records = save::block(&mut *cursor).map_err(unreadable)?;
                if records.is_empty() {
                    break;
                }
                let batch = bump::shifted(family, records, amount).map_err(unreadable)?;
                target.write(&batch).map_err(BackupError::disk(&wanted.data_dir))?;
            }
        }
        Ok(())
    }

    fn read<T>(&self, read: impl Fn(&dyn View) -> Result<T, DiskError>) -> Result<T, BackupError> {
        let mut found = Err(DiskError::Io("the disk gave no view".to_owned()));
        self.state.view(&mut |view| found = tail::applied_to(view, &*self.log).and_then(|whole| read(&whole)));
        Ok(found.map_err(|error| OpenError::of_disk(&self.path, error))?)
    }
}

fn copy_store(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(PRIVATE).create(to)?;
    fs::copy(from.join(directory::FORMAT_FILE), to.join(directory::FORMAT_FILE))?;
    [directory::LOG, directory::STATE].into_iter().try_for_each(|name| copy_tree(&from.join(name), &to.join(name)))
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let is_table = source.extension().is_some_and(|extension| extension == "sst");
        if source.is_dir() {
            copy_tree(&source, &target)?;
        } else if !is_table || fs::hard_link(&source, &target).is_err() {
            fs::copy(&source, &target)?;
        }
    }
    Ok(())
}
