//! A disk that fills up and gets room again, several times, under load.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_lab::small_disk::{SmallDisk, is_done_elsewhere};
use quorate_raft_store::{
    CommitError, Compare, Config, Consistency, Range, ReadError, Sealing, Store, Timers, Transaction,
};

use crate::sealing::sealing;
use crate::support::{PATIENCE, create, delete, eventually, logged, open, put, then, within};

/// A quarter is the reserve, which must be more than RocksDB wants before it goes on.
const DISK_MB: u32 = 256;
const ROUNDS: usize = 4;
const VALUE_BYTES: usize = 16 << 10;

fn room(directory: &Path) -> u64 {
    let disk = nix::sys::statvfs::statvfs(directory).unwrap();
    disk.blocks_available() * disk.fragment_size()
}

fn reserve(directory: &Path) -> u64 {
    std::fs::metadata(directory.join("store/RESERVE")).map_or(0, |file| file.len())
}

/// Another program, which takes each byte that gets free; it ends when this is dropped.
struct Glutton(Child);

impl Glutton {
    fn begin(disk: &SmallDisk) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", "while :; do cat /dev/zero >> \"$0\" 2>/dev/null; done"]).arg(disk.ballast());
        Self(shell.process_group(0).spawn().unwrap())
    }
}

impl Drop for Glutton {
    fn drop(&mut self) {
        let group = Pid::from_raw(self.0.id().try_into().unwrap());
        killpg(group, Signal::SIGKILL).unwrap();
        self.0.wait().unwrap();
    }
}

/// RocksDB looks only every 5 s whether a disk that it found full has room: until then any flush stops the writes once more.
async fn commit_in_the_end(store: &Store, transaction: Transaction) {
    eventually("a write", async || store.commit(transaction.clone()).await.is_ok()).await;
}

/// Fill the disk. What the store lets go of meanwhile is taken, too, and given back at the end.
fn fill_but_for_the_reserve(disk: &SmallDisk, directory: &Path) {
    let free = room(directory);
    disk.fill().unwrap();
    let ballast = std::fs::File::options().write(true).open(disk.ballast()).unwrap();
    ballast.set_len(free.min(ballast.metadata().unwrap().len())).unwrap();
}

/// What the reserve is for: an update that names the revision which it replaces, and a delete.
async fn housekeeping_goes_on(store: &Store, spare: &str) {
    eventually("an update", async || {
        let (found, _) = store.get(spare.to_owned(), Consistency::Local).await.unwrap();
        let found = found.unwrap();
        let compares = vec![Compare::ModRevision { key: found.key, revision: found.mod_revision }];
        store.commit(Transaction { compares, ..then(vec![put(spare, "y")]) }).await.is_ok()
    })
    .await;
    commit_in_the_end(store, then(vec![delete(spare)])).await;
    assert_eq!(store.commit(create("one/more", "x")).await, Err(CommitError::DiskFull));
}

/// Write until one is refused for want of space; returns how many were acknowledged. A write that was on its way when
/// the disk filled up may end without a word.
async fn write_until_refused(store: &Store, from: usize) -> usize {
    let value = "v".repeat(VALUE_BYTES);
    let mut next = from;
    loop {
        match store.commit(create(&format!("{next:06}"), &value)).await {
            Ok(_) => next += 1,
            Err(CommitError::DiskFull) => return next,
            // It may have been applied: its key is not used again for another.
            Err(CommitError::FateUnknown(_)) => {
                let deadline = async || store.get(format!("{next:06}"), Consistency::Local).await.unwrap().0.is_some();
                if deadline().await {
                    next += 1;
                }
            }
            Err(error) => panic!("{error}"),
        }
    }
}

fn config(directory: &Path) -> Config {
    Config {
        // The state is flushed often, so that the flush meets the full disk, too.
        checkpoint_log_bytes: 256 << 10,
        timers: Timers { commit_deadline: Duration::from_secs(1), ..Timers::default() },
        ..Config::single("a", directory.join("store"))
    }
}

async fn all_there(store: &Store, count: usize, consistency: Consistency) {
    for number in 0..count {
        let (found, _) = store.get(format!("{number:06}"), consistency).await.unwrap();
        assert!(found.is_some_and(|kv| kv.value.len() == VALUE_BYTES), "{number} was acknowledged and is lost");
    }
}

