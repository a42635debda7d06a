//! The seam to the log's disk, its RocksDB and its simulated twin.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_env::Random;
use rocksdb::properties::BACKGROUND_ERRORS;
use rocksdb::{DB, DBCompressionType, DBRecoveryMode, ReadOptions, WriteBatch, WriteBufferManager, WriteOptions};

use super::ahead::{self, Ahead};
use super::rocks_state::{ALL_KEYS, common_options, disk_error, whole_rewrite};
use super::synced::Synced;
use super::{DiskError, appended};
use crate::disk::space_guard::{self, Space};

/// What can happen to the log, in the order in which it must.
#[derive(Clone, Debug)]
pub(crate) enum LogOp {
    Put {
        index: u64,
        record: Bytes,
    },
    /// Remove this index and all after it.
    RemoveFrom {
        index: u64,
    },
    /// Remove this index and all before it.
    RemoveThrough {
        index: u64,
    },
    Meta {
        name: &'static str,
        value: Bytes,
    },
    /// Write what is there of `[from, to)` once more where it is not sealed as it should be.
    Reseal {
        from: u64,
        to: u64,
    },
}

/// Written by one thread, read by some.
pub(crate) trait LogDisk: Send + Sync + 'static {
    /// Write atomically; durable when it returns.
    fn write(&self, ops: &[LogOp]) -> Result<(), DiskError>;
    /// Writes would not return. Only a simulated disk can tell: others do not return from [`LogDisk::write`].
    fn is_stalled(&self) -> bool {
        false
    }
    /// After a failed write: make the disk usable again, if it is.
    fn recover(&self) -> Result<(), DiskError>;
    /// The records from `from` on and before `to`, at most about `max_bytes` but at least one.
    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, DiskError>;
    fn last(&self) -> Result<Option<(u64, Bytes)>, DiskError>;
    fn meta(&self, name: &'static str) -> Result<Option<Bytes>, DiskError>;
    /// Write the files anew, so that they hold nothing that was replaced or removed.
    fn rewrite(&self) -> Result<(), DiskError>;
    /// Give the disk back what was removed, so far as there is room to do it.
    fn reclaim(&self) -> Result<(), DiskError> {
        Ok(())
    }
    /// What is in memory and not in a table yet, in bytes.
    fn unflushed(&self) -> u64 {
        0
    }
    /// Told again and again how much room the disk has. Some is held ahead for when there is none.
    fn adapt(&self, _space: Space) {}
    /// Where time is simulated: how long the next write takes before it is on the disk, and after.
    fn delays(&self) -> [Duration; 2] {
        [Duration::ZERO; 2]
    }
}

/// The simulated twin. What was written is durable; what the writer still held when it crashed is not.
#[derive(Debug, Default)]
pub(crate) struct MemoryLog(Mutex<MemoryLogContent>);

#[derive(Clone, Debug, Default)]
struct MemoryLogContent {
    records: BTreeMap<u64, Bytes>,
    meta: BTreeMap<&'static str, Bytes>,
    full: bool,
    stalled: bool,
    bytes_written: u64,
    /// What is really on the disk, where a sync was left out.
    #[cfg(feature = "seeded-bugs")]
    synced: Option<Box<MemoryLogContent>>,
    slowness: Option<(Duration, Random)>,
}

impl MemoryLog {
    /// The log as a power cut at this moment leaves it.
    pub(crate) fn after_power_cut(&self) -> Self {
        let content = self.0.lock().clone();
        #[cfg(feature = "seeded-bugs")]
        let content = content.synced.clone().map_or(content, |synced| *synced);
        Self(Mutex::new(MemoryLogContent { full: false, ..content }))
    }

    pub(crate) fn bytes_written(&self) -> u64 {
        self.0.lock().bytes_written
    }

    /// Let each write take up to `most`.
    pub(crate) fn set_slow(&self, most: Duration, random: Random) {
        self.0.lock().slowness = Some((most, random));
    }

    /// Refuse writes as a full disk does, or stop that.
    pub(crate) fn set_full(&self, full: bool) {
        self.0.lock().full = full;
    }

    /// Leave writes without an answer, or stop that.
    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.0.lock().stalled = stalled;
    }
}

