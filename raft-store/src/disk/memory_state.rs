//! The simulated twin of the state's disk: ordered maps, of which only what was flushed survives a crash.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_env::Random;

use super::checkpoint::{put_record, records};
use super::log::MemoryLog;
use super::{Batch, Checkpoint, Cursor, DiskError, Family, StateDisk, View};

type Families = [BTreeMap<Bytes, Bytes>; Family::ALL.len()];

/// A disk in memory that outlives the store on it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    pub(crate) state: Arc<MemoryState>,
    pub(crate) log: Arc<MemoryLog>,
}

impl SimulatedDisk {
    /// Lose what was not synced, as a power cut does. The store on it must have been halted.
    pub fn crash(&self) {
        self.state.crash();
    }

    /// Change the stored value of a key behind the store's back, as damage does that no checksum sees. Returns whether
    /// there is one.
    pub fn damage(&self, key: &[u8]) -> bool {
        self.state.damage(key)
    }

    /// Lose the state, and keep the log. The store on it must have been halted.
    pub fn lose_state(&self) {
        self.state.lose();
    }

    /// A disk as a power cut at this moment leaves this one. The store on this one may still end in its own time.
    pub fn after_power_cut(&self) -> Self {
        let state = MemoryState::default();
        state.live.write().clone_from(&self.state.flushed.lock());
        state.flushed.lock().clone_from(&self.state.flushed.lock());
        Self { state: Arc::new(state), log: Arc::new(self.log.after_power_cut()) }
    }

    /// Let each synced write take up to `most`; a power cut meets it before or after it is on the disk.
    pub fn set_slow(&self, most: Duration, random: Random) {
        self.log.set_slow(most, random);
    }

    /// How many checkpoints were made for other members.
    pub fn checkpoints_made(&self) -> u64 {
        self.state.checkpoints.load(Ordering::Relaxed)
    }

    /// How many point reads and range scans the state has served.
    pub fn reads(&self) -> u64 {
        self.state.reads.load(Ordering::Relaxed)
    }

    /// The bytes of all keys and values that were written to the log and to the state.
    pub fn bytes_written(&self) -> u64 {
        self.log.bytes_written() + self.state.bytes_written.load(Ordering::Relaxed)
    }

    /// Refuse writes of the log for want of space, or stop refusing.
    pub fn set_full(&self, full: bool) {
        self.log.set_full(full);
    }

    /// Leave syncs of the log without an answer, or answer them all.
    pub fn set_stalled(&self, stalled: bool) {
        self.log.set_stalled(stalled);
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct MemoryState {
    live: RwLock<Families>,
    flushed: Mutex<Families>,
    /// The checkpoint that this is, if it is one.
    files: Option<Files>,
    checkpoints: AtomicU64,
    reads: AtomicU64,
    bytes_written: AtomicU64,
}

impl MemoryState {
    /// Lose what was not flushed.
    pub(crate) fn crash(&self) {
        self.live.write().clone_from(&self.flushed.lock());
    }

    fn lose(&self) {
        *self.live.write() = Families::default();
        *self.flushed.lock() = Families::default();
    }

    fn damage(&self, key: &[u8]) -> bool {
        let damage = |families: &mut Families| {
            let record = families[Family::Current as usize].get_mut(key)?;
            let mut damaged = record.to_vec();
            *damaged.last_mut()? ^= 1;
            *record = damaged.into();
            Some(())
        };
        damage(&mut self.flushed.lock());
        damage(&mut self.live.write()).is_some()
    }
}

struct MemoryView<'a> {
    families: &'a Families,
    reads: &'a AtomicU64,
}

struct MemoryCursor<'a> {
    map: &'a BTreeMap<Bytes, Bytes>,
    to: Bound<Bytes>,
    at: Option<(&'a Bytes, &'a Bytes)>,
}

impl<'a> MemoryCursor<'a> {
    fn first(&self, from: Bound<&[u8]>) -> Option<(&'a Bytes, &'a Bytes)> {
        let to = self.to.as_ref().map(|key| &key[..]);
        if let (Bound::Included(from) | Bound::Excluded(from), Bound::Excluded(to)) = (from, to)
            && from >= to
        {
            return None;
        }
        self.map.range::<[u8], _>((from, to)).next()
    }
}

