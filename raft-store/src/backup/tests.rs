//! Any history, saved and restored: record by record, and at every revision that the archived log leads to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proptest::prelude::*;
use prost::Message;
use quorate_env::{Env, Random, Scope};

use super::*;
use crate::disk::record::Current;
use crate::disk::{Family, StateDisk};
use crate::model::{Consistency, Delta, Numbering, Op, Range, Seconds, Transaction};
use crate::proto::etcd::etcdserverpb::LeaseGrantRequest;
use crate::proto::etcd::quorate::etcd::v1 as etcd;
use crate::{Config, Disk, Sealing, SimulatedDisk, Store};

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

fn records(disk: &SimulatedDisk, family: Family) -> Records {
    let mut found = Records::new();
    disk.state.view(&mut |view| {
        let mut cursor = view.cursor(family, &[], &[]).unwrap();
        while let Some((key, value)) = cursor.entry() {
            found.insert(key.to_vec(), value.to_vec());
            cursor.advance().unwrap();
        }
    });
    found
}

fn op() -> impl Strategy<Value = Op> {
    let key = || proptest::collection::vec(prop_oneof![Just(0u8), Just(b'a'), Just(255)], 1..3);
    let delta = |by| Delta { name: "n".to_owned(), by, min: None, max: None };
    prop_oneof![
        4 => (key(), any::<[u8; 2]>(), proptest::option::of(1000u32..2000)).prop_map(|(key, value, ttl)| Op::Put {
            key: key.into(), value: value.to_vec().into(), ttl: ttl.map(Seconds),
        }),
        2 => key().prop_map(|key| Op::Delete { key: key.into() }),
        1 => (key(), 1i64..9).prop_map(move |(key, by)| Op::Add { key: key.into(), deltas: vec![delta(by)] }),
    ]
}

fn history() -> impl Strategy<Value = Vec<Transaction>> {
    let transaction = (proptest::collection::vec(op(), 1..4), any::<bool>()).prop_map(|(mut then, per_transaction)| {
        then.sort_by(|a, b| a.key().cmp(b.key()));
        then.dedup_by(|a, b| a.key() == b.key());
        let numbering = if per_transaction { Numbering::PerTransaction } else { Numbering::PerObject };
        Transaction { then, numbering, ..Transaction::default() }
    });
    proptest::collection::vec(transaction, 1..20)
}

async fn open(disk: &SimulatedDisk) -> Store {
    let config = Config { disk: Disk::Simulated(disk.clone()), ..Config::in_memory("a") };
    Store::open(config, Env::real(), Scope::root("test")).await.unwrap()
}

/// Writes entries into a segment of the archive; returns its file.
async fn archive_log(store: &Store, archive: &Path, mut entries: std::ops::Range<u64>) -> PathBuf {
    let cluster = store.status().cluster_id.unwrap();
    let path = Segment::new(&archive.join(&cluster), entries.start, 1).path;
    let mut content = segment_start(&cluster, store.0.clock.wall()).to_vec();
    while !entries.is_empty() {
        let excerpt = store.log_excerpt(entries.clone(), None).await.unwrap().unwrap();
        content.extend(excerpt.bytes);
        entries.start = excerpt.last.index + 1;
    }

    std::fs::create_dir_all(archive.join(cluster)).unwrap();
    std::fs::write(&path, content).unwrap();
    path
}

async fn save(store: &Store, path: &Path) -> Summary {
    let mut landing = Landing::begin(path).unwrap();
    let mut snapshot = store.snapshot().await.unwrap();
    while let Some(piece) = snapshot.next().await.unwrap() {
        landing.write(&piece).unwrap();
    }
    landing.finish().unwrap()
}

fn restored(
    snapshot: &Path,
    bump_revision: u64,
    replay: Option<Replay>,
) -> Result<(SimulatedDisk, Restored), BackupError> {
    let disk = SimulatedDisk::default();
    let wanted = Restore {
        replaces_at: None,
        snapshot: snapshot.to_owned(),
        data_dir: "simulated".into(),
        disk: Disk::Simulated(disk.clone()),
        name: "a".to_owned(),
        members: BTreeMap::from([("a".to_owned(), String::new())]),
        bump_revision: Bump::By(bump_revision),
        replay,
    };
    let restored = restore(&wanted, &|_, _| Err("no keys".to_owned()), &Sealing::default(), &Random::seeded(7))?;
    Ok((disk, restored))
}

