//! The seam to the disk: the replicated state's column families, and the log, each with a RocksDB and a simulated twin.

#[cfg(test)]
mod after_full;
mod ahead;
mod appended;
pub(crate) mod arena;
mod buffers;
pub(crate) mod checkpoint;
mod compaction_steps;
#[cfg(test)]
mod contract;
pub(crate) mod directory;
pub(crate) mod envelope;
mod level_zero;
pub(crate) mod log;
pub(crate) mod memory_state;
pub(crate) mod record;
pub(crate) mod rocks_state;
pub(crate) mod space_guard;
mod synced;
pub(crate) mod walk;
mod write_stall;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use crate::error::DiskError;
pub use memory_state::SimulatedDisk;
use space_guard::Space;

/// Where log and state are kept.
#[derive(Clone, Debug, Default)]
pub enum Disk {
    #[default]
    RocksDb,
    /// In memory; loses what was not synced when told to crash. The store then starts no thread.
    Simulated(SimulatedDisk),
}

/// The column families of the state. New ones come last: their places are part of what members compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Family {
    /// Key → its record at the head.
    Current,
    /// (key, descending revision) → a superseded record and the revision that ended it.
    Old,
    /// (revision, sub) → what changed: the change log.
    Revisions,
    /// Fixed names → scalars of the state machine.
    Meta,
    /// (key, counter name) → integer.
    Counters,
    /// (log index) → request and result, for resends.
    Dedup,
    /// (expiry, key) → revision of the put that set it.
    Expiry,
}

impl Family {
    pub(crate) const ALL: [Self; 7] =
        [Self::Current, Self::Old, Self::Revisions, Self::Meta, Self::Counters, Self::Dedup, Self::Expiry];

    pub(crate) fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|family| family.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Current => "cur",
            Self::Old => "old",
            Self::Revisions => "rev",
            Self::Meta => "meta",
            Self::Counters => "counter",
            Self::Dedup => "dedup",
            Self::Expiry => "ttl",
        }
    }
}

/// A walk over one family, in key order.
pub(crate) trait Cursor {
    /// Where the cursor stands; `None` past the end.
    fn entry(&self) -> Option<(&[u8], &[u8])>;
    fn advance(&mut self) -> Result<(), DiskError>;
    /// Move to the first entry at or after `key`, never back.
    fn seek(&mut self, key: &[u8]) -> Result<(), DiskError>;
}

/// A consistent picture of the state.
pub(crate) trait View {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError>;
    /// A cursor at the first key in `[from, to)`; an empty `to` means to the end.
    fn cursor<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError>;
    /// The same for one pass over many records, which must not push what is read often out of memory.
    fn sweep<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        self.cursor(family, from, to)
    }
}

/// Changes to apply at once: for each family, key → new value or removal, and ranges to remove before them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    pub(crate) changes: [BTreeMap<Bytes, Option<Bytes>>; Family::ALL.len()],
    /// `[from, to)` in a family; applied before `changes`.
    pub(crate) removed_ranges: Vec<(Family, Bytes, Bytes)>,
}

impl Batch {
    pub(crate) fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes[family as usize].insert(key.into(), Some(value.into()));
    }

    pub(crate) fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        self.changes[family as usize].insert(key.into(), None);
    }

    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Option<&Option<Bytes>> {
        self.changes[family as usize].get(key)
    }
}

/// The state's disk: written by one applier, read by many.
pub(crate) trait StateDisk: Send + Sync + 'static {
    /// Run `read` on a picture that stays the same while it runs.
    fn view(&self, read: &mut dyn FnMut(&dyn View));
    /// Read one key at the head without waiting for a disk; `None` if that cannot be done.
    fn get_cached(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, DiskError>>;
    /// Apply a batch atomically; durable only after [`StateDisk::flush`].
    fn write(&self, batch: &Batch) -> Result<(), DiskError>;
    /// Make all that was written so far durable, all families at one point.
    fn flush(&self) -> Result<(), DiskError>;
    /// A picture of the whole state that can be sent to another member.
    fn checkpoint(&self) -> Result<Checkpoint, DiskError>;
    /// Replace the whole state, durably.
    fn install(&self, checkpoint: &Checkpoint) -> Result<(), DiskError>;
    /// A place to receive a checkpoint into.
    fn receive(&self) -> Result<Checkpoint, DiskError>;
    /// The records of a checkpoint that was made, to be read.
    fn open_made(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError>;
    /// The records of one that is received, to be written; it is whole once they are flushed and this is dropped.
    fn open_received(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError>;
    /// Write the files anew, so that they hold nothing that was replaced or removed.
    fn rewrite(&self) -> Result<(), DiskError>;
    /// Give the disk back what was removed, so far as there is room to do it.
    fn reclaim(&self) -> Result<(), DiskError> {
        Ok(())
    }
    /// What is in memory only, in bytes: about what a flush writes.
    fn unflushed(&self) -> u64 {
        0
    }
    /// The free space that pending compactions need beyond what a member always requires, in bytes.
    fn compaction_debt(&self) -> u64 {
        0
    }
    /// Told again and again how much room the disk has. Without any, what is written stays in memory for longer.
    fn adapt(&self, _space: Space) {}
    /// See `Store::limit_memory`.
    fn limit_memory(&self, _bytes: usize) {}
    /// Whether values are sealed for this member only, so that no other one can read its files.
    fn is_sealed(&self) -> bool {
        false
    }
}

/// A closed set of files that holds a state.
#[derive(Clone, Debug)]
pub(crate) enum Checkpoint {
    /// Files of a directory, which is removed when the last handle goes.
    Directory(Arc<CheckpointDirectory>),
    Memory(Arc<parking_lot::Mutex<BTreeMap<String, Vec<u8>>>>),
}

#[derive(Debug)]
pub(crate) struct CheckpointDirectory {
    pub(crate) path: std::path::PathBuf,
    /// It has become the state.
    pub(crate) kept: std::sync::atomic::AtomicBool,
}

impl CheckpointDirectory {
    pub(crate) fn new(path: std::path::PathBuf) -> Self {
        Self { path, kept: false.into() }
    }
}

impl Drop for CheckpointDirectory {
    fn drop(&mut self) {
        if *self.kept.get_mut() {
            return;
        }
        if let Err(error) = std::fs::remove_dir_all(&self.path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a checkpoint");
        }
    }
}
