//! Stores in memory and in simulated time, which write into real directories.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use quorate_env::Random;
use quorate_raft_store::backup::{self, BackupError, KeptKeys, Landing, Replay, Restore, Summary, Until};
use quorate_raft_store::{
    Config, Consistency, Disk, KeyId, KeySource, Network, Op, Range, SealKey, Sealer, Sealing, SimulatedDisk,
    SimulatedNetwork, Transaction,
};

use super::*;
use crate::directory;

const MARK: &str = "q7Zk3xPv9WbY";
const HOUR: Duration = Duration::from_hours(1);

fn generated(number: u8) -> SealKey {
    SealKey::parse(&base64::Engine::encode(&base64::engine::general_purpose::STANDARD, [number; 32])).unwrap()
}

fn given(number: u8) -> SealKey {
    generated(number).given_by(KeySource::KeyFile)
}

fn sealing(keys: &[SealKey]) -> Sealing {
    Sealing::with_keys(keys.to_vec(), vec![Vec::new()])
}

struct Lab {
    env: Env,
    root: tempfile::TempDir,
    directories: Directories,
}

impl Lab {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let directories = Directories {
            snapshots: Some(Schedule {
                directory: root.path().join("snapshots"),
                every: Duration::from_mins(5),
                keep: 3,
            }),
            archive: Some(Archive { directory: root.path().join("archive"), retention: HOUR }),
        };
        Self { env: Env::simulated("2026-01-02T03:00:00Z".parse().unwrap(), 7), root, directories }
    }

    fn with_directories() -> Self {
        let lab = Self::new();
        lab.create_directories();
        lab
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn create_directories(&self) {
        for name in ["snapshots", "archive"] {
            std::fs::create_dir(self.at(name)).unwrap();
        }
    }

    async fn open(&self, config: Config) -> Store {
        Store::open(Config { archives: true, ..config }, self.env.clone(), Scope::root("store")).await.unwrap()
    }

    fn start(&self, store: &Store) -> Scope {
        let scope = Scope::root("copies");
        self.directories.clone().start(store, Offsite::default(), &self.env, &scope).unwrap();
        scope
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = self.env.clock.now() + Duration::from_mins(20);
        while !holds() {
            assert!(self.env.clock.now() < deadline, "{what}");
            self.env.clock.sleep(Duration::from_millis(100)).await;
        }
    }

    async fn put_and_archive(&self, store: &Store, key: &str) {
        put(store, key).await;
        let end = store.committed_log().end;
        self.until("the write is archived", || store.archived() >= end).await;
    }

    async fn save(&self, store: &Store, name: &str) -> Summary {
        let (mut snapshot, mut landing) = (store.snapshot().await.unwrap(), Landing::begin(&self.at(name)).unwrap());
        while let Some(piece) = snapshot.next().await.unwrap() {
            landing.write(&piece).unwrap();
        }
        landing.finish().unwrap()
    }

    fn scheduled(&self) -> Vec<PathBuf> {
        let files = directory::list(&self.at("snapshots")).unwrap().into_iter();
        files.filter(|file| file.name.ends_with(".snapshot")).map(|file| self.at("snapshots").join(file.name)).collect()
    }

    /// The keys that [`put`] wrote, after a restore.
    async fn restored(
        &self,
        snapshot: &Path,
        archive: &Path,
        until: Until,
        keys: &[SealKey],
    ) -> Result<String, BackupError> {
        let disk = Disk::Simulated(SimulatedDisk::default());
        let wanted = Restore {
            snapshot: snapshot.to_owned(),
            data_dir: PathBuf::new(),
            disk: disk.clone(),
            name: "a".to_owned(),
            members: BTreeMap::from([("a".to_owned(), String::new())]),
            bump_revision: backup::Bump::By(0),
            replaces_at: None,
            replay: Some(Replay { directory: archive.to_owned(), until }),
        };
        let find = |id: KeyId, _: &[u8]| -> Result<Arc<dyn Sealer>, String> {
            let key = keys.iter().find(|key| key.id() == id).ok_or("it was not given")?;
            Ok(Arc::new(key.clone()))
        };
        backup::restore(&wanted, &find, &Sealing::default(), &Random::seeded(1))?;

        let store = self.open(Config { disk, ..Config::in_memory("a") }).await;
        let items = store.range(Range::prefix("test/"), Consistency::Linearizable).await.unwrap().items;
        store.close().await;
        Ok(items.iter().map(|kv| String::from_utf8_lossy(&kv.key["test/".len()..]).into_owned()).collect())
    }

    async fn restored_to_end(&self, snapshot: &str, keys: &[SealKey]) -> Result<String, BackupError> {
        self.restored(&self.at(snapshot), &self.at("archive"), Until::End, keys).await
    }

    fn has_mark(&self) -> bool {
        crate::tests::files(self.root.path()).iter().any(|file| {
            std::fs::read(file).unwrap_or_default().windows(MARK.len()).any(|window| window == MARK.as_bytes())
        })
    }
}

