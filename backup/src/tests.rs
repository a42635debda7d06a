//! A store in memory, backed up into a directory and into a bucket in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate_env::{Clock, Env, Scope};
use quorate_raft_store::backup::{self, BackupReport, Restore, Until, Version};
use quorate_raft_store::{Disk, Op, Sealing, SimulatedDisk, Store, Transaction};

use crate::bucket::{Bucket, PART_BYTES};
use crate::catalog::Chunk;
use crate::offsite::{Destination, Offsite};
use crate::place::Place;
use crate::{Backups, Config, Keys, OffsiteConfig, Repository, Retention, Setup};

const DEADLINE: Duration = Duration::from_secs(120);
const MARK: &str = "q7Zk3xPv9WbY";
const HOUR: Duration = Duration::from_hours(1);

struct Lab {
    env: Env,
    home: tempfile::TempDir,
    objects: Arc<InMemory>,
    store: Store,
}

async fn open(disk: Disk, env: &Env) -> Store {
    let config = quorate_raft_store::Config { disk, ..quorate_raft_store::Config::in_memory("a") };
    Store::open(config, env.clone(), Scope::root("store")).await.unwrap()
}

fn keys(numbers: &[u8]) -> Keys {
    Keys::new(numbers.iter().map(|number| [*number; 32]).collect(), &Env::real().random).unwrap()
}

impl Lab {
    async fn new() -> Self {
        Self::with_env(Env::real()).await
    }

    async fn with_env(env: Env) -> Self {
        let store = open(Disk::Simulated(SimulatedDisk::default()), &env).await;
        let lab = Self { env, home: tempfile::tempdir().unwrap(), objects: Arc::default(), store };

        // The first leader commits the id in the background, possibly after a client's first write.
        lab.until("a cluster id", async || lab.store.status().cluster_id.is_some()).await;
        lab
    }

    fn bucket(&self) -> Bucket {
        Bucket::on("s3://b/prefix".parse().unwrap(), self.objects.clone())
    }

    fn place(&self) -> Place {
        Place::Bucket(self.bucket())
    }

    /// Without backups in the data directory.
    fn config(&self) -> Config {
        Config {
            data_dir: self.home.path().to_owned(),
            disk_percent: 0,
            interval: HOUR,
            keep: 1,
            setup: Setup::default(),
            offsite: OffsiteConfig::default(),
        }
    }