async fn grant(store: &Store, id: i64) {
    let command = etcd::command::Command::Grant(LeaseGrantRequest { id, ttl: 60 });
    let command = etcd::Command { command: Some(command), ..etcd::Command::default() };
    store.0.committer.commit_etcd(command.encode_to_vec().into()).await.unwrap();
}

/// The same records, later by `bump`.
fn check_records(old: &SimulatedDisk, new: &SimulatedDisk, bump: u64) {
    let (before, after) = (records(old, Family::Current), records(new, Family::Current));
    assert_eq!(before.keys().collect::<Vec<_>>(), after.keys().collect::<Vec<_>>());
    for (key, record) in before {
        let then = Current::decode(record.into()).unwrap();
        let now = Current::decode(after[&key].clone().into()).unwrap();
        assert_eq!((now.create.0, now.modified.0), (then.create.0 + bump, then.modified.0 + bump));
        assert_eq!((now.value, now.version, now.expires), (then.value, then.version, then.expires));
    }
    assert_eq!(records(old, Family::Counters), records(new, Family::Counters));
    let number = |value: Vec<u8>| u64::from_be_bytes(value.try_into().unwrap());
    let expiries = records(old, Family::Expiry).into_iter().map(|(key, value)| (key, number(value) + bump));
    let restored = records(new, Family::Expiry).into_iter().map(|(key, value)| (key, number(value)));
    assert_eq!(expiries.collect::<Vec<_>>(), restored.collect::<Vec<_>>());
    let kept = |disk| -> Records {
        let of_the_cluster = |key: &[u8]| key.starts_with(b"registry/") || key == b"scalars" || key == b"applied";
        records(disk, Family::Meta).into_iter().filter(|(key, _)| !of_the_cluster(key)).collect()
    };
    assert_eq!(kept(old), kept(new));
    for left_out in [Family::Old, Family::Revisions, Family::Dedup] {
        assert_eq!(records(new, left_out), Records::new());
    }
}

async fn save_and_restore(history: Vec<Transaction>, bump: u64) {
    let (directory, disk) = (tempfile::tempdir().unwrap(), SimulatedDisk::default());
    let path = directory.path().join("snapshot");
    let store = open(&disk).await;
    store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.feature_level > 2).await.unwrap();
    for transaction in history {
        store.commit(transaction).await.unwrap();
    }
    grant(&store, 5).await;
    let summary = save(&store, &path).await;
    let cluster = store.status().cluster_id.unwrap();
    assert_eq!((summary.revision, &summary.cluster_id), (store.head(), &cluster));
    let head = store.head().0;
    store.close().await;
    let (new, told) = restored(&path, bump, None).unwrap();
    assert_eq!((told.from.0, told.revision.0), (head, head + bump));
    check_records(&disk, &new, bump);
    let store = open(&new).await;
    assert_eq!((store.head().0, store.compacted().0), (head + bump, head + bump));
    let page = store.range(Range::default(), Consistency::Linearizable).await.unwrap();
    assert_eq!(page.items.len() as u64, summary.keys);
    store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.cluster.is_some()).await.unwrap();
    assert_ne!(store.status().cluster_id.unwrap(), cluster);
    store.close().await;
}

type Values = Vec<(Vec<u8>, Vec<u8>, u64)>;

async fn values(store: &Store, at: Option<Revision>, less: u64) -> Values {
    let page = store.range(Range { revision: at, ..Range::default() }, Consistency::Local).await.unwrap();
    page.items.into_iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec(), kv.mod_revision.0 - less)).collect()
}

