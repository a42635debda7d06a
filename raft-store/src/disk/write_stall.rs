//! Waits for RocksDB's write stalls outside of RocksDB. Inside it, a stalled write learns neither of a full disk nor of a
//! shutdown.

use std::time::Duration;

use rocksdb::properties::IS_WRITE_STOPPED;
use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};

use super::DiskError;
use super::rocks_state::disk_error;

const POLL: Duration = Duration::from_millis(1);
/// After so many polls, a stop on a disk that is short of space is taken for a compaction that does not fit.
const POLLS_WHILE_SHORT: u32 = 2000;

fn options(may_stall: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options.set_no_slowdown(!may_stall);
    options
}

/// Returns false, and writes nothing, if RocksDB has slowed or stopped writes.
pub(super) fn try_write(db: &DB, batch: WriteBatch) -> Result<bool, DiskError> {
    match db.write_opt(batch, &options(false)) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::Incomplete && error.as_ref().contains("Write stall") => Ok(false),
        Err(error) => Err(disk_error(error)),
    }
}

/// Lets RocksDB slow the write down. Repeating [`try_write`] would starve it, since each attempt adds to the delay.
pub(super) fn write(db: &DB, batch: WriteBatch) -> Result<(), DiskError> {
    db.write_opt(batch, &options(true)).map_err(disk_error)
}

/// Returns the error of a failed flush, until RocksDB has recovered from it.
pub(super) fn check(db: &DB) -> Result<(), DiskError> {
    try_write(db, WriteBatch::default()).map(drop)
}

/// Blocks while writes are stopped.
pub(super) fn wait(db: &DB, lacks_space: impl Fn() -> bool) -> Result<(), DiskError> {
    let mut polls = 0;
    while db.property_int_value(IS_WRITE_STOPPED).map_err(disk_error)? == Some(1) {
        check(db)?;
        polls += u32::from(lacks_space());
        if polls == POLLS_WHILE_SHORT {
            return Err(DiskError::Full("writes are stopped until a compaction has enough disk space".to_owned()));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_is_an_error_on_a_short_disk_and_otherwise_awaited() {
        let directory = tempfile::tempdir().unwrap();
        let (mut options, (release, held)) = (rocksdb::Options::default(), std::sync::mpsc::channel::<()>());
        options.create_if_missing(true);
        options.set_level_zero_file_num_compaction_trigger(2);
        options.set_level_zero_slowdown_writes_trigger(2);
        options.set_level_zero_stop_writes_trigger(2);
        options.set_compaction_filter("held", move |_, _: &[u8], value: &[u8]| {
            if value == b"held" {
                held.recv().unwrap_err();
            }
            rocksdb::CompactionDecision::Keep
        });
        // In this order a failure releases the compaction before the database waits for it.
        let (db, release) = (DB::open(&options, directory.path()).unwrap(), release);
        // Without an overlap in the last level, files would be moved there and not compacted.
        db.put("key", "first").unwrap();
        db.compact_range(Some("key"), Some("key"));
        for _file in 0..2 {
            db.put("key", "held").unwrap();
            db.flush().unwrap();
        }

        assert!(!try_write(&db, WriteBatch::default()).unwrap());
        assert!(matches!(wait(&db, || true), Err(DiskError::Full(_))));
        drop(release);
        wait(&db, || false).unwrap();
        assert!(try_write(&db, WriteBatch::default()).unwrap());
    }
}