impl LogDisk for MemoryLog {
    fn write(&self, ops: &[LogOp]) -> Result<(), DiskError> {
        let mut content = self.0.lock();
        if content.full {
            return Err(DiskError::Full("simulated".to_owned()));
        }
        #[cfg(feature = "seeded-bugs")]
        let appends = ops.iter().all(|op| matches!(op, LogOp::Put { .. } | LogOp::Meta { name: "committed", .. }));
        #[cfg(feature = "seeded-bugs")]
        if !appends || !crate::bugs::happens(crate::bugs::Bug::SkippedSync) {
            content.synced = None;
        } else if content.synced.is_none() {
            content.synced = Some(Box::new(content.clone()));
        }
        for op in ops {
            if let LogOp::Put { record: bytes, .. } | LogOp::Meta { value: bytes, .. } = op {
                content.bytes_written += bytes.len() as u64;
            }
            match op {
                LogOp::Put { index, record } => drop(content.records.insert(*index, record.clone())),
                LogOp::RemoveFrom { index } => drop(content.records.split_off(index)),
                LogOp::RemoveThrough { index } => content.records = content.records.split_off(&(index + 1)),
                LogOp::Meta { name, value } => drop(content.meta.insert(name, value.clone())),
                LogOp::Reseal { .. } => {}
            }
        }
        Ok(())
    }

    fn is_stalled(&self) -> bool {
        self.0.lock().stalled
    }

    fn recover(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        let content = self.0.lock();
        let mut bytes = 0;
        let records = content.records.range(from..to.max(from)).take_while(|(_, record)| {
            let fits = bytes == 0 || bytes + record.len() <= max_bytes;
            bytes += record.len().max(1);
            fits
        });
        Ok(records.map(|(index, record)| (*index, record.clone())).collect())
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, DiskError> {
        Ok(self.0.lock().records.last_key_value().map(|(index, record)| (*index, record.clone())))
    }

    fn meta(&self, name: &'static str) -> Result<Option<Bytes>, DiskError> {
        Ok(self.0.lock().meta.get(name).cloned())
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn delays(&self) -> [Duration; 2] {
        let Some((most, random)) = self.0.lock().slowness.clone() else { return [Duration::ZERO; 2] };
        let half = u64::try_from(most.as_micros() / 2).unwrap_or(u64::MAX);
        [(); 2].map(|()| Duration::from_micros(random.below(half)))
    }
}

/// A file is begun anew when so much has been written to it, or half of [`HELD_BYTES`], about.
const MEMTABLE_BYTES: usize = 9 << 20;
/// So long the file can get on a disk without room; it has the space for that from its beginning. Twice what RocksDB itself
/// takes at a time, so that it finds all of it there.
const HELD_BYTES: usize = 2 * MEMTABLE_BYTES;
const MAX_OPEN_FILES: i32 = 64;
/// So many files are merged at once: by then most of them is cut, and goes without being written again …
const MERGED_FILES: i32 = 12;
/// … but they take room meanwhile, which a small disk does not have.
const MERGED_FILES_ON_SMALL_DISKS: i32 = 4;
/// Reads wait while the log is opened again, so that this must not go on for long.
const REOPEN_TRIES: u32 = 25;
/// The write-ahead log is cut by a flush when it is so large.
const MAX_WAL_BYTES: u64 = 32 << 20;

/// The log in a RocksDB of its own: its write-ahead log holds the only sync on the way of a write.
pub(crate) struct RocksLog {
    path: std::path::PathBuf,
    /// `None` only while it is reopened.
    db: RwLock<Option<DB>>,
    memory: WriteBufferManager,
    ahead: Ahead,
    synced: Synced,
    /// Whether reopening may help: since the last time, entries were removed or [`LogDisk::reclaim`] has failed.
    reclaimable: AtomicBool,
}

impl Drop for RocksLog {
    fn drop(&mut self) {
        self.note_synced();
    }
}

impl std::fmt::Debug for RocksLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksLog").field("path", &self.path).finish_non_exhaustive()
    }
}

