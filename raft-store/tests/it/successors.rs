//! A restored cluster meets the one that it came from.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_env::{Clock, Env, Scope};
use quorate_raft_store::backup::Restore;
use quorate_raft_store::{Config, Consistency, Network, OpenError, SimulatedDisk, Store};

use crate::backup::{restored, restoring, save};
use crate::support::{Group, PATIENCE, create, eventually, open};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A cluster that has served for a while, and a lone member `name` that is restored from it.
async fn cluster_and_copy(name: &str, replaces_at: impl FnOnce() -> Option<Timestamp>) -> (Group, Config) {
    let (group, directory) = (Group::of(&NAMES).await, tempfile::tempdir().unwrap());
    let (leader, snapshot) = (group.settled_leader().await, directory.path().join("snapshot"));
    Clock::real().sleep(Duration::from_mins(1)).await;
    save(&group.stores[&leader], &snapshot).await;
    group.stores[&leader].commit(create("after the snapshot", "x")).await.unwrap();

    let members = [(name.to_owned(), Group::address(name))].into();
    let wanted = Restore { replaces_at: replaces_at(), members, ..restoring(&snapshot, name) };
    let network = Network::Simulated(group.network.clone());
    let config = Config { initial_members: wanted.members.clone(), network, ..restored(&wanted) };
    (group, config)
}

fn ago(time: SignedDuration) -> impl FnOnce() -> Option<Timestamp> {
    move || Some(Clock::real().wall() - time)
}

async fn id_of(store: &Store) -> String {
    eventually("an id", async || store.lineage_token().is_some()).await;
    store.status().cluster_id.unwrap()
}

async fn refusal(config: Config) -> OpenError {
    Store::open(config, Env::real(), Scope::root("refused")).await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn returning_members_fence_themselves_until_they_are_told_to_ignore_the_successor() {
    let (mut group, config) = cluster_and_copy("a", ago(SignedDuration::ZERO)).await;
    for name in NAMES {
        group.kill(name).await;
    }
    let successor = open(config).await;
    let id = id_of(&successor).await;
    let is_replaced = |error| matches!(error, OpenError::Replaced { cluster, .. } if cluster == id);

    for name in ["b", "c"] {
        assert!(is_replaced(refusal(group.config(name)).await));
    }
    successor.commit(create("goes on", "x")).await.unwrap();
    let token = successor.lineage_token().unwrap();
    successor.close().await;
    assert!(is_replaced(refusal(group.config("b")).await), "the mark outlasts the successor");

    for name in ["b", "c"] {
        let store = open(Config { ignored_clusters: vec![id.clone()], ..group.config(name) }).await;
        group.stores.insert(name.to_owned(), store);
    }
    let leader = &group.stores[&group.settled_leader().await];
    assert!(leader.get("after the snapshot", Consistency::Linearizable).await.unwrap().0.is_some());
    assert_eq!(leader.expect_not_replaced(&token), Ok(()));
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_successor_at_a_new_address_finds_the_members_that_returned_before_it() {
    let (group, config) = cluster_and_copy("d", ago(SignedDuration::from_hours(1))).await;
    let old_token = group.stores["a"].lineage_token().unwrap();
    group.network.isolate(&Group::address("d"));
    let successor = open(config).await;
    let id = id_of(&successor).await;

    assert_eq!(group.stores["a"].expect_not_replaced(&successor.lineage_token().unwrap()), Err(id));
    assert_eq!(successor.expect_not_replaced(&old_token), Ok(()));
    group.network.heal();
    for store in group.stores.values() {
        let why = Clock::real().timeout(PATIENCE, store.dismissed()).await.unwrap();
        assert!(matches!(*why, OpenError::Replaced { .. }), "{why}");
        store.get("after the snapshot", Consistency::Local).await.unwrap_err();
    }

    successor.commit(create("goes on", "x")).await.unwrap();
    successor.close().await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_successor_stops_beside_a_cluster_that_had_only_rolling_restarts() {
    let (mut group, config) = cluster_and_copy("d", ago(SignedDuration::from_secs(30))).await;
    for name in NAMES {
        group.kill(name).await;
        group.restart(name).await;
        group.settled_leader().await;
    }
    let id = id_of(&group.stores["a"]).await;

    let why = refusal(config.clone()).await;
    assert!(matches!(&why, OpenError::Outlived { cluster, .. } if *cluster == id), "{why}");

    let copy = open(Config { ignored_clusters: vec![id], ..config }).await;
    expect_both_to_serve(group, copy).await;
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_fences_nothing_also_at_a_members_address() {
    let (mut group, config) = cluster_and_copy("a", || None).await;
    for name in NAMES {
        group.kill(name).await;
    }
    let rehearsal = open(config).await;
    id_of(&rehearsal).await;

    for name in ["b", "c"] {
        group.restart(name).await;
    }
    expect_both_to_serve(group, rehearsal).await;
}

async fn expect_both_to_serve(group: Group, copy: Store) {
    Clock::real().sleep(Duration::from_secs(10)).await;
    for (name, store) in group.stores.iter().chain([(&"copy".to_owned(), &copy)]) {
        store.commit(create(name, "x")).await.unwrap();
        store.get(name.clone(), Consistency::Linearizable).await.unwrap();
    }
    copy.close().await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn members_that_all_lack_their_stores_wait_for_a_restore_of_one() {
    let mut group = Group::of(&NAMES).await;
    group.stores[&group.settled_leader().await].commit(create("saved", "x")).await.unwrap();
    let (former, directory) = (id_of(&group.stores["a"]).await, tempfile::tempdir().unwrap());
    let snapshot = directory.path().join("snapshot");
    save(&group.stores["a"], &snapshot).await;
    for name in NAMES {
        group.kill(name).await;
        group.disks.insert(name.to_owned(), SimulatedDisk::default());
    }
    let config = |name| Config { former_cluster: Some(former.clone()), ..group.config(name) };

    let scope = Scope::root("empty");
    let starts = NAMES.map(|name| Store::open(config(name), Env::real(), scope.child(name)));
    let (first, ..) = futures::future::select_all(starts).await;
    assert!(matches!(first, Err(OpenError::StoreMissing { cluster, .. }) if cluster == former));
    scope.close(PATIENCE).await;

    let wanted = Restore { members: config("a").initial_members, ..restoring(&snapshot, "a") };
    let configs = [Config { disk: restored(&wanted).disk, ..config("a") }, config("b"), config("c")];
    for store in futures::future::join_all(configs.map(open)).await {
        eventually("it has caught up", async || store.is_ready()).await;
        assert!(store.get("saved", Consistency::Linearizable).await.unwrap().0.is_some());
        group.stores.insert(store.status().name, store);
    }
    group.close().await;
}
