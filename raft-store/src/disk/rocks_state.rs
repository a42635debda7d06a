//! The state in RocksDB: no write-ahead log of its own (the raft log is it), all families flushed at one point.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_env::durable::{self, Access};
use rocksdb::checkpoint::Checkpoint as RocksCheckpoint;
use rocksdb::properties::{BACKGROUND_ERRORS, BASE_LEVEL, LIVE_SST_FILES_SIZE, num_files_at_level};
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamilyDescriptor, CompactOptions, DB, DBCompressionType,
    DBRawIterator, FlushOptions, LogLevel, Options, ReadOptions, ReadTier, WriteBatch, WriteBufferManager,
};

use super::{
    Batch, Checkpoint, CheckpointDirectory, Cursor, DiskError, Family, StateDisk, View, appended, write_stall,
};
use crate::disk::buffers::{Buffers, Load};
use crate::disk::compaction_steps::{self, FILE_BYTES, Steps};
use crate::disk::level_zero::{self, Limits};
use crate::disk::space_guard::{self, Space};

/// The memtables may hold this much more where there is no room to flush them to.
const CRAMPED_EXTRA_BYTES: usize = 12 << 20;
/// Several values each, so that they are packed well, and not so many that a read of one unpacks much.
const BLOCK_BYTES: usize = 8 << 10;
/// What was flushed is merged when there are so many files of it: each time writes most of the state anew.
const FLUSHED_FILES: i32 = 8;
/// The same for replaced values while the memtables are large. They are seldom read, and most are removed by then.
const FLUSHED_HISTORY_FILES: i32 = 20;
/// With so many more files writes are slowed, and then stopped. For [`FLUSHED_FILES`] these give RocksDB's defaults.
const SLOWING_FILES: i32 = 12;
const STOPPING_FILES: i32 = 28;
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// More than a write batch adds to a key and its value.
const RECORD_BYTES: usize = 24;
const MAX_OPEN_FILES: i32 = 256;
/// Not used.
const DEFAULT_FAMILY: &str = "default";
/// Names the directory that holds the state now.
const POINTER: &str = "STATE";

/// See the module.
pub(crate) struct RocksState {
    root: PathBuf,
    /// Replaced when a checkpoint is installed; readers keep what they have.
    db: RwLock<Arc<Db>>,
    next_directory: Arc<AtomicU64>,
    cache: Cache,
    /// No room was found for a flush the last time that somebody looked. What is there now may be gone in a moment.
    cramped: AtomicBool,
    /// Space was not ample then.
    short: AtomicBool,
    /// Of the process; 0 while it is not known.
    memory_limit: AtomicUsize,
    /// Bytes since the last look at the load.
    written: AtomicUsize,
    load: Mutex<Load>,
}

/// An open database that removes its directory once it has been replaced and the last reader is gone.
struct Db {
    handle: DB,
    memory: WriteBufferManager,
    buffers: Mutex<Buffers>,
    /// Locked after `buffers`.
    limits: Mutex<Limits>,
    steps: Mutex<Steps>,
    path: PathBuf,
    replaced: AtomicBool,
}

impl Db {
    fn table_bytes(&self) -> usize {
        let of = |family| {
            self.handle.property_int_value_cf(family_of(&self.handle, family).ok()?, LIVE_SST_FILES_SIZE).ok()?
        };
        usize::try_from(Family::ALL.into_iter().filter_map(of).sum::<u64>()).unwrap_or(usize::MAX)
    }

    /// Includes the output of running compactions.
    fn table_bytes_on_disk(&self) -> u64 {
        let files = std::fs::read_dir(&self.path).into_iter().flatten().flatten();
        let tables = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
        tables.filter_map(|table| table.metadata().ok()).map(|table| table.len()).sum()
    }

    fn adapt_steps(&self, table_bytes: u64) {
        let Ok(available) = space_guard::available(&self.path) else { return };
        let mut steps = self.steps.lock();
        let wanted = steps.next(table_bytes, available);
        if std::mem::replace(&mut *steps, wanted) == wanted {
            return;
        }
        let options = wanted.options().map(|(name, bytes)| (name, bytes.to_string()));
        let options = options.each_ref().map(|(name, bytes)| (*name, bytes.as_str()));
        for family in Family::ALL.into_iter().filter_map(|family| family_of(&self.handle, family).ok()) {
            if let Err(error) = self.handle.set_options_cf(family, &options) {
                tracing::debug!(%error, "the size of compactions was not recorded");
            }
        }
    }