async fn go_to_every_revision(history: Vec<Transaction>, saved_after: usize) {
    let directory = tempfile::tempdir().unwrap();
    let (path, archive) = (directory.path().join("snapshot"), directory.path().join("archive"));
    let store = open(&SimulatedDisk::default()).await;
    store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.cluster.is_some()).await.unwrap();
    // Revisions within a transaction are none that a state was at.
    let (mut states, mut saved) = (vec![0], 0);
    for (number, transaction) in history.into_iter().enumerate() {
        if number == saved_after {
            saved = save(&store, &path).await.revision.0;
        }
        store.commit(transaction).await.unwrap();
        states.push(store.head().0);
    }
    if !path.exists() {
        saved = save(&store, &path).await.revision.0;
    }
    archive_log(&store, &archive, store.committed_log()).await;
    let to = |until| Some(Replay { directory: archive.clone(), until });
    let head = store.head().0;
    for wanted in saved..=head {
        let (disk, told) = restored(&path, 1000, to(Until::Revision(Revision(wanted)))).unwrap();
        let reached = *states.iter().rev().find(|state| **state <= wanted).unwrap();
        assert_eq!((told.from.0, told.revision.0), (reached, reached + 1000));
        let new = open(&disk).await;
        assert_eq!(values(&new, None, 1000).await, values(&store, Some(Revision(reached)), 0).await, "at {wanted}");
        new.close().await;
    }
    let all = restored(&path, 0, to(Until::End)).unwrap().1;
    assert_eq!(all.from.0, head);
    let later = restored(&path, 0, to(Until::Revision(Revision(head + 1)))).unwrap_err();
    assert!(matches!(later, BackupError::Earlier { .. }), "{later}");
    if saved > 0 {
        let earlier = restored(&path, 0, to(Until::Revision(Revision(saved - 1)))).unwrap_err();
        assert!(matches!(earlier, BackupError::Later { .. }), "{earlier}");
    }
    store.close().await;
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(test);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn what_is_restored_is_what_was_saved(history in history(), bump in prop_oneof![Just(0), Just(BUMP_REVISION)]) {
        run(save_and_restore(history, bump));
    }

    #[test]
    fn the_archived_log_leads_to_every_revision(history in history(), saved_after in 0usize..20) {
        run(go_to_every_revision(history, saved_after));
    }
}

#[test]
fn a_time_is_gone_back_to() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let (path, archive) = (directory.path().join("snapshot"), directory.path().join("archive"));
        let start: Timestamp = "2026-01-02T03:00:00Z".parse().unwrap();
        let config = Config::in_memory("a");
        let store = Store::open(config, Env::simulated(start, 7), Scope::root("test")).await.unwrap();
        store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.cluster.is_some()).await.unwrap();
        save(&store, &path).await;
        for minute in 1..4 {
            store.0.clock.sleep(Duration::from_mins(1)).await;
            let put = Op::Put { key: format!("{minute}").into(), value: "x".into(), ttl: None };
            store.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
        }
        store.0.clock.sleep(Duration::from_mins(1)).await;
        archive_log(&store, &archive, store.committed_log()).await;
        let at = |text: &str| Some(Replay { directory: archive.clone(), until: Until::Time(text.parse().unwrap()) });
        let reached = |text| restored(&path, 0, at(text)).unwrap().1.from.0;
        assert_eq!(["2026-01-02T03:00:59Z", "2026-01-02T03:02:30Z", "2026-01-02T09:00:00Z"].map(reached), [0, 2, 3]);
        let before = restored(&path, 0, at("2026-01-02T02:00:00Z")).unwrap_err().to_string();
        assert!(
            before.starts_with("the snapshot was taken after 2026-01-02T02:00:00Z, at 2026-01-02T03:00:0"),
            "{before}"
        );
        store.close().await;
    });
}

