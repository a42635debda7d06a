//! Snapshots, restored stores and the archived log, on real disks and in groups.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_env::{Env, Random, Scope};
use quorate_raft_store::backup::{self, BUMP_REVISION, BackupError, Bump, Landing, Restore, Restored, Summary};
use quorate_raft_store::{
    Config, Consistency, Delta, Disk, Op, OpenError, Range, ReadError, Revision, Sealing, SimulatedDisk, Store,
    WatchRange,
};

use crate::support::{PATIENCE, create, eventually, in_memory, open, put, then};
use crate::tls_members::{Members, open_all};

fn restore(wanted: &Restore, random: &Random) -> Result<Restored, BackupError> {
    backup::restore(wanted, &|_, _| Err("no keys were given".to_owned()), &Sealing::default(), random)
}

/// What a lone member in memory is to be made of.
pub(crate) fn restoring(snapshot: &Path, name: &str) -> Restore {
    Restore {
        replaces_at: None,
        snapshot: snapshot.to_owned(),
        data_dir: PathBuf::new(),
        disk: Disk::Simulated(SimulatedDisk::default()),
        name: name.to_owned(),
        members: BTreeMap::from([(name.to_owned(), String::new())]),
        bump_revision: Bump::By(BUMP_REVISION),
        replay: None,
    }
}

/// Restore, and say how to open what came of it.
pub(crate) fn restored(wanted: &Restore) -> Config {
    restore(wanted, &Random::from_os()).unwrap();
    Config { disk: wanted.disk.clone(), ..Config::single(&wanted.name, &wanted.data_dir) }
}

pub(crate) async fn save(store: &Store, path: &Path) -> Summary {
    let mut landing = Landing::begin(path).unwrap();
    let mut snapshot = store.snapshot().await.unwrap();
    while let Some(piece) = snapshot.next().await.unwrap() {
        landing.write(&piece).unwrap();
    }
    landing.finish().unwrap()
}

/// On RocksDB, with more than one block and one piece of keys, a counter, and a key that will run out.
async fn write_some(store: &Store) {
    for step in 0..20 {
        let large = (0..50).map(|number| put(&format!("{step:02}/{number:02}"), &"x".repeat(3000)));
        store.commit(then(large.collect())).await.unwrap();
    }
    let deltas = vec![Delta { name: "cpu".into(), by: 5, min: None, max: None }];
    store.commit(then(vec![Op::Add { key: "node".into(), deltas }])).await.unwrap();
}

fn restore_in(members: &Members, snapshot: &Path, name: &str) -> Restore {
    let data_dir = members.directory.path().join(name);
    Restore { data_dir, disk: Disk::RocksDb, members: members.list.clone(), ..restoring(snapshot, name) }
}

async fn values(store: &Store) -> Vec<(String, usize)> {
    eventually("it has a leader and has caught up", async || store.is_ready()).await;
    let mut range = Range::default();
    let mut found = Vec::new();
    loop {
        let page = store.range(range.clone(), Consistency::Linearizable).await.unwrap();
        found.extend(page.items.iter().map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv.value.len())));
        let Some(start) = page.next_start() else { return found };
        range.start = start;
    }
}

async fn check_serves(stores: &BTreeMap<String, Store>, wanted: &[(String, usize)], head: Revision) {
    for store in stores.values() {
        assert_eq!(values(store).await, wanted);
        assert_eq!(store.counters("node").await.unwrap(), [("cpu".to_owned(), 5)].into());
        let begin = Revision(head.0 + BUMP_REVISION);
        let first = store.get("00/00", Consistency::Linearizable).await.unwrap().0.unwrap();
        assert!((Revision(BUMP_REVISION)..begin).contains(&first.mod_revision), "{first:?}");
        for seen in [Revision(0), head, Revision(head.0 + 1000)] {
            let refused = store.watch(WatchRange::default(), seen).unwrap_err();
            assert_eq!(refused, ReadError::Compacted { at: begin });
        }
        drop(store.watch(WatchRange::default(), begin).unwrap());
    }
    let writes = stores.keys().map(|name| stores[name].commit(create(&format!("new/{name}"), "x")));
    for outcome in futures::future::join_all(writes).await {
        outcome.unwrap();
    }
    eventually("one cluster", async || {
        let ids: Vec<_> = stores.values().map(|store| store.status().cluster_id).collect();
        ids[0].is_some() && ids.iter().all(|id| *id == ids[0])
    })
    .await;
}