    fn adapt_limits(&self) {
        let buffers = self.buffers.lock();
        let is_crowded = |family: Family| {
            let handle = family_of(&self.handle, family).ok()?;
            let files = self.handle.property_int_value_cf(handle, num_files_at_level(0)).ok()??;
            Some(files + 1 >= u64::try_from(merged_files(family, buffers.memtable) + SLOWING_FILES).ok()?)
        };
        let Ok(Some(errors)) = self.handle.property_int_value(BACKGROUND_ERRORS) else { return };
        if self.limits.lock().update(errors, || Family::ALL.into_iter().any(|family| is_crowded(family) == Some(true)))
        {
            self.set_memtable_options(buffers.memtable);
        }
    }

    /// For each call that makes RocksDB flush; see [`level_zero`].
    fn flushing<T>(&self, call: impl FnOnce() -> Result<T, DiskError>) -> Result<T, DiskError> {
        level_zero::watching(|| self.adapt_limits(), call).map_err(io_error)?
    }

    fn compact(&self, family: Family, options: &CompactOptions) -> Result<(), DiskError> {
        self.flushing(|| {
            self.handle.compact_range_cf_opt(family_of(&self.handle, family)?, ALL_KEYS, ALL_KEYS, options);
            Ok(())
        })
    }

    fn set_memtable_options(&self, bytes: usize) {
        let limits = *self.limits.lock();
        for family in Family::ALL {
            let Ok(handle) = family_of(&self.handle, family) else { continue };
            let files = merged_files(family, bytes);
            let [slowed, stopped] = [SLOWING_FILES, STOPPING_FILES].map(|more| limits.of(files + more).to_string());
            let options = [
                ("write_buffer_size", &*bytes.to_string()),
                ("level0_file_num_compaction_trigger", &files.to_string()),
                ("level0_slowdown_writes_trigger", &slowed),
                ("level0_stop_writes_trigger", &stopped),
            ];
            // It has taken effect even if the file that records it could not be written.
            if let Err(error) = self.handle.set_options_cf(handle, &options) {
                tracing::debug!(%error, "the size of a memtable was not recorded");
            }
        }
    }
}

fn merged_files(family: Family, memtable_bytes: usize) -> i32 {
    let is_busy_history = family == Family::Old && memtable_bytes > Buffers::LEAST.memtable;
    if is_busy_history { FLUSHED_HISTORY_FILES } else { FLUSHED_FILES }
}

impl Drop for Db {
    fn drop(&mut self) {
        // This flushes first.
        let cancel = || self.handle.cancel_all_background_work(true);
        level_zero::watching(|| self.adapt_limits(), cancel).unwrap_or_else(|_no_thread| cancel());
        if self.replaced.load(Ordering::Acquire) {
            drop(CheckpointDirectory::new(self.path.clone()));
        }
    }
}

impl std::fmt::Debug for RocksState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksState").field("root", &self.root).finish_non_exhaustive()
    }
}

pub(crate) fn disk_error(error: rocksdb::Error) -> DiskError {
    let text = error.into_string();
    // RocksDB words it in several ways, by operation.
    if text.contains("No space left") || text.contains("NoSpace") || text.contains("Out of space") {
        DiskError::Full(text)
    } else if ["Corruption", "create_if_missing is false", "No such file"].iter().any(|damage| text.contains(damage)) {
        DiskError::Corrupt(text)
    } else {
        DiskError::Io(text)
    }
}

pub(crate) fn io_error(error: std::io::Error) -> DiskError {
    match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => DiskError::Full(error.to_string()),
        std::io::ErrorKind::InvalidData => DiskError::Corrupt(error.to_string()),
        _ => DiskError::Io(error.to_string()),
    }
}