#[test]
fn a_restore_that_sees_a_later_state_fails_unless_an_earlier_point_is_named() {
    run(async {
        let root = tempfile::tempdir().unwrap();
        let (path, archive) = (root.path().join("first.snapshot"), root.path().join("archive"));
        let env = Env::simulated("2026-01-02T03:00:00Z".parse().unwrap(), 7);
        let store = Store::open(Config::in_memory("a"), env, Scope::root("test")).await.unwrap();
        store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.cluster.is_some()).await.unwrap();
        save(&store, &path).await;

        let mut ends = Vec::new();
        for key in ["a", "b", "c"] {
            store.0.clock.sleep(Duration::from_secs(10)).await;
            let put = Op::Put { key: key.into(), value: "x".into(), ttl: None };
            store.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
            ends.push(store.committed_log().end);
        }
        let folder =
            archive_log(&store, &archive, store.committed_log().start..ends[0]).await.parent().unwrap().to_owned();

        let reached =
            |until| restored(&path, 0, Some(Replay { directory: archive.clone(), until })).map(|made| made.1.from.0);
        let expect_refusal = |cause: &str| {
            let refusal = reached(Until::End).unwrap_err().to_string();
            assert!(refusal.contains(cause) && refusal.contains("pass --to-revision 1 "), "{refusal}");
            reached(Until::Time("2026-01-02T04:00:00Z".parse().unwrap())).unwrap_err();
            assert_eq!(reached(Until::Revision(Revision(1))).unwrap(), 1);
        };
        assert_eq!(reached(Until::End).unwrap(), 1);

        let behind_gap = archive_log(&store, &archive, ends[1]..ends[2]).await;
        expect_refusal("has a gap");
        std::fs::remove_file(behind_gap).unwrap();

        let damaged = archive_log(&store, &archive, ends[0]..ends[2]).await;
        let mut content = std::fs::read(&damaged).unwrap();
        let start = segment_start(&store.status().cluster_id.unwrap(), store.0.clock.wall());
        // The length of the first block, which then seems to be cut off.
        content[start.len() + 2] ^= 0x40;
        std::fs::write(&damaged, content).unwrap();
        expect_refusal("is damaged");
        std::fs::remove_file(damaged).unwrap();

        let later = root.path().join("later.snapshot");
        save(&store, &later).await;
        expect_refusal("later.snapshot has revision 3");
        std::fs::remove_file(later).unwrap();

        mark_archived(&folder, 7, ends[2]).unwrap();
        expect_refusal("from all members");
        mark_archived(&folder, 7, ends[0]).unwrap();

        let other_cluster = |name: &str, first| {
            let begun = segment_start(name, store.0.clock.wall() + Duration::from_secs(60));
            std::fs::create_dir(archive.join(name)).unwrap();
            std::fs::write(Segment::new(&archive.join(name), first, 1).path, begun).unwrap();
        };
        other_cluster("unrelated", 0);
        assert_eq!(reached(Until::End).unwrap(), 1);
        other_cluster("restored", ends[0] + 1);
        expect_refusal("restored has the log of a cluster that went on");
        store.close().await;
    });
}

#[test]
fn keys_expire_on_time_after_a_wrong_clock_was_corrected() {
    run(async {
        let env = Env::simulated("2026-01-02T03:00:00Z".parse().unwrap(), 7);
        let clock = env.clock.clone();
        let store = Store::open(Config::in_memory("a"), env, Scope::root("test")).await.unwrap();
        let put = async |key: &'static str, ttl| {
            let put = Op::Put { key: key.into(), value: "x".into(), ttl };
            store.commit(Transaction { then: vec![put], ..Transaction::default() }).await.unwrap();
        };
        clock.set_offset(365 * 24 * 3_600_000);
        put("kept", None).await;
        clock.set_offset(0);
        clock.sleep(Duration::from_mins(5)).await;
        put("event", Some(Seconds(240))).await;
        clock.sleep(Duration::from_mins(2)).await;
        assert_eq!(values(&store, None, 0).await.len(), 2);
        clock.sleep(Duration::from_mins(3)).await;
        assert_eq!(values(&store, None, 0).await.len(), 1);
        store.close().await;
    });
}

#[test]
fn directories_and_snapshots_of_a_newer_level_are_refused() {
    run(async {
        let (directory, disk) = (tempfile::tempdir().unwrap(), SimulatedDisk::default());
        let path = directory.path().join("snapshot");
        let store = open(&disk).await;
        store.0.machine.subscribe_scalars().wait_for(|scalars| scalars.cluster.is_some()).await.unwrap();
        let newer = crate::FEATURE_LEVEL + 1;
        let body = crate::state::entry::encode_feature_level(store.0.proposer.wall_ms(), newer);
        store.0.proposer.propose(body).await.unwrap();
        save(&store, &path).await;
        store.close().await;
        let refused = restored(&path, 0, None).unwrap_err();
        assert!(matches!(refused, BackupError::NewerLevel { found, .. } if found == newer), "{refused}");
        let config = Config { disk: Disk::Simulated(disk), ..Config::in_memory("a") };
        let refused = Store::open(config, Env::real(), Scope::root("test")).await.map(drop).unwrap_err();
        assert!(matches!(refused, crate::OpenError::NewerLevel { found, .. } if found == newer), "{refused}");
    });
}