async fn put(store: &Store, key: &str) {
    let put = Op::Put { key: format!("test/{key}").into(), value: MARK.into(), ttl: None };
    store.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_rotates_no_backup_away_and_misleads_no_restore() {
    const MONTH_MS: i64 = 30 * 24 * 3_600_000;
    let lab = Lab::new();
    let (clock, store) = (&lab.env.clock, lab.open(Config::in_memory("a")).await);
    let _scope = lab.start(&store);
    clock.sleep(Duration::from_secs(1)).await;

    let missing = |what, name| {
        let path = lab.at(name).display().to_string();
        format!("member a cannot {what}: directory {path} is missing: make it, or mount what should be there")
    };
    assert_eq!(
        store.backup_warnings(),
        [missing("take snapshots", "snapshots"), missing("archive the log", "archive")]
    );
    let metrics = prometheus::TextEncoder::new().encode_to_string(&store.metrics().gather()).unwrap();
    assert!(metrics.contains("\nstore_snapshot_failures_total 1\n"), "{metrics}");
    lab.create_directories();

    // Two writes in each interval: at 03:00:01, 03:02:31 and so on. The clock is wrong during the second one.
    for (number, offset) in [0, 0, MONTH_MS, MONTH_MS, 0, 0].into_iter().enumerate() {
        clock.set_offset(offset);
        put(&store, &number.to_string()).await;
        clock.sleep(Duration::from_secs(150)).await;
    }
    let revisions = || {
        let mut revisions: Vec<u64> =
            lab.scheduled().iter().map(|path| backup::inspect(path).unwrap().revision.0).collect();
        revisions.sort_unstable();
        revisions
    };
    assert_eq!((revisions(), store.backup_warnings()), (vec![1, 3, 5], Vec::new()));

    let until = Until::Time("2026-01-02T03:11:00Z".parse::<Timestamp>().unwrap());
    assert_eq!(lab.restored(&lab.scheduled()[0], &lab.at("archive"), until, &[]).await.unwrap(), "01234");
    clock.sleep(Duration::from_mins(7)).await;
    assert_eq!(revisions(), [5, 6, 6]);
}

#[tokio::test(start_paused = true)]
async fn each_leader_archives_on_behind_the_last_one_under_one_key() {
    let (lab, network) = (Lab::with_directories(), SimulatedNetwork::default());
    let names = ["a", "b", "c"];
    let (disks, keys) = (names.map(|_| SimulatedDisk::default()), [given(1), given(2), generated(3)]);
    let start = async |at: usize| {
        let config = Config {
            initial_members: names.map(|name| (name.to_owned(), format!("{name}:2380"))).into(),
            disk: Disk::Simulated(disks[at].clone()),
            network: Network::Simulated(network.clone()),
            sealing: sealing(&keys[at..=at]),
            ..Config::in_memory(names[at])
        };
        let store = lab.open(config).await;
        (lab.start(&store), store)
    };
    let mut members = futures::future::join_all([0, 1, 2].map(&start)).await;
    let has_key = |members: &[(Scope, Store)]| members.iter().all(|(_, store)| store.copy_key_status().is_some());
    lab.until("a key", || has_key(&members)).await;
    let needed = lab.save(&members[2].1, "saved").await.encrypted_with;

    for (at, name) in names.iter().enumerate() {
        let (id, deadline) = (members[at].1.status().member, lab.env.clock.now() + Duration::from_mins(1));
        while !members[at].1.leadership().borrow().is_self {
            assert!(lab.env.clock.now() < deadline, "{name} does not lead");
            for (_, store) in members.iter().filter(|(_, store)| store.status().member != id) {
                store.transfer_leadership_to(id).await;
            }
            lab.env.clock.sleep(Duration::from_secs(1)).await;
        }
        lab.put_and_archive(&members[at].1, name).await;

        // Its successor has to archive this one.
        put(&members[at].1, &name.to_uppercase()).await;
        let (scope, store) = members.remove(at);
        scope.close(HOUR).await;
        store.halt().await;
        disks[at].crash();
        members.insert(at, start(at).await);
        lab.until("the member is back", || has_key(&members)).await;
    }
    lab.put_and_archive(&members[0].1, "d").await;

    let key: Vec<SealKey> = keys[..2].iter().filter(|key| needed.contains(&key.id())).cloned().collect();
    assert_eq!((needed.len(), key.len(), lab.has_mark()), (1, 1, false));
    assert_eq!(lab.restored_to_end("saved", &key).await.unwrap(), "ABCabcd");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_reported_until_its_last_copy_has_expired() {
    let mut lab = Lab::with_directories();
    lab.directories.archive.as_mut().unwrap().retention = Duration::from_mins(2);
    lab.directories.snapshots.as_mut().unwrap().every = Duration::from_mins(1);
    let store = lab.open(Config { sealing: sealing(&[given(1)]), ..Config::in_memory("a") }).await;
    let _scope = lab.start(&store);
    let is_reported = |numbers: &[u8]| {
        let wanted: KeptKeys = numbers.iter().map(|number| Some(given(*number).id())).collect();
        store.kept_keys().values().filter(|kept| **kept == wanted).count() == 2
    };
    lab.put_and_archive(&store, "a").await;
    lab.until("the first key", || is_reported(&[1])).await;
    lab.save(&store, "saved").await;

    store.reseal(sealing(&[given(2), given(1)])).await.unwrap();
    lab.until("the new key", || store.copy_key_status().is_some_and(|key| key.id == given(2).id())).await;
    lab.put_and_archive(&store, "b").await;
    lab.until("both keys", || is_reported(&[1, 2])).await;
    let refused = lab.restored_to_end("saved", &[given(1)]).await.unwrap_err();
    assert!(matches!(refused, BackupError::Sealed { key, .. } if key == given(2).id()), "{refused}");
    assert_eq!(lab.restored_to_end("saved", &[given(1), given(2)]).await.unwrap(), "ab");

    for _ in 0..10 {
        lab.env.clock.sleep(Duration::from_secs(30)).await;
        lab.put_and_archive(&store, "c").await;
    }
    lab.until("only the new key", || is_reported(&[2])).await;
    assert_eq!(lab.restored(&lab.scheduled()[0], &lab.at("archive"), Until::End, &[given(2)]).await.unwrap(), "abc");
}

#[tokio::test(start_paused = true)]
async fn only_a_key_that_the_user_holds_encrypts_a_snapshot() {
    let lab = Lab::new();
    let recovery = SealKey::lasting(&[9], Vec::new()).unwrap().given_by(KeySource::RecoveryKey);
    let key_of = async |sealing, recovery_key: Option<&SealKey>| -> Option<KeyId> {
        let store = lab.open(Config { sealing, ..Config::in_memory("a") }).await;
        lab.until("the level", || store.feature_level() == quorate_raft_store::FEATURE_LEVEL).await;
        store.offer_copy_key(recovery_key.cloned(), recovery_key.is_some()).await.unwrap();
        // As after a restart, before the settings of the bucket are read.
        store.offer_copy_key(None, recovery_key.is_some()).await.unwrap();
        lab.save(&store, "saved").await.encrypted_with.pop_first()
    };

    assert_eq!(key_of(sealing(&[generated(1)]), None).await, None);
    assert_eq!(key_of(sealing(&[given(1)]), None).await, Some(given(1).id()));
    assert_eq!(key_of(sealing(&[generated(1)]), Some(&recovery)).await, Some(recovery.id()));
    assert_eq!(key_of(sealing(&[given(1)]), Some(&recovery)).await, Some(recovery.id()));
    assert_eq!(key_of(Sealing::default(), Some(&recovery)).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_archive_that_is_ahead_of_the_store_is_moved_aside() {
    let (lab, disk) = (Lab::with_directories(), Disk::Simulated(SimulatedDisk::default()));
    let store = lab.open(Config { disk, ..Config::in_memory("a") }).await;
    lab.until("a cluster", || store.status().cluster_id.is_some()).await;
    lab.save(&store, "saved").await;
    let cluster = store.status().cluster_id.unwrap();
    let lost = backup::Segment::new(&lab.at("archive").join(&cluster), 1000, 1).path;
    directory::write_whole(&lost, &backup::segment_start(&cluster, lab.env.clock.wall())).unwrap();

    let _scope = lab.start(&store);
    lab.put_and_archive(&store, "a").await;
    assert_eq!(lab.restored_to_end("saved", &[]).await.unwrap(), "a");
    assert_eq!(directory::list(&lab.at("archive")).unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_an_earlier_clusters_archive_are_reported() {
    let lab = Lab::with_directories();
    let archive = lab.at("archive").display().to_string();

    for (number, needed) in [(1, &[1][..]), (2, &[1, 2])] {
        let store = lab.open(Config { sealing: sealing(&[given(number)]), ..Config::in_memory("a") }).await;
        let scope = lab.start(&store);
        lab.put_and_archive(&store, "a").await;

        let wanted: KeptKeys = needed.iter().map(|number| Some(given(*number).id())).collect();
        lab.until("the keys of all folders", || store.kept_keys().get(&archive) == Some(&wanted)).await;
        scope.cancel();
    }
}

/// `QUORATE_WRITE_GOLDEN=1` writes the files of a new format, into a folder that does not exist yet.
#[tokio::test(start_paused = true)]
async fn the_golden_copies_restore() {
    let (lab, golden) = (Lab::with_directories(), std::path::absolute("golden/copies-level-10").unwrap());
    if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() && !golden.exists() {
        let store = lab.open(Config { sealing: sealing(&[given(1)]), ..Config::in_memory("a") }).await;
        let _scope = lab.start(&store);
        lab.put_and_archive(&store, "a").await;
        lab.save(&store, "saved").await;
        lab.put_and_archive(&store, "b").await;
        lab.env.clock.sleep(Duration::from_secs(15)).await;
        for file in crate::tests::files(lab.root.path()) {
            let copy = golden.join(file.strip_prefix(lab.root.path()).unwrap());
            directory::write_whole(&copy, &std::fs::read(&file).unwrap()).unwrap();
        }
    }

    let restored = lab.restored(&golden.join("saved"), &golden.join("archive"), Until::End, &[given(1)]).await;
    assert_eq!(restored.unwrap(), "ab");
}