impl RocksState {
    /// Whether there is a state at `root`.
    pub(crate) fn exists(root: &Path) -> Result<bool, DiskError> {
        root.join(POINTER).try_exists().map_err(io_error)
    }

    /// Whether nothing of a state is at `root`.
    pub(crate) fn is_gone(root: &Path) -> Result<bool, DiskError> {
        Ok(!Self::exists(root)? && (!root.try_exists().map_err(io_error)? || numbers(root)?.is_empty()))
    }

    /// Makes a state where there is none only if it may `create` it.
    pub(crate) fn open(root: &Path, create: bool) -> Result<Self, DiskError> {
        std::fs::create_dir_all(root).map_err(io_error)?;
        let (current, found) = (read_pointer(root)?, numbers(root)?);
        match current {
            None if !create => return Err(DiskError::Corrupt(format!("file {POINTER} is missing"))),
            Some(named) if !found.contains(&named) => {
                return Err(DiskError::Corrupt(format!("file {POINTER} names a directory that is not there")));
            }
            None | Some(_) => {}
        }
        let newest = found.last().copied().unwrap_or(0);
        let number = current.unwrap_or(newest + 1);
        let cache = Cache::new_lru_cache(Buffers::LEAST.cache);
        let path = directory(root, number);
        let db = open_db(&path, &cache, current.is_none())?;
        if current.is_none() {
            write_pointer(root, number)?;
        }
        // Checkpoints that a crash left behind; only what has been opened may cost the others.
        for stray in found.into_iter().filter(|found| *found != number) {
            drop(CheckpointDirectory::new(directory(root, stray)));
        }
        Ok(Self {
            root: root.to_owned(),
            db: RwLock::new(Arc::new(db)),
            next_directory: Arc::new(AtomicU64::new(newest.max(number) + 1)),
            cache,
            cramped: false.into(),
            short: false.into(),
            memory_limit: 0.into(),
            written: 0.into(),
            load: Mutex::default(),
        })
    }

    fn db(&self) -> Arc<Db> {
        Arc::clone(&self.db.read())
    }

    /// A flush that finds the disk full stops RocksDB, and with it applies. It starts again by itself when there is room,
    /// but never if it is asked to flush meanwhile.
    fn check_room(&self, db: &Db) -> Result<(), DiskError> {
        if self.cramped.load(Ordering::Acquire) || space_guard::is_used_up(&self.root, db.memory.get_usage(), 0)? {
            return Err(DiskError::Full("not enough free disk space for a flush".to_owned()));
        }
        write_stall::check(&db.handle)
    }

    /// The same for another database beside this one.
    fn beside(&self, db: Db) -> Arc<dyn StateDisk> {
        Arc::new(Self {
            root: self.root.clone(),
            db: RwLock::new(Arc::new(db)),
            next_directory: Arc::clone(&self.next_directory),
            cache: self.cache.clone(),
            cramped: false.into(),
            short: false.into(),
            memory_limit: 0.into(),
            written: 0.into(),
            load: Mutex::default(),
        })
    }

    fn fresh_directory(&self) -> PathBuf {
        directory(&self.root, self.next_directory.fetch_add(1, Ordering::Relaxed))
    }
}

fn directory(root: &Path, number: u64) -> PathBuf {
    root.join(format!("state-{number}"))
}

fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("state-")?.parse().ok()
}

fn read_pointer(root: &Path) -> Result<Option<u64>, DiskError> {
    match std::fs::read_to_string(root.join(POINTER)) {
        Ok(text) => {
            let number = text.trim().parse();
            number.map(Some).map_err(|_invalid| DiskError::Corrupt(format!("file {POINTER} names no directory")))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(error)),
    }
}

fn write_pointer(root: &Path, number: u64) -> Result<(), DiskError> {
    durable::write(&root.join(POINTER), format!("{number}\n").as_bytes(), Access::Default).map_err(io_error)
}

/// The numbers of the directories that there are.
fn numbers(root: &Path) -> Result<BTreeSet<u64>, DiskError> {
    let mut numbers = BTreeSet::new();
    for entry in std::fs::read_dir(root).map_err(io_error)? {
        numbers.extend(number_of(&entry.map_err(io_error)?.path()));
    }
    Ok(numbers)
}