/// What is in the log may have no room to be applied. Whoever must see it waits, but not for ever.
async fn newest_is_told_or_refused(store: &Store) {
    let read = store.get("spare/0", Consistency::Linearizable);
    let read = quorate_env::Clock::real().timeout(PATIENCE, read).await.expect("reads end");
    assert!(matches!(read, Ok(_) | Err(ReadError::Timeout(_))), "{read:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_writes_serves_reads_and_recovers_by_itself() {
    logged();
    if is_done_elsewhere("full_disk::a_full_disk_refuses_writes_serves_reads_and_recovers_by_itself").unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), DISK_MB).unwrap();
    let store = open(config(directory.path())).await;
    let mut acknowledged = 0;
    for round in 0..ROUNDS {
        let some = acknowledged + 40 * round;
        let spare = format!("spare/{round}");
        commit_in_the_end(&store, create(&spare, "x")).await;
        for number in acknowledged..some {
            commit_in_the_end(&store, create(&format!("{number:06}"), &"v".repeat(VALUE_BYTES))).await;
        }
        let fill = async {
            eventually("the reserve", async || reserve(directory.path()) == u64::from(DISK_MB / 4) << 20).await;
            fill_but_for_the_reserve(&disk, directory.path());
        };
        (acknowledged, ()) = tokio::join!(write_until_refused(&store, some), fill);
        // That refusal may have been a late one of the round before.
        acknowledged = write_until_refused(&store, acknowledged).await;
        all_there(&store, acknowledged, Consistency::Local).await;
        newest_is_told_or_refused(&store).await;
        let page = store.range(Range { limit: 10, ..Range::default() }, Consistency::Local).await.unwrap();
        assert!(page.items.len() <= 10);
        housekeeping_goes_on(&store, &spare).await;

        disk.free().unwrap();
        let key = format!("after/{round}");
        eventually("writes go on by themselves", async || store.commit(create(&key, "x")).await.is_ok()).await;
        all_there(&store, acknowledged, Consistency::Linearizable).await;
    }
    // One more time, and killed while the disk is full.
    disk.fill().unwrap();
    let acknowledged = write_until_refused(&store, acknowledged).await;
    store.halt().await;
    // The databases open in so much, and leave too little for a flush.
    let leave_little = || {
        disk.fill().unwrap();
        let ballast = std::fs::File::options().write(true).open(disk.ballast()).unwrap();
        ballast.set_len(ballast.metadata().unwrap().len() - (26 << 20)).unwrap();
    };
    // With what is left of the reserve, and then without.
    for _ in 0..2 {
        let had_reserve = reserve(directory.path()) > 0;
        leave_little();
        let start = Store::open(config(directory.path()), quorate_env::Env::real(), quorate_env::Scope::root("full"));
        match quorate_env::Clock::real().timeout(PATIENCE, start).await.expect("a start ends") {
            Err(error) => {
                assert!(
                    !had_reserve && error.to_string().contains("free some, then start this member again"),
                    "{error}"
                );
            }
            Ok(store) => store.halt().await,
        }
    }
    disk.free().unwrap();
    let store = open(config(directory.path())).await;
    all_there(&store, acknowledged, Consistency::Linearizable).await;
    for round in 0..ROUNDS {
        assert!(store.get(format!("after/{round}"), Consistency::Local).await.unwrap().0.is_some(), "{round} is lost");
    }
    store.close().await;
    drop(disk);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletes_go_on_while_another_program_takes_every_byte() {
    const KEYS: usize = 3000;
    logged();
    if is_done_elsewhere("full_disk::deletes_go_on_while_another_program_takes_every_byte").unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), DISK_MB).unwrap();
    let config = || Config::single("a", directory.path().join("store"));
    let store = open(config()).await;
    let value = "v".repeat(1 << 10);
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|number| put(&format!("{number:06}"), &value));
        store.commit(then(puts.collect())).await.unwrap();
    }
    let reserve = directory.path().join("store/RESERVE");
    // The reserve is created in the background, and its absence proves nothing before that.
    eventually("the reserve is held", async || reserve.exists()).await;
    let glutton = Glutton::begin(&disk);
    eventually("the reserve is eaten, too", async || !reserve.exists()).await;
    assert_eq!(store.commit(create("more", "x")).await, Err(CommitError::DiskFull));
    for number in 0..KEYS {
        store.commit(then(vec![delete(&format!("{number:06}"))])).await.unwrap();
    }
    eventually("what the store frees is taken", async || room(directory.path()) == 0).await;
    store.halt().await;
    drop(glutton);
    disk.free().unwrap();
    // What wrote to it may take a moment to end.
    eventually("room", async || room(directory.path()) > u64::from(DISK_MB) << 19).await;
    let store = open(config()).await;
    assert_eq!(store.range(Range::default(), Consistency::Linearizable).await.unwrap().items, []);
    store.commit(create("more", "x")).await.unwrap();
    store.close().await;
    drop(disk);
}

/// As ConfigMaps of the greatest size do: the disk is small, and each value is a good part of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_has_filled_the_disk_can_empty_it_again() {
    fill_and_empty("full_disk::whoever_has_filled_the_disk_can_empty_it_again", Sealing::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sealed_store_gives_its_room_back_too() {
    fill_and_empty("full_disk::a_sealed_store_gives_its_room_back_too", sealing(&[0], &[""])).await;
}

async fn fill_and_empty(test: &str, sealing: Sealing) {
    const SMALL_DISK_MB: u32 = 150;
    /// How many more do depends on what is flushed and cut by then.
    const SURE_TO_FIT: usize = 21;
    /// It takes up to three rounds, and the store rests the longer between them the busier the machine is.
    const RECLAIMED_IN: Duration = Duration::from_secs(90);
    logged();
    if is_done_elsewhere(test).unwrap() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(directory.path(), SMALL_DISK_MB).unwrap();
    let store = open(Config { sealing, ..Config::single("a", directory.path().join("store")) }).await;
    let value = "v".repeat(900 << 10);
    // More than the disk takes in all, unless what was deleted leaves it by itself.
    for round in 0..ROUNDS {
        let key = |number: usize| format!("{round}/{number:06}");
        for number in 0..SURE_TO_FIT {
            within(RECLAIMED_IN, "room", async || store.commit(create(&key(number), &value)).await.is_ok()).await;
        }
        let mut count = SURE_TO_FIT;
        let refused = loop {
            match store.commit(create(&key(count), &value)).await {
                Ok(_) => count += 1,
                Err(refused) => break refused,
            }
        };
        assert_eq!(refused, CommitError::DiskFull);
        for key in (0..count).map(key) {
            let (found, _) = store.get(key.clone(), Consistency::Linearizable).await.unwrap();
            assert!(found.is_some_and(|kv| kv.value.len() == value.len()));
            eventually("a delete", async || store.commit(then(vec![delete(&key)])).await.is_ok()).await;
        }
        assert_eq!(store.range(Range::default(), Consistency::Linearizable).await.unwrap().items, []);
    }
    store.close().await;
    drop(disk);
}
