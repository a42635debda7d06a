//! What was removed leaves the disk even after a flush or a compaction has found the disk full.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_env::{Clock, Random};
use quorate_lab::small_disk::{SmallDisk, is_done_elsewhere};
use tokio::sync::watch;

use super::log::{LogDisk, LogOp, RocksLog};
use super::rocks_state::RocksState;
use super::space_guard::{Reserve, Space};
use super::{Batch, DiskError, Family, StateDisk};
use crate::background::compaction::{Swept, sweep};
use crate::pool::Pool;
use crate::state::apply::Scalars;

const MIB: u64 = 1 << 20;
const DISK_MIB: u32 = 150;
/// Of 1 MiB each.
const VALUES: u8 = 48;
/// Enough for a flush, and too little for a compaction of all values.
const TIGHT: u64 = 30 * MIB;
/// RocksDB checks every 5 s whether it can clear its error.
const PATIENCE: Duration = Duration::from_secs(60);

fn incompressible(random: &Random) -> Bytes {
    let mut value = vec![0; 1 << 20];
    random.fill(&mut value);
    value.into()
}

fn available(directory: &Path) -> u64 {
    let disk = nix::sys::statvfs::statvfs(directory).unwrap();
    disk.blocks_available() * disk.fragment_size()
}

fn leave(disk: &SmallDisk, bytes: u64) {
    disk.fill().unwrap();
    let ballast = std::fs::File::options().write(true).open(disk.ballast()).unwrap();
    ballast.set_len(ballast.metadata().unwrap().len() - bytes).unwrap();
}

async fn reclaim_until(directory: &Path, wanted: u64, reclaim: impl Fn() -> Result<(), DiskError>) {
    let clock = Clock::real();
    let reclaimed = clock.timeout(PATIENCE, async {
        while available(directory) < wanted {
            let reclaimed = reclaim();
            assert!(matches!(reclaimed, Ok(()) | Err(DiskError::Full(_))), "{reclaimed:?}");
            clock.sleep(Duration::from_millis(200)).await;
        }
    });
    assert!(reclaimed.await.is_ok(), "{} MiB are free, not {}", available(directory) / MIB, wanted / MIB);
}

/// RocksDB removes the unfinished table in the background.
async fn fail_a_compaction(disk: &SmallDisk, directory: &Path, reclaim: impl Fn() -> Result<(), DiskError>) {
    leave(disk, TIGHT);
    reclaim().unwrap();
    reclaim_until(directory, TIGHT - MIB, || Ok(())).await;
}

#[tokio::test]
async fn a_truncated_log_leaves_the_disk() {
    if is_done_elsewhere("disk::after_full::a_truncated_log_leaves_the_disk").unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), DISK_MIB).unwrap();
    let log = RocksLog::open(&directory.path().join("log"), true).unwrap();
    // With a meta key in each table, none lies wholly in the range that is truncated.
    let append = |index: u64, record: Bytes| {
        log.write(&[LogOp::Put { index, record }, LogOp::Meta { name: "vote", value: "1".into() }]).unwrap();
    };
    let (random, last) = (Random::seeded(1), u64::from(VALUES) + 1);
    (1..last).for_each(|index| append(index, incompressible(&random)));
    log.rewrite().unwrap();
    append(last, "kept".into());
    fail_a_compaction(&disk, directory.path(), || log.reclaim()).await;

    log.write(&[LogOp::RemoveThrough { index: last - 1 }]).unwrap();
    reclaim_until(directory.path(), TIGHT + u64::from(VALUES - 2) * MIB, || log.reclaim()).await;
    assert_eq!(log.read(0, u64::MAX, usize::MAX).unwrap(), [(last, "kept".into())]);
    assert_eq!(log.meta("vote").unwrap(), Some("1".into()));
    append(last + 1, "more".into());
}

#[tokio::test]
async fn deleted_values_leave_the_disk_without_a_further_write() {
    const DELETED: u8 = 10;
    if is_done_elsewhere("disk::after_full::deleted_values_leave_the_disk_without_a_further_write").unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), DISK_MIB).unwrap();
    let state = RocksState::open(&directory.path().join("state"), true).unwrap();
    let (random, mut puts, mut deletes) = (Random::seeded(1), Batch::default(), Batch::default());
    (0..VALUES).for_each(|key| puts.put(Family::Current, vec![key], incompressible(&random)));
    puts.put(Family::Meta, "applied", "1");
    state.write(&puts).unwrap();
    state.rewrite().unwrap();
    // In every table.
    let is_deleted = |key: &u8| key.is_multiple_of(VALUES.div_ceil(DELETED));
    (0..VALUES).filter(is_deleted).for_each(|key| deletes.delete(Family::Current, vec![key]));
    state.write(&deletes).unwrap();
    fail_a_compaction(&disk, directory.path(), || state.reclaim()).await;

    // More than what remains, and less than the compaction reads.
    let free = u64::from(VALUES - DELETED / 2) * MIB;
    leave(&disk, free);
    reclaim_until(directory.path(), free + u64::from(DELETED - 1) * MIB, || state.reclaim()).await;
    state.view(&mut |view| {
        let kept = (0..VALUES).filter(|key| view.get(Family::Current, &[*key]).unwrap().is_some());
        assert!(kept.eq((0..VALUES).filter(|key| !is_deleted(key))));
    });
}