fn open_db(path: &Path, cache: &Cache, create: bool) -> Result<Db, DiskError> {
    open_by(path, create, |options| DB::open_cf_descriptors(options, path, families(cache)))
}

fn open_by(
    path: &Path,
    create: bool,
    open: impl FnOnce(&Options) -> Result<DB, rocksdb::Error>,
) -> Result<Db, DiskError> {
    appended::check(path)?;
    let memory = WriteBufferManager::new_write_buffer_manager(Buffers::LEAST.memtables, false);
    let handle = open(&state_options(create, &memory)).map_err(disk_error)?;
    let (buffers, steps) = (Mutex::new(Buffers::LEAST), Mutex::new(Steps::Large));
    Ok(Db { handle, memory, buffers, limits: Mutex::default(), steps, path: path.to_owned(), replaced: false.into() })
}

fn state_options(create: bool, memory: &WriteBufferManager) -> Options {
    let mut options = common_options(create);
    options.create_missing_column_families(true);
    options.set_atomic_flush(true);
    options.set_write_buffer_manager(memory);
    options.set_max_open_files(MAX_OPEN_FILES);
    options
}

fn families(cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    // The one that RocksDB always has would count with its own, larger, buffer when RocksDB judges whether a disk that
    // was full has room again.
    let names = std::iter::once(DEFAULT_FAMILY).chain(Family::ALL.map(Family::name));
    names.map(|name| ColumnFamilyDescriptor::new(name, family_options(cache))).collect()
}

/// What both databases share.
pub(super) fn common_options(create: bool) -> Options {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.set_max_background_jobs(2);
    options.set_stats_dump_period_sec(0);
    options.set_skip_stats_update_on_db_open(true);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_table_cache_num_shard_bits(2);
    options
}

fn family_options(cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(false);
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_block_size(BLOCK_BYTES);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(Buffers::LEAST.memtable);
    options.set_arena_block_size(64 << 10);
    options.set_max_write_buffer_number(3);
    // What was just flushed is soon merged, and packed then. Zstd would need less room, but a tenth more time for each put.
    options.set_compression_per_level(&[DBCompressionType::None, DBCompressionType::Lz4]);
    options.set_bottommost_compression_type(DBCompressionType::Lz4);
    options.set_level_zero_file_num_compaction_trigger(FLUSHED_FILES);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_level_compaction_dynamic_level_bytes(true);
    options
}

fn family_of(db: &DB, family: Family) -> Result<&rocksdb::ColumnFamily, DiskError> {
    db.cf_handle(family.name()).ok_or_else(|| DiskError::Corrupt(format!("column family {} is missing", family.name())))
}

fn write_batch(db: &DB, batch: &Batch) -> Result<WriteBatch, DiskError> {
    let size = |(key, value): (&Bytes, &Option<Bytes>)| RECORD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
    let mut writes = WriteBatch::with_capacity_bytes(batch.changes.iter().flatten().map(size).sum());
    for (family, from, to) in &batch.removed_ranges {
        writes.delete_range_cf(family_of(db, *family)?, from, to);
    }
    for (family, changes) in Family::ALL.iter().zip(&batch.changes) {
        let family = family_of(db, *family)?;
        for (key, value) in changes {
            match value {
                Some(value) => writes.put_cf(family, key, value),
                None => writes.delete_cf(family, key),
            }
        }
    }
    Ok(writes)
}

struct RocksView<'a> {
    db: &'a DB,
    snapshot: rocksdb::Snapshot<'a>,
    /// For single keys: to make them anew costs as much as many a read.
    options: ReadOptions,
}

impl<'a> RocksView<'a> {
    fn new(db: &'a DB) -> Self {
        let (snapshot, mut options) = (db.snapshot(), ReadOptions::default());
        options.set_snapshot(&snapshot);
        Self { db, snapshot, options }
    }
}

impl View for RocksView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        let found = self.db.get_pinned_cf_opt(family_of(self.db, family)?, key, &self.options).map_err(disk_error)?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn cursor<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        self.iterate(family, from, to, ReadOptions::default())
    }

    fn sweep<'a>(&'a self, family: Family, from: &[u8], to: &[u8]) -> Result<Box<dyn Cursor + 'a>, DiskError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.iterate(family, from, to, options)
    }
}