impl Cursor for MemoryCursor<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.at.map(|(key, value)| (&key[..], &value[..]))
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        if let Some((key, _)) = self.at {
            self.at = self.first(Bound::Excluded(key));
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), DiskError> {
        if self.at.is_some_and(|(at, _)| at < key) {
            self.at = self.first(Bound::Included(key));
        }
        Ok(())
    }
}

impl View for MemoryView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(self.families[family as usize].get(key).cloned())
    }

    fn cursor<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let to = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(Bytes::copy_from_slice(to)) };
        let mut cursor = MemoryCursor { map: &self.families[family as usize], to, at: None };
        cursor.at = cursor.first(Bound::Included(from));
        Ok(Box::new(cursor))
    }
}

impl StateDisk for MemoryState {
    fn view(&self, read: &mut dyn FnMut(&dyn View)) {
        read(&MemoryView { families: &self.live.read(), reads: &self.reads });
    }

    fn get_cached(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, DiskError>> {
        Some(MemoryView { families: &self.live.read(), reads: &self.reads }.get(family, key))
    }

    fn write(&self, batch: &Batch) -> Result<(), DiskError> {
        let mut live = self.live.write();
        for (family, from, to) in &batch.removed_ranges {
            live[*family as usize].retain(|key, _| *key < *from || *key >= *to);
        }
        for (family, changes) in batch.changes.iter().enumerate() {
            for (key, value) in changes {
                let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
                self.bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
                match value {
                    Some(value) => live[family].insert(key.clone(), value.clone()),
                    None => live[family].remove(key),
                };
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), DiskError> {
        let live = self.live.read();
        self.flushed.lock().clone_from(&live);
        if let Some(files) = &self.files {
            *files.lock() = files_of(&live);
        }
        Ok(())
    }

    fn checkpoint(&self) -> Result<Checkpoint, DiskError> {
        self.checkpoints.fetch_add(1, Ordering::Relaxed);
        Ok(Checkpoint::Memory(Arc::new(Mutex::new(files_of(&self.live.read())))))
    }

    fn install(&self, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let families = restore(&files(checkpoint)?.lock())?;
        self.flushed.lock().clone_from(&families);
        *self.live.write() = families;
        Ok(())
    }

    fn receive(&self) -> Result<Checkpoint, DiskError> {
        Ok(Checkpoint::Memory(Arc::default()))
    }

    fn open_made(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        let families = restore(&files(checkpoint)?.lock())?;
        Ok(Arc::new(Self { live: RwLock::new(families), ..Self::default() }))
    }

    fn open_received(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        Ok(Arc::new(Self { files: Some(files(checkpoint)?.clone()), ..Self::default() }))
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        self.flush()
    }
}

type Files = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

fn files(checkpoint: &Checkpoint) -> Result<&Files, DiskError> {
    match checkpoint {
        Checkpoint::Memory(files) => Ok(files),
        Checkpoint::Directory(_) => {
            Err(DiskError::Corrupt("a checkpoint directory cannot go into a simulated disk".to_owned()))
        }
    }
}

fn files_of(families: &Families) -> BTreeMap<String, Vec<u8>> {
    Family::ALL.iter().map(|family| (family.name().to_owned(), dump(&families[*family as usize]))).collect()
}

fn dump(map: &BTreeMap<Bytes, Bytes>) -> Vec<u8> {
    let mut out = Vec::new();
    for (key, value) in map {
        put_record(&mut out, key, value);
    }
    out
}

fn restore(files: &BTreeMap<String, Vec<u8>>) -> Result<Families, DiskError> {
    let mut families = Families::default();
    for family in Family::ALL {
        let missing = || DiskError::Corrupt(format!("a checkpoint without family {}", family.name()));
        let dumped = files.get(family.name()).ok_or_else(missing)?;
        families[family as usize] = records(dumped)?.into_iter().collect();
    }
    Ok(families)
}