async fn close(stores: BTreeMap<String, Store>) {
    for store in stores.into_values() {
        store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_restored_members_serve_what_one_had() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("snapshot");
    let store = open(Config::single("old", directory.path().join("old"))).await;
    write_some(&store).await;
    let summary = save(&store, &snapshot).await;
    let (wanted, head) = (values(&store).await, store.head());
    assert_eq!((summary.keys, summary.revision), (wanted.len() as u64, head));
    store.close().await;

    let members = Members::new(&["a", "b", "c"]);
    // Each is restored at another time. All must end at the revisions of the last.
    for (name, amount) in [("a", 5000), ("b", BUMP_REVISION), ("c", 5001)] {
        let wanted = Restore { bump_revision: Bump::By(amount), ..restore_in(&members, &snapshot, name) };
        restore(&wanted, &Random::from_os()).unwrap();
    }
    let occupied = restore(&restore_in(&members, &snapshot, "a"), &Random::from_os()).unwrap_err();
    assert!(matches!(occupied, BackupError::Occupied { .. }), "{occupied}");
    let stores = open_all(&members).await;
    check_serves(&stores, &wanted, head).await;
    close(stores).await;
    // From then on they are members as any others.
    let stores = open_all(&members).await;
    assert_eq!(values(&stores["a"]).await.len(), wanted.len() + 3);
    close(stores).await;

    // One is enough: the others get everything from it.
    let members = Members::new(&["a", "b", "c"]);
    restore(&restore_in(&members, &snapshot, "b"), &Random::from_os()).unwrap();
    let stores = open_all(&members).await;
    check_serves(&stores, &wanted, head).await;
    close(stores).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_were_restored_differently_form_no_group() {
    let members = Members::new(&["a", "b", "c"]);
    let store = in_memory().await;
    for name in ["a", "b", "c"] {
        store.commit(create(name, "x")).await.unwrap();
        let snapshot = members.directory.path().join(format!("{name}.snapshot"));
        save(&store, &snapshot).await;
        restore(&restore_in(&members, &snapshot, name), &Random::from_os()).unwrap();
    }
    store.close().await;
    let scope = Scope::root("test");
    let opening = ["a", "b", "c"].map(|name| Box::pin(Store::open(members.config(name), Env::real(), scope.clone())));
    // Whoever is first told ends, and the others may wait for it.
    let (refused, _, others) = futures::future::select_all(opening).await;
    match refused {
        Err(error @ OpenError::RestoredDifferently { .. }) => {
            assert!(error.to_string().contains("restore all by the same command"), "{error}");
        }
        other => panic!("{other:?}"),
    }
    scope.cancel();
    for opened in futures::future::join_all(others).await {
        assert!(matches!(opened, Err(OpenError::RestoredDifferently { .. } | OpenError::Stopped)), "{opened:?}");
    }
}

#[tokio::test]
async fn what_is_no_whole_snapshot_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let store = in_memory().await;
    write_some(&store).await;
    save(&store, &at("good")).await;
    store.close().await;
    let good = std::fs::read(at("good")).unwrap();
    let refused = |content: &[u8]| {
        std::fs::write(at("bad"), content).unwrap();
        let told = backup::inspect(&at("bad")).unwrap_err().to_string();
        let wanted = Restore { data_dir: at("data"), disk: Disk::RocksDb, ..restoring(&at("bad"), "a") };
        assert_eq!(restore(&wanted, &Random::from_os()).unwrap_err().to_string(), told);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 2, "nothing is left of it");
        told.replace(at("bad").to_str().unwrap(), "FILE")
    };
    for length in [good.len() - 1, good.len() / 2, 100, 20] {
        assert_eq!(refused(&good[..length]), "FILE is cut off: copy it again, or use another one");
    }
    for at in (20..good.len()).step_by(good.len() / 40) {
        let mut damaged = good.clone();
        damaged[at] ^= 0x10;
        assert!(refused(&damaged).starts_with("FILE is damaged ("), "byte {at}");
    }
    let newer = [b"quorate snapshot 2\n", &good[19..]].concat();
    assert_eq!(
        refused(&newer),
        "FILE has format 2, this version reads 1: use the version that wrote it, or a later one"
    );
    for foreign in [&b""[..], b"SQLite format 3\0", &[0; 4096]] {
        assert_eq!(refused(foreign), "FILE is not a snapshot of a store");
    }
    let stranger = Restore { name: "b".to_owned(), ..restoring(&at("good"), "a") };
    let told = restore(&stranger, &Random::from_os()).unwrap_err().to_string();
    assert_eq!(told, "member b is not one of those that the store is restored for (a)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_stops_keeps_nobody_from_closing() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::single("a", directory.path());
    let store = open(config.clone()).await;
    for _ in 0..4 {
        write_some(&store).await;
    }
    let mut snapshot = store.snapshot().await.unwrap();
    snapshot.next().await.unwrap().unwrap();
    let closing = quorate_env::Clock::real().timeout(PATIENCE, store.close()).await;
    closing.unwrap();
    let end = loop {
        match snapshot.next().await {
            Ok(Some(_)) => {}
            end => break end,
        }
    };
    assert!(end.is_err(), "a part is not the whole");
    open(config).await.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_is_no_source_of_a_recovery() {
    let members = Members::new(&["a", "b"]);
    let stores = open_all(&members).await;
    let removed = stores["b"].status().member;
    eventually("it is removed", async || stores["a"].remove_member(removed, false).await.is_ok()).await;
    Env::real().clock.timeout(PATIENCE, stores["b"].dismissed()).await.unwrap();
    close(stores).await;

    let (directory, random) = (members.directory.path(), Random::from_os());
    let open =
        |name| backup::Survivor::open(&directory.join(name), &directory.join("copy"), &Sealing::default(), &random);
    open("a").unwrap();
    assert!(open("b").unwrap_err().to_string().starts_with("member b was removed from its cluster"));
}
