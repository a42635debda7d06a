//! Members whose states differ: who is not as most are is found, named, fenced, and can take its state anew.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_env::{Env, Scope};
use quorate_raft_store::{
    CommitError, Config, Consistency, OpenError, ReadError, Revision, Store, Timers, WatchEnd, WatchRange,
};

use crate::damage::{file_like, flip_in_the_middle};
use crate::support::{Group, PATIENCE, create, eventually, open, put, then};
use crate::tls_members::unused_address;

/// Ten keys in a group whose members all compute the chain.
async fn group() -> Group {
    let group = Group::of(&["a", "b", "c"]).await;
    let capable =
        async || group.stores.values().all(|store| store.status().feature_level == quorate_raft_store::FEATURE_LEVEL);
    eventually("the level of this version", capable).await;
    let leader = group.leader().await;
    for number in 1..=10 {
        group.stores[&leader].commit(create(&format!("{number}"), "x")).await.unwrap();
    }
    for store in group.stores.values() {
        store.wait_for_revision(Revision(10), PATIENCE).await.unwrap();
    }
    group
}

async fn expect_fenced(store: &Store) {
    let reason = "it differs from the majority's since a change at revision 11";
    eventually("the fence", async || store.status().fenced.is_some()).await;
    let status = store.status();
    assert_eq!((status.fenced.as_deref(), status.ready), (Some(reason), false));
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        let refused = store.get("1", consistency).await.unwrap_err();
        assert_eq!(refused, ReadError::Fenced(reason.to_owned()));
    }
    let refused = store.commit(create("new", "x")).await.unwrap_err();
    assert_eq!(refused, CommitError::Fenced(reason.to_owned()));
    assert!(matches!(store.watch(WatchRange::default(), Revision(11)), Err(ReadError::Fenced(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_state_differs_is_named_fenced_and_rebuilt() {
    let mut group = group().await;
    let leader = group.leader().await;
    let wrong = group.stores.keys().find(|name| **name != leader).unwrap().clone();
    let mut watcher = group.stores[&wrong].watch(WatchRange::default(), Revision(10)).unwrap();
    assert!(group.disks[&wrong].damage(b"5"));
    group.stores[&leader].commit(then(vec![put("5", "y")])).await.unwrap();
    // The fence may be raised before the event is read.
    let first = watcher.next().await.map(|batch| batch.revision);
    assert!(matches!(first, Ok(Revision(11)) | Err(WatchEnd::Closed)), "{first:?}");
    expect_fenced(&group.stores[&wrong]).await;
    assert_eq!(watcher.next().await, Err(WatchEnd::Closed));
    eventually("the others say so", async || {
        let status = group.stores[&leader].status();
        status
            .members
            .iter()
            .all(|member| member.fenced == (member.name == wrong) && member.fenced == member.fence.is_some())
    })
    .await;
    group.stores[&leader].commit(create("meanwhile", "x")).await.unwrap();

    // It stays so, until its state is gone.
    let store = group.stores.remove(&wrong).unwrap();
    store.close().await;
    let error = Store::open(group.config(&wrong), Env::real(), Scope::root("test")).await.map(drop).unwrap_err();
    assert!(matches!(error, OpenError::Fenced { .. }), "{error}");
    assert!(error.to_string().contains("since a change at revision 11; stop this member, move "), "{error}");
    group.disks[&wrong].lose_state();
    group.restart(&wrong).await;
    let rebuilt = &group.stores[&wrong];
    assert_eq!(rebuilt.get("5", Consistency::Linearizable).await.unwrap().0.unwrap().value, "y");
    eventually("ready", async || rebuilt.status().ready && rebuilt.status().fenced.is_none()).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_differs_fences_itself_and_writes_go_on() {
    let group = group().await;
    let wrong = group.leader().await;
    assert!(group.disks[&wrong].damage(b"5"));
    group.stores[&wrong].commit(then(vec![put("5", "y")])).await.unwrap();
    expect_fenced(&group.stores[&wrong]).await;
    let other = group.stores.iter().find(|(name, _)| **name != wrong).unwrap().1;
    eventually("another leader", async || {
        let leader = other.leadership().borrow().leader;
        leader.is_some_and(|leader| leader != group.stores[&wrong].status().member)
    })
    .await;
    other.commit(create("after", "x")).await.unwrap();
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_history_is_equal_however_it_was_applied() {
    let mut group = Group::with_checkpoints(&["a", "b", "c"], 64 << 10).await;
    for round in 0..6 {
        let leader = group.leader().await;
        let store = group.stores[&leader].clone();
        let writes =
            (0..200).map(|number| store.commit(then(vec![put(&format!("{}", number % 17), &format!("{round}"))])));
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
        // Killed in turn: entries are applied again, in other batches.
        let killed = group.stores.keys().nth(round % 3).unwrap().clone();
        group.kill(&killed).await;
        group.restart(&killed).await;
    }
    eventually("all of it is compared", async || group.compared() >= 1200).await;
    assert!(group.stores.values().all(|store| store.status().fenced.is_none()));
    group.close().await;
}

/// Three members on disks of their own, that reach each other by gRPC.
fn on_disks(directory: &Path) -> Vec<Config> {
    let names = ["a", "b", "c"];
    let addresses = names.map(|_| unused_address());
    let members = names.iter().zip(&addresses).map(|(name, address)| ((*name).to_owned(), address.to_string()));
    let members: BTreeMap<_, _> = members.collect();
    let config = |(name, address): (&&str, &SocketAddr)| Config {
        initial_members: members.clone(),
        peer_listen: vec![*address],
        checkpoint_log_bytes: 64 << 10,
        ..Config::single(name, directory.join(name))
    };
    names.iter().zip(&addresses).map(config).collect()
}

const VALUE: &str = "stored-value";

/// The largest table with values. The largest of all can hold the forwarded requests, which are read at the start.
fn table_of_values(state: &Path) -> PathBuf {
    let files = std::fs::read_dir(state).unwrap().map(|entry| entry.unwrap().path());
    let has_values = |path: &PathBuf| String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(VALUE);
    let tables = files.filter(|path| path.extension().is_some_and(|own| own == "sst")).filter(has_values);
    tables.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
}

/// More entries than are kept in the log.
async fn write_much(store: &Store) {
    for step in 0..60 {
        let writes = (0..100).map(|number| store.commit(then(vec![put(&format!("{step}/{number}"), VALUE)])));
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_nobody_asks_for_is_found_and_the_state_comes_back_from_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let configs = on_disks(directory.path());
    let mut stores = futures::future::join_all(configs.iter().cloned().map(open)).await;
    write_much(&stores[0]).await;
    stores[2].wait_for_revision(stores[0].head(), PATIENCE).await.unwrap();
    stores.pop().unwrap().close().await;
    let state = file_like(&directory.path().join("c/state"), "state-");
    flip_in_the_middle(&table_of_values(&state));
    let timers = Timers { scrub_every: Duration::from_millis(100), ..Timers::default() };
    let damaged = open(Config { timers, ..configs[2].clone() }).await;
    eventually("the fence", async || damaged.status().fenced.is_some()).await;
    let reason = damaged.status().fenced.unwrap();
    assert!(reason.starts_with("it is damaged: ") && reason.contains("checksum"), "{reason}");
    eventually("the others know", async || stores[0].status().members.iter().any(|member| member.fenced)).await;
    damaged.close().await;

    std::fs::rename(directory.path().join("c/state"), directory.path().join("moved")).unwrap();
    let back = open(configs[2].clone()).await;
    back.wait_for_revision(stores[0].head(), PATIENCE).await.unwrap();
    assert!(back.get("0/0", Consistency::Linearizable).await.unwrap().0.is_some());
    stores.push(back);
    for store in stores {
        store.close().await;
    }
}