    fn start(&self, interval: Duration, recovery_keys: &[u8]) -> Scope {
        let setup = Setup { pki: [("ca.key".to_owned(), MARK.to_owned())].into(), ..Setup::default() };
        let config = Config { disk_percent: 10, interval, keep: 2, setup, ..self.config() };
        let retention = Retention { interval, latest: 2, daily: 0, weekly: 0 };
        let offsite = Offsite::fixed(Destination { bucket: self.bucket(), keys: keys(recovery_keys), retention });

        let scope = Scope::root("backups");
        self.store.report_backups(Vec::new());
        Backups::start_keepers(offsite, config, self.store.clone(), self.env.clone(), drop, &scope);
        scope
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        let deadline = self.env.clock.now() + DEADLINE;
        while !holds().await {
            assert!(self.env.clock.now() < deadline, "{what}: {:?}", self.store.backups());
            self.env.clock.sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_both(&self, what: &str, holds: impl Fn(&BackupReport) -> bool) {
        self.until(what, async || self.store.backups().iter().filter(|(_, report)| holds(report)).count() == 2).await;
    }

    async fn put(&self, key: &str, value: &str) {
        let put = Op::Put { key: key.to_owned().into(), value: value.to_owned().into(), ttl: None };
        self.store.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
    }

    /// Returns a time after this write and before the next one.
    async fn put_and_copy(&self, key: &str) -> jiff::Timestamp {
        let before = jiff::Timestamp::from_millisecond(self.env.clock.wall().as_millisecond()).unwrap();
        self.put(key, MARK).await;
        let after = self.env.clock.wall();
        let status = self.store.status();
        let has_write = |name: &object_store::path::Path| {
            let chunk = Chunk::parse(name.filename().unwrap());
            chunk.is_some_and(|chunk| chunk.last.index >= status.applied_index)
        };
        let cluster = status.cluster_id.as_ref().unwrap();
        self.until("the write is uploaded", async || self.names(cluster).await.iter().any(has_write)).await;
        self.until_both("the write is copied", |report| report.restorable_to >= Some(before)).await;
        after
    }

    /// The objects whose names have `part`, in order.
    async fn names(&self, part: &str) -> Vec<object_store::path::Path> {
        let all: Vec<_> = self.objects.list(None).map_ok(|object| object.location).try_collect().await.unwrap();
        all.into_iter().filter(|name| name.as_ref().contains(part)).collect()
    }

    async fn truncate(&self, name: &object_store::path::Path) {
        let content = self.objects.get(name).await.unwrap().bytes().await.unwrap();
        self.objects.put(name, content.slice(..content.len() - 1).into()).await.unwrap();
    }

    /// The keys of the restored store, or the refusal.
    async fn restored(&self, until: Until) -> String {
        restored(&Repository(self.place()), until, &keys(&[1])).await
    }
}

async fn restored(repository: &Repository, until: Until, keys: &Keys) -> String {
    let scratch = tempfile::tempdir().unwrap();
    let prepared = match repository.prepare(until, None, keys, scratch.path()).await {
        Ok(prepared) => prepared,
        Err(error) => return format!("{error:#}"),
    };
    let wanted = Restore {
        replaces_at: None,
        snapshot: prepared.snapshot,
        data_dir: PathBuf::new(),
        disk: Disk::Simulated(SimulatedDisk::default()),
        name: "a".to_owned(),
        members: BTreeMap::from([("a".to_owned(), String::new())]),
        bump_revision: backup::Bump::By(0),
        replay: None,
    };
    let mut found = std::collections::BTreeSet::new();
    let mut observe = |version: Version| found.extend([String::from_utf8_lossy(&version.key).into_owned()]);
    let (find, random) = (&|id, _: &[u8]| keys.find(id), Env::real().random);
    backup::restore_span(&wanted, &prepared.log, Some(&mut observe), find, &Sealing::default(), &random).unwrap();
    found.retain(|key| !key.starts_with("filler"));
    found.into_iter().collect::<Vec<_>>().join(" ")
}

pub(crate) fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_file) => vec![path.to_owned()],
    }
}