impl RocksView<'_> {
    fn iterate(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        mut options: ReadOptions,
    ) -> Result<Box<dyn Cursor + '_>, DiskError> {
        options.set_snapshot(&self.snapshot);
        options.set_total_order_seek(true);
        if !to.is_empty() {
            options.set_iterate_upper_bound(to);
        }
        // Tells RocksDB that range tombstones below the bound need no look.
        options.set_iterate_lower_bound(from);
        let mut iterator = self.db.raw_iterator_cf_opt(family_of(self.db, family)?, options);
        iterator.seek(from);
        iterator.status().map_err(disk_error)?;
        Ok(Box::new(RocksCursor(iterator)))
    }
}

struct RocksCursor<'a>(DBRawIterator<'a>);

impl Cursor for RocksCursor<'_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.0.item()
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        if self.0.valid() {
            self.0.next();
            self.0.status().map_err(disk_error)?;
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), DiskError> {
        if self.0.key().is_some_and(|at| at < key) {
            self.0.seek(key);
            self.0.status().map_err(disk_error)?;
        }
        Ok(())
    }
}

impl StateDisk for RocksState {
    fn view(&self, read: &mut dyn FnMut(&dyn View)) {
        let db = self.db();
        read(&RocksView::new(&db.handle));
    }

    fn get_cached(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, DiskError>> {
        let db = self.db();
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let found = match family_of(&db.handle, family) {
            Ok(family) => db.handle.get_pinned_cf_opt(family, key, &options),
            Err(error) => return Some(Err(error)),
        };
        match found {
            Ok(value) => Some(Ok(value.map(|value| Bytes::copy_from_slice(&value)))),
            Err(error) if error.kind() == rocksdb::ErrorKind::Incomplete => None,
            Err(error) => Some(Err(disk_error(error))),
        }
    }

    fn write(&self, batch: &Batch) -> Result<(), DiskError> {
        let db = self.db();
        let writes = write_batch(&db.handle, batch)?;
        self.written.fetch_add(writes.size_in_bytes(), Ordering::Relaxed);
        if write_stall::try_write(&db.handle, writes)? {
            return Ok(());
        }
        let has_failed = || matches!(db.handle.property_int_value(BACKGROUND_ERRORS), Ok(Some(1..)));
        write_stall::wait(&db.handle, || self.short.load(Ordering::Acquire) && has_failed())?;
        write_stall::write(&db.handle, write_batch(&db.handle, batch)?)
    }

    fn flush(&self) -> Result<(), DiskError> {
        let db = self.db();
        self.check_room(&db)?;
        let families: Result<Vec<_>, _> = Family::ALL.iter().map(|family| family_of(&db.handle, *family)).collect();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        db.flushing(|| db.handle.flush_cfs_opt(&families?, &options).map_err(disk_error))
    }

    fn checkpoint(&self) -> Result<Checkpoint, DiskError> {
        let db = self.db();
        self.check_room(&db)?;
        let path = self.fresh_directory();
        // Flushes first, which it must where there is no write-ahead log.
        let checkpoint = RocksCheckpoint::new(&db.handle).map_err(disk_error)?;
        db.flushing(|| checkpoint.create_checkpoint(&path).map_err(disk_error))?;
        Ok(Checkpoint::Directory(Arc::new(CheckpointDirectory::new(path))))
    }

    fn install(&self, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let received = directory_of(checkpoint)?;
        // It was received under a number of its own, so that it stays where it is.
        let path = received.path.clone();
        let number = number_of(&path).ok_or_else(|| DiskError::Corrupt("a checkpoint without a number".to_owned()))?;
        let db = open_db(&path, &self.cache, false)?;
        write_pointer(&self.root, number)?;
        received.kept.store(true, Ordering::Release);
        let old = std::mem::replace(&mut *self.db.write(), Arc::new(db));
        old.replaced.store(true, Ordering::Release);
        Ok(())
    }

    fn receive(&self) -> Result<Checkpoint, DiskError> {
        let path = self.fresh_directory();
        std::fs::create_dir_all(&path).map_err(io_error)?;
        Ok(Checkpoint::Directory(Arc::new(CheckpointDirectory::new(path))))
    }

    fn open_made(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        let path = &directory_of(checkpoint)?.path;
        // Several members may be sent the same one.
        let open = |options: &Options| DB::open_cf_descriptors_read_only(options, path, families(&self.cache), false);
        Ok(self.beside(open_by(path, false, open)?))
    }

    fn open_received(&self, checkpoint: &Checkpoint) -> Result<Arc<dyn StateDisk>, DiskError> {
        let path = &directory_of(checkpoint)?.path;
        Ok(self.beside(open_db(path, &self.cache, true)?))
    }

    fn rewrite(&self) -> Result<(), DiskError> {
        self.flush()?;
        let db = self.db();
        for family in Family::ALL {
            db.compact(family, &whole_rewrite())?;
        }
        Ok(())
    }

    fn reclaim(&self) -> Result<(), DiskError> {
        self.flush()?;
        let db = self.db();
        for family in Family::ALL {
            // Where it finds too little room it changes nothing.
            db.compact(family, &CompactOptions::default())?;
        }
        // After a failed compaction, RocksDB refuses large ones until as much is free as the latest one has read. So a small
        // one comes last.
        db.compact(Family::Meta, &whole_rewrite())
    }

    fn unflushed(&self) -> u64 {
        self.db().memory.get_usage() as u64
    }

    fn compaction_debt(&self) -> u64 {
        let db = self.db();
        if *db.steps.lock() == Steps::Large {
            return 0;
        }
        let files = db.handle.live_files().unwrap_or_default();
        let inputs = Family::ALL.into_iter().filter_map(|family| {
            let base = db.handle.property_int_value_cf(family_of(&db.handle, family).ok()?, BASE_LEVEL).ok()??;
            let own: Vec<_> = files.iter().filter(|file| file.column_family_name == family.name()).collect();
            Some(compaction_steps::inputs(&own, i32::try_from(base).ok()?))
        });
        let written = db.table_bytes_on_disk().saturating_sub(files.iter().map(|file| file.size as u64).sum());
        compaction_steps::debt(inputs.flatten(), written, space_guard::available(&db.path).unwrap_or(0))
    }

    fn adapt(&self, space: Space) {
        self.short.store(space != Space::Ample, Ordering::Release);
        let is_cramped = space == Space::Nothing;
        self.cramped.store(is_cramped, Ordering::Release);
        let (db, limit) = (self.db(), self.memory_limit.load(Ordering::Relaxed));
        let load = self.load.lock().look(self.written.swap(0, Ordering::Relaxed));
        let table_bytes = db.table_bytes();
        db.adapt_steps(table_bytes as u64);
        db.adapt_limits();
        let mut buffers = db.buffers.lock();
        // On a full disk they stay as they are: smaller ones would ask for a flush, for which there is no room.
        if !is_cramped {
            let wanted = if space == Space::Ample { Buffers::of(table_bytes, load, limit) } else { Buffers::LEAST };
            if std::mem::replace(&mut *buffers, wanted) != wanted {
                self.cache.clone().set_capacity(wanted.cache);
                db.set_memtable_options(wanted.memtable);
            }
        }
        db.memory.set_buffer_size(buffers.memtables + if is_cramped { CRAMPED_EXTRA_BYTES } else { 0 });
    }

    fn limit_memory(&self, bytes: usize) {
        self.memory_limit.store(bytes, Ordering::Relaxed);
    }
}

/// For [`DB::compact_range_cf_opt`]: no bound.
pub(super) const ALL_KEYS: Option<&[u8]> = None;

/// Also of tables that nothing was replaced in: what a value was before may stand in any of them.
pub(super) fn whole_rewrite() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    options
}

fn directory_of(checkpoint: &Checkpoint) -> Result<&Arc<CheckpointDirectory>, DiskError> {
    match checkpoint {
        Checkpoint::Directory(directory) => Ok(directory),
        Checkpoint::Memory(_) => Err(DiskError::Corrupt("a simulated checkpoint cannot go into RocksDB".to_owned())),
    }
}