/// Makes a state in which one more flush would slow writes down, and whose compaction rewrites all values.
fn crowd_level_zero(root: &Path) {
    const FILES: usize = 19;
    let (state, random, mut puts) = (RocksState::open(root, true).unwrap(), Random::seeded(1), Batch::default());
    (0..VALUES).for_each(|key| puts.put(Family::Current, vec![key], incompressible(&random)));
    state.write(&puts).unwrap();
    state.rewrite().unwrap();
    drop(state);
    let mut options = rocksdb::Options::default();
    options.set_disable_auto_compactions(true);
    let families = Family::ALL.map(|family| (family.name(), options.clone()));
    let db = rocksdb::DB::open_cf_with_opts(&options, root.join("state-1"), families).unwrap();
    let current = db.cf_handle(Family::Current.name()).unwrap();
    for _file in 0..FILES {
        // RocksDB would compact smaller files within level 0.
        for key in [0, VALUES] {
            db.put_cf(current, [key], incompressible(&random).slice(..192 << 10)).unwrap();
        }
        db.flush_cf(current).unwrap();
    }
}

#[tokio::test]
async fn neither_a_flush_nor_closing_waits_for_a_compaction_that_does_not_fit() {
    if is_done_elsewhere("disk::after_full::neither_a_flush_nor_closing_waits_for_a_compaction_that_does_not_fit")
        .unwrap()
    {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (disk, root) = (SmallDisk::mount(directory.path(), DISK_MIB).unwrap(), directory.path().join("state"));
    crowd_level_zero(&root);
    leave(&disk, TIGHT);
    let (clock, pool) = (Clock::real(), Pool::threads("flush", 1).unwrap());
    for flushes in [false, true] {
        let (state, mut put) = (RocksState::open(&root, false).unwrap(), Batch::default());
        put.put(Family::Current, "key", "value");
        let closed = pool.run(move || {
            state.write(&put).unwrap();
            // The compaction's error can fail a flush too, until RocksDB has recovered.
            while flushes && let Err(error) = state.flush() {
                assert!(matches!(error, DiskError::Full(_)), "{error}");
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        assert!(clock.timeout(PATIENCE, closed).await.is_ok(), "it waits; flushes: {flushes}");
    }
    let state = RocksState::open(&root, false).unwrap();
    state.view(&mut |view| assert_eq!(view.get(Family::Current, b"key").unwrap(), Some("value".into())));
    pool.close();
    pool.ended().await;
}

#[tokio::test]
async fn compacted_history_is_swept_without_a_further_compaction() {
    if is_done_elsewhere("disk::after_full::compacted_history_is_swept_without_a_further_compaction").unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), DISK_MIB).unwrap();
    let state = Arc::new(RocksState::open(&directory.path().join("state"), true).unwrap());
    disk.fill().unwrap();
    let mut put = Batch::default();
    put.put(Family::Current, "key", incompressible(&Random::seeded(1)));
    // Without pauses the memtables can fill up, and stall a write, before the first flush has failed.
    let refused = (0..DISK_MIB).try_for_each(|_| state.write(&put));
    assert!(matches!(refused, Err(DiskError::Full(_))), "{refused:?}");

    let clock = Clock::real();
    let (_applier, scalars) = watch::channel(Scalars { compacted: 5, ..Scalars::default() });
    let (told, mut swept) = watch::channel(Swept::default());
    let freed = async {
        assert_eq!(swept.wait_for(|swept| swept.tried == 5).await.unwrap().gone, 0);
        disk.free().unwrap();
        swept.wait_for(|swept| swept.gone == 5).await.unwrap();
    };
    tokio::select! {
        () = sweep(state, Pool::inline(), scalars, clock.clone(), told) => panic!("the sweep has ended"),
        freed = clock.timeout(PATIENCE, freed) => assert!(freed.is_ok(), "the history stays"),
    }
}

#[tokio::test]
async fn scattered_deletes_leave_a_disk_that_cannot_hold_a_copy_of_the_rest() {
    const VALUE_BYTES: usize = 256 << 10;
    if is_done_elsewhere("disk::after_full::scattered_deletes_leave_a_disk_that_cannot_hold_a_copy_of_the_rest")
        .unwrap()
    {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::mount(directory.path(), 480).unwrap();
    let state = RocksState::open(&directory.path().join("state"), true).unwrap();
    let look = || {
        let reserve = Reserve::new(directory.path());
        let (space, _) = reserve.look(Space::Ample, state.unflushed(), state.compaction_debt(), false).unwrap();
        state.adapt(space);
        space
    };
    let (random, mut keys) = (Random::seeded(1), Vec::new());
    let value = incompressible(&random).slice(..VALUE_BYTES);
    while look() == Space::Ample || (state.reclaim().is_ok() && look() == Space::Ample) {
        let (key, mut put) = (random.u64().to_be_bytes().to_vec(), Batch::default());
        put.put(Family::Current, key.clone(), value.clone());
        put.put(Family::Meta, "applied", key.clone());
        state.write(&put).unwrap();
        keys.push(key);
    }
    assert!(keys.len() * VALUE_BYTES > 300 << 20, "only {} values fit", keys.len());

    let ((deleted, kept), mut deletes) = (keys.split_at(keys.len() / 5), Batch::default());
    for key in deleted {
        deletes.delete(Family::Current, key.clone());
    }
    let wanted = available(directory.path()) + (deleted.len() * VALUE_BYTES) as u64 - 4 * MIB;
    state.write(&deletes).unwrap();
    reclaim_until(directory.path(), wanted, || state.reclaim()).await;
    assert_eq!(look(), Space::Ample);
    state.view(&mut |view| {
        assert!(keys.iter().filter(|key| view.get(Family::Current, key).unwrap().as_ref() == Some(&value)).eq(kept));
    });
}