fn has_mark(content: &[u8]) -> bool {
    content.windows(MARK.len()).any(|window| window == MARK.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reaches_the_point_that_was_asked_for_or_says_why_not() {
    let lab = Lab::new().await;
    lab.put("a", MARK).await;
    let scope = lab.start(HOUR, &[1]);
    lab.until_both("a snapshot", |report| report.restorable_to.is_some()).await;
    let after_b = lab.put_and_copy("b").await;
    scope.close(DEADLINE).await;
    // The next leader goes on in the same series.
    let scope = lab.start(HOUR, &[1]);
    lab.put_and_copy("c").await;
    lab.put_and_copy("d").await;
    scope.close(DEADLINE).await;
    assert_eq!(lab.names(".manifest").await.len(), 1);
    let root = lab.home.path().join(crate::DIRECTORY);
    let local_keys = Keys::of_directory(&root, &Sealing::default(), &lab.env.random).unwrap();
    assert_eq!(restored(&Repository::directory(root.clone()), Until::End, &local_keys).await, "a b c d");
    assert_eq!([lab.restored(Until::End).await, lab.restored(Until::Time(after_b)).await], ["a b c d", "a b"]);
    assert!(!files(&root).iter().any(|file| has_mark(&std::fs::read(file).unwrap())));
    for name in lab.names("").await {
        assert!(!has_mark(&lab.objects.get(&name).await.unwrap().bytes().await.unwrap()), "{name}");
    }

    assert!(restored(&Repository(lab.place()), Until::End, &keys(&[2])).await.starts_with("wrong key"));
    assert!(lab.restored(Until::Time(after_b - HOUR)).await.starts_with("the backups begin at"));
    assert!(lab.restored(Until::Time(after_b + HOUR)).await.starts_with("the backups end at"));
    let log = lab.names(".log").await;
    lab.truncate(&log[log.len() - 1]).await;
    let refusal = lab.restored(Until::End).await;
    assert!(refusal.contains("truncated or damaged"), "{refusal}");
    let hint = refusal.rsplit(' ').next().unwrap().parse().unwrap();
    assert_eq!(lab.restored(Until::Time(hint)).await, "a b c");
    lab.objects.delete(&log[log.len() - 2]).await.unwrap();
    assert!(lab.restored(Until::End).await.contains("is missing from"));
}

#[tokio::test(flavor = "multi_thread")]
async fn verified_snapshots_replace_old_ones_and_a_damaged_one_is_passed_over() {
    let lab = Lab::new().await;
    let scope = lab.start(Duration::from_secs(1), &[1]);
    lab.until_both("a verified snapshot", |report| report.verified_at.is_some()).await;
    let (first, first_log) = (lab.names(".manifest").await.remove(0), lab.names(".log").await.remove(0));
    lab.put_and_copy("a").await;
    lab.until("the first snapshot and its log are pruned", async || {
        let names = lab.names("").await;
        !names.contains(&first) && !names.contains(&first_log)
    })
    .await;
    lab.put_and_copy("b").await;
    scope.close(DEADLINE).await;
    let snapshots = lab.names(".snapshot").await;
    lab.truncate(&snapshots[snapshots.len() - 1]).await;
    assert_eq!(lab.restored(Until::End).await, "a b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daily_snapshot_outlives_its_log_and_is_still_checked() {
    let clock = Clock::simulated("2026-06-01T12:00:00Z".parse().unwrap());
    let lab = Lab::with_env(Env { clock, ..Env::real() }).await;
    let retention = Retention { interval: Duration::from_secs(1), latest: 1, daily: 2, weekly: 0 };
    let offsite = Offsite::fixed(Destination { bucket: lab.bucket(), keys: keys(&[1]), retention });
    let scope = Scope::root("backups");

    lab.put("a", MARK).await;
    Backups::start_keepers(offsite, lab.config(), lab.store.clone(), lab.env.clone(), drop, &scope);
    lab.until("a verified snapshot", async || !lab.names(".verified").await.is_empty()).await;

    lab.env.clock.set_offset(86_400_000);
    lab.until("the next day", async || !lab.names(".pruned").await.is_empty()).await;
    lab.put("b", MARK).await;
    let written = lab.store.status().applied_index;
    let log = async || {
        let names = lab.names(".log").await;
        names.iter().map(|name| Chunk::parse(name.filename().unwrap()).unwrap()).collect::<Vec<_>>()
    };
    lab.until("the write is uploaded", async || log().await.iter().any(|chunk| chunk.last.index >= written)).await;
    lab.put("c", MARK).await;
    lab.until("its log is pruned", async || log().await.iter().all(|chunk| chunk.first > written)).await;

    let refusal = lab.restored(Until::Time("2026-06-02T00:00:00Z".parse().unwrap())).await;
    assert!(refusal.contains("is kept without its log"), "{refusal}");
    let hint = refusal.rsplit(' ').next().unwrap().parse().unwrap();
    assert_eq!(lab.restored(Until::Time(hint)).await, "a");

    let daily = lab.names(".pruned").await[0].as_ref().replace(".pruned", "");
    lab.truncate(&format!("{daily}.snapshot.0").into()).await;
    lab.until("the damaged one expires", async || lab.names(&daily).await.is_empty()).await;
    scope.close(DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_restore_finds_damage_and_a_new_series_begins() {
    let lab = Lab::new().await;
    for number in 0..=PART_BYTES >> 19 {
        lab.put(&format!("filler/{number}"), &"x".repeat(1 << 19)).await;
    }
    let scope = lab.start(HOUR, &[1]);
    lab.put_and_copy("a").await;
    scope.close(DEADLINE).await;
    assert_eq!((lab.names(".snapshot.").await.len(), lab.restored(Until::End).await), (2, "a".to_owned()));
    lab.truncate(&lab.names(".snapshot.1").await[0]).await;
    assert!(lab.restored(Until::End).await.contains("is unusable: it is truncated"));
    // The resumed series gets a look before its next snapshot is due.
    let scope = lab.start(Duration::from_secs(16), &[1]);
    let problem = async || lab.store.backups().into_iter().map(|(_, report)| report.problem).collect::<String>();
    lab.until("the damage is reported", async || problem().await.contains("not restorable")).await;
    lab.until("a new series", async || lab.restored(Until::End).await == "a").await;
    assert!(lab.names(".verified").await.iter().all(|name| name.as_ref().starts_with("prefix/000002-")));
    scope.close(DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_history_or_key_never_continues_a_series() {
    let lab = Lab::new().await;
    let scope = lab.start(HOUR, &[1]);
    lab.put_and_copy("a").await;
    scope.close(DEADLINE).await;
    let scope = lab.start(HOUR, &[2]);
    let is_refused = async || lab.store.backup_warnings().concat().contains("wrong recovery key");
    lab.until("the key is refused", is_refused).await;
    scope.close(DEADLINE).await;
    // As if the store had been put back, and had written something else at that index.
    let last = lab.names(".log").await.pop().unwrap();
    let (stem, _checksum) = last.as_ref().rsplit_once('-').unwrap();
    lab.objects.rename(&last, &format!("{stem}-0000000000000000.log").into()).await.unwrap();
    let scope = lab.start(HOUR, &[2, 1]);
    lab.put_and_copy("b").await;
    scope.close(DEADLINE).await;
    assert_eq!(lab.place().series().await.unwrap().len(), 2);
    assert_eq!(restored(&Repository(lab.place()), Until::End, &keys(&[2])).await, "a b");
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_that_share_a_prefix_are_neither_pruned_nor_guessed_between() {
    let one = Lab::new().await;
    let other = Lab { objects: one.objects.clone(), ..Lab::new().await };
    let scopes = [one.start(HOUR, &[1]), other.start(Duration::from_secs(1), &[1])];
    other.until_both("a verified snapshot", |report| report.verified_at.is_some()).await;
    one.put_and_copy("a").await;
    other.put_and_copy("b").await;
    for scope in scopes {
        scope.close(DEADLINE).await;
    }
    assert!(one.restored(Until::End).await.ends_with("choose one with --cluster"));
    let (repository, id) = (Repository(one.place()), one.store.status().cluster_id);
    repository.prepare(Until::End, id.as_deref(), &keys(&[1]), one.home.path()).await.unwrap();
}

/// `QUORATE_WRITE_GOLDEN=1` writes the backups of a new format, into a folder that does not exist yet.
#[tokio::test(flavor = "multi_thread")]
async fn the_golden_backups_restore() {
    let (golden, lab) = (std::path::absolute("golden/format-1").unwrap(), Lab::new().await);
    let (local, bucket) = (golden.join(crate::DIRECTORY), golden.join("bucket"));
    if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() && !golden.exists() {
        lab.put("a", MARK).await;
        let scope = lab.start(HOUR, &[1]);
        lab.until_both("a snapshot", |report| report.restorable_to.is_some()).await;
        lab.put_and_copy("b").await;
        scope.close(DEADLINE).await;
        for file in files(lab.home.path()) {
            let copy = golden.join(file.strip_prefix(lab.home.path()).unwrap());
            crate::directory::write_whole(&copy, &std::fs::read(&file).unwrap()).unwrap();
        }
        for name in lab.names("").await {
            let content = lab.objects.get(&name).await.unwrap().bytes().await.unwrap();
            crate::directory::write_whole(&bucket.join(name.as_ref()), &content).unwrap();
        }
    }
    for file in files(&bucket) {
        let name = file.strip_prefix(&bucket).unwrap().to_str().unwrap().into();
        lab.objects.put(&name, Bytes::from(std::fs::read(&file).unwrap()).into()).await.unwrap();
    }
    assert_eq!(lab.restored(Until::End).await, "a b");
    let prepared = Repository(lab.place()).prepare(Until::End, None, &keys(&[1]), lab.home.path()).await.unwrap();
    assert_eq!(prepared.setup.pki["ca.key"], MARK);
    let local_keys = Keys::of_directory(&local, &Sealing::default(), &lab.env.random).unwrap();
    assert_eq!(restored(&Repository::directory(local), Until::End, &local_keys).await, "a b");
}