fn log_key(index: u64) -> [u8; 9] {
    let mut key = [b'L'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn index_of(key: &[u8]) -> Result<u64, DiskError> {
    match key {
        [b'L', index @ ..] => <[u8; 8]>::try_from(index).ok().map(u64::from_be_bytes),
        _ => None,
    }
    .ok_or_else(|| DiskError::Corrupt("a key of the log".to_owned()))
}

fn first_index(db: &DB) -> Result<Option<u64>, DiskError> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(LOG_END);
    let mut iterator = db.raw_iterator_opt(options);
    iterator.seek(log_key(0));
    iterator.status().map_err(disk_error)?;
    iterator.key().map(index_of).transpose()
}

fn compact(db: &DB) -> Result<(), DiskError> {
    db.flush().map_err(disk_error)?;
    // Whole tables need no room to go. An empty log gives no bound that an append could not cross meanwhile.
    if let Some(first) = first_index(db)?.filter(|first| *first > 0) {
        db.delete_file_in_range(log_key(0), log_key(first - 1)).map_err(disk_error)?;
    }
    db.compact_range(ALL_KEYS, ALL_KEYS);
    Ok(())
}

/// Just past the last log key.
const LOG_END: &[u8] = b"M";

fn meta_key(name: &str) -> Vec<u8> {
    format!("M{name}").into_bytes()
}

fn open_log(path: &Path, memory: &WriteBufferManager, create: bool) -> Result<DB, DiskError> {
    let mut options = common_options(create);
    // A torn tail was never acknowledged; damage before it must not be skipped.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_max_total_wal_size(MAX_WAL_BYTES);
    options.set_write_buffer_manager(memory);
    options.set_write_buffer_size(HELD_BYTES);
    options.set_arena_block_size(64 << 10);
    options.set_max_open_files(MAX_OPEN_FILES);
    // It is cut before packing it would pay.
    options.set_compression_type(DBCompressionType::None);
    options.set_track_and_verify_wals_in_manifest(true);
    let merged = if space_guard::is_small(path)? { MERGED_FILES_ON_SMALL_DISKS } else { MERGED_FILES };
    options.set_level_zero_file_num_compaction_trigger(merged);
    // Neither an append nor a flush may wait for a compaction, which may not fit on the disk.
    options.set_level_zero_slowdown_writes_trigger(super::level_zero::NO_LIMIT);
    options.set_level_zero_stop_writes_trigger(super::level_zero::NO_LIMIT);
    appended::check(path)?;
    DB::open(&options, path).map_err(disk_error)
}

impl RocksLog {
    /// Makes a log that is not there only if it may `create` it.
    pub(crate) fn open(path: &Path, create: bool) -> Result<Self, DiskError> {
        let memory = WriteBufferManager::new_write_buffer_manager(MEMTABLE_BYTES, false);
        let db = RwLock::new(Some(open_log(path, &memory, create)?));
        let (ahead, synced) = (Ahead::default(), Synced::default());
        Ok(Self { path: path.to_owned(), db, memory, ahead, synced, reclaimable: true.into() })
    }

    /// After a compaction has found the disk full, RocksDB refuses the next until as much is free as the tables hold, even if
    /// all their entries are removed. Only reopening clears that error.
    fn clear_background_error(&self) -> Result<(), DiskError> {
        let errors = self.with(|db| db.property_int_value(BACKGROUND_ERRORS).map_err(disk_error))?;
        if errors.is_some_and(|errors| errors > 0) && self.reclaimable.swap(false, Ordering::AcqRel) {
            self.recover()?;
        }
        Ok(())
    }

    fn note_synced(&self) {
        if let Err(error) = self.synced.note(&self.path) {
            tracing::debug!(%error, "how much of the log is on the disk is not noted");
        }
    }

    fn with<T>(&self, act: impl FnOnce(&DB) -> Result<T, DiskError>) -> Result<T, DiskError> {
        match &*self.db.read() {
            Some(db) => act(db),
            None => Err(DiskError::Io("the log could not be reopened".to_owned())),
        }
    }
}

impl LogDisk for RocksLog {
    fn write(&self, ops: &[LogOp]) -> Result<(), DiskError> {
        let mut batch = WriteBatch::default();
        for op in ops {
            match op {
                LogOp::Put { index, record } => batch.put(log_key(*index), record),
                LogOp::RemoveFrom { index } => batch.delete_range(log_key(*index).as_slice(), LOG_END),
                LogOp::RemoveThrough { index } => batch.delete_range(log_key(0), log_key(index.saturating_add(1))),
                LogOp::Meta { name, value } => batch.put(meta_key(name), value),
                LogOp::Reseal { .. } => {}
            }
        }
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.synced.write(|| self.with(|db| db.write_opt(batch, &options).map_err(disk_error)))?;
        if ops.iter().any(|op| matches!(op, LogOp::RemoveFrom { .. } | LogOp::RemoveThrough { .. })) {
            self.reclaimable.store(true, Ordering::Release);
        }
        Ok(())
    }

    fn recover(&self) -> Result<(), DiskError> {
        // To open it needs room, too; until then it can be read as it is. What is held for its last file it gives back first.
        if space_guard::is_used_up(&self.path, self.memory.get_usage(), ahead::held(&self.path)?)? {
            return Err(DiskError::Full("not enough free disk space for the log".to_owned()));
        }
        let mut db = self.db.write();
        // Closed before it is opened again: RocksDB locks its directory.
        drop(db.take());
        for _ in 0..REOPEN_TRIES {
            match open_log(&self.path, &self.memory, false) {
                Ok(opened) => {
                    *db = Some(opened);
                    return Ok(());
                }
                // The room has gone again meanwhile.
                Err(DiskError::Full(_)) => std::thread::sleep(space_guard::RETRY_FULL),
                Err(error) => return Err(error),
            }
        }
        Err(DiskError::Io("not enough disk space to open the log".to_owned()))
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, DiskError> {
        self.with(|db| {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound(log_key(from));
            options.set_iterate_upper_bound(log_key(to));
            let mut iterator = db.raw_iterator_opt(options);
            iterator.seek(log_key(from));
            let mut records = Vec::new();
            let mut bytes = 0;
            while let Some((key, record)) = iterator.item() {
                if !records.is_empty() && bytes + record.len() > max_bytes {
                    break;
                }
                bytes += record.len();
                records.push((index_of(key)?, Bytes::copy_from_slice(record)));
                iterator.next();
            }
            iterator.status().map_err(disk_error)?;
            Ok(records)
        })
    }

    fn last(&self) -> Result<Option<(u64, Bytes)>, DiskError> {
        self.with(|db| {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound(log_key(0));
            options.set_iterate_upper_bound(LOG_END);
            let mut iterator = db.raw_iterator_opt(options);
            iterator.seek_to_last();
            iterator.status().map_err(disk_error)?;
            let last = iterator.item().map(|(key, record)| Ok((index_of(key)?, Bytes::copy_from_slice(record))));
            last.transpose()
        })
    }

    fn meta(&self, name: &'static str) -> Result<Option<Bytes>, DiskError> {
        self.with(|db| Ok(db.get(meta_key(name)).map_err(disk_error)?.map(Bytes::from)))
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        self.with(|db| {
            db.flush().map_err(disk_error)?;
            db.compact_range_opt(ALL_KEYS, ALL_KEYS, &whole_rewrite());
            Ok(())
        })
    }

    fn reclaim(&self) -> Result<(), DiskError> {
        if space_guard::is_used_up(&self.path, self.memory.get_usage(), 0)? {
            return Err(DiskError::Full("not enough free disk space for a flush of the log".to_owned()));
        }
        let reclaimed = self.clear_background_error().and_then(|()| self.with(compact));
        self.reclaimable.fetch_or(reclaimed.is_err(), Ordering::AcqRel);
        reclaimed
    }

    fn unflushed(&self) -> u64 {
        self.memory.get_usage() as u64
    }

    fn adapt(&self, space: Space) {
        self.memory.set_buffer_size(if space == Space::Nothing { HELD_BYTES } else { MEMTABLE_BYTES });
        if let Err(error) = self.ahead.hold(&self.path, HELD_BYTES) {
            tracing::debug!(%error, "no space could be held for the log");
        }
        self.note_synced();
    }
}
