//! Members come and go while the group serves: learners, votes, removals, lost directories, witnesses, replacements.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::{Env, Scope};
use quorate_raft_store::{
    Config, Consistency, LinkFaults, MemberError, MemberId, MemberStatus, OpenError, Revision, Role, SimulatedDisk,
    Store,
};

use crate::support::{Group, PATIENCE, create, eventually, logged, put, refused_by_peers, then};
use crate::tls_members::{Members, try_open};

async fn can_change(group: &Group) {
    eventually("all know of changes", async || {
        group.stores.values().all(|store| store.status().feature_level == quorate_raft_store::FEATURE_LEVEL)
    })
    .await;
}

fn member(store: &Store, name: &str) -> Option<MemberStatus> {
    store.status().members.into_iter().find(|member| member.name == name)
}

fn id(store: &Store, name: &str) -> MemberId {
    member(store, name).expect("is a member").id
}

async fn votes(group: &Group, name: &str) {
    eventually("it votes", async || {
        group.stores.values().all(|store| member(store, name).is_some_and(|member| member.role == Role::Voter))
    })
    .await;
}

async fn all_have(group: &Group, key: &str) {
    for store in group.stores.values() {
        let (found, _) = store.get(key.to_owned(), Consistency::Linearizable).await.unwrap();
        assert!(found.is_some(), "{store:?} lacks {key}");
    }
}

/// What opening a member comes to that must not take part.
async fn refused(config: Config) -> OpenError {
    let clock = quorate_env::Clock::real();
    let opened = clock.timeout(PATIENCE, Store::open(config, Env::real(), Scope::root("refused")));
    opened.await.expect("it is told").expect_err("it must not take part")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_replaced_member_by_member_while_it_serves() {
    let mut group = Group::with_checkpoints(&["a", "b", "c"], 256 << 10).await;
    can_change(&group).await;
    let big = "x".repeat(64);
    // More than the log keeps, so that who joins needs a checkpoint.
    for step in 0..60 {
        let writes =
            (0..100).map(|number| group.stores["a"].commit(then(vec![put(&format!("{step}/{number}"), &big)])));
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
    }
    let mut founders = vec!["a", "b", "c"];
    for new in ["d", "e", "f"] {
        let asked = group.stores.values().next().unwrap().clone();
        let number = asked.add_member("", &Group::address(new), false).await.unwrap();
        let awaited = asked.status().members.into_iter().find(|member| member.id == number).unwrap();
        assert_eq!((awaited.role, awaited.joined), (Role::Joining, false));
        group.join(new).await;
        votes(&group, new).await;
        assert_eq!(id(&asked, new), number);

        // The leader among them: it hands over first.
        let leader = group.leader().await;
        let position = founders.iter().position(|founder| *founder == leader);
        let old = founders.remove(position.unwrap_or_default());
        let gone = group.stores.remove(old).unwrap();
        let asked = group.stores.values().next().unwrap();
        asked.remove_member(id(asked, old), false).await.unwrap();
        asked.commit(create(&format!("without {old}"), "x")).await.unwrap();
        let told =
            quorate_env::Clock::real().timeout(PATIENCE, gone.dismissed()).await.expect("it is told").to_string();
        assert!(told.starts_with(&format!("member {old} was removed from its cluster")), "{told}");
        gone.close().await;
        let told = refused_by_peers(group.config(old)).await;
        assert!(matches!(told, OpenError::Removed { .. }), "{told}");
    }
    assert_eq!(group.stores.keys().collect::<Vec<_>>(), ["d", "e", "f"]);
    // Their flags name members that are gone; what the log says counts.
    for name in ["d", "e", "f"] {
        group.kill(name).await;
        group.restart(name).await;
    }
    all_have(&group, "59/99").await;
    all_have(&group, "without c").await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_over_mutual_tls_and_another_moves() {
    logged();
    let members = Members::new(&["a", "b", "c", "d", "elsewhere"]);
    let told = |names: &[&str], name: &str| {
        let list = names.iter().map(|name| ((*name).to_owned(), members.list[*name].clone())).collect();
        Config { initial_members: list, ..members.config(name) }
    };
    let three = ["a", "b", "c"];
    let opened = three.map(|name| try_open(told(&three, name)));
    let opened = futures::future::join_all(opened).await.into_iter().map(Result::unwrap);
    let mut stores: BTreeMap<&str, Store> = three.into_iter().zip(opened).collect();
    let a = stores["a"].clone();
    eventually("all know of changes", async || a.status().feature_level == quorate_raft_store::FEATURE_LEVEL).await;
    a.commit(create("before", "x")).await.unwrap();
    a.add_member("d", &members.list["d"], false).await.unwrap();
    let joins = Config { joins: true, ..told(&["a", "b", "c", "d"], "d") };
    stores.insert("d", try_open(joins).await.unwrap());
    eventually("it votes", async || member(&a, "d").is_some_and(|member| member.role == Role::Voter)).await;
    let (found, _) = stores["d"].get("before", Consistency::Linearizable).await.unwrap();
    assert!(found.is_some());

    // Its flags tell the new address to itself only; the others have it from the log.
    stores.remove("b").unwrap().close().await;
    a.move_member(id(&a, "b"), &members.list["elsewhere"]).await.unwrap();
    let elsewhere = members.list["elsewhere"].parse().unwrap();
    let moved = Config { peer_listen: vec![elsewhere], ..told(&three, "b") };
    stores.insert("b", try_open(moved).await.unwrap());
    eventually("it is found", async || member(&a, "b").is_some_and(|member| member.alive)).await;
    a.commit(create("after", "x")).await.unwrap();
    let (found, _) = stores["b"].get("after", Consistency::Linearizable).await.unwrap();
    assert!(found.is_some());
    drop(a);
    for store in stores.into_values() {
        store.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_directory_is_lost_returns_under_another_number() {
    let mut group = Group::of(&["a", "b", "c"]).await;
    can_change(&group).await;
    let store = group.stores["a"].clone();
    eventually("its directory is on record", async || member(&store, "c").is_some_and(|member| member.alive)).await;
    let before = id(&store, "c");
    group.kill("c").await;
    let lost = group.disks.insert("c".to_owned(), SimulatedDisk::default()).unwrap();
    let told = refused(group.config("c")).await;
    assert!(matches!(told, OpenError::Wiped { .. }), "{told}");

    store.remove_member(before, false).await.unwrap();
    let joins = Config { joins: true, ..group.config("c") };
    let told = refused(joins.clone()).await;
    assert!(matches!(&told, OpenError::NotAMember { members, .. } if members == "a, b"), "{told}");
    let after = store.add_member("c", &Group::address("c"), false).await.unwrap();
    assert_ne!(before, after);
    // Its flags say nothing of joining; the others await it all the same.
    group.restart("c").await;
    votes(&group, "c").await;
    assert_eq!(group.stores["c"].status().member, after);

    // Its new directory is its own now, and the old one nobody's.
    group.kill("c").await;
    let on = |disk| Config { disk: quorate_raft_store::Disk::Simulated(disk), ..joins.clone() };
    for told in [refused(on(SimulatedDisk::default())).await, refused_by_peers(on(lost)).await] {
        assert!(matches!(told, OpenError::Wiped { .. } | OpenError::Removed { .. }), "{told}");
    }
    group.restart("c").await;
    store.commit(create("k", "x")).await.unwrap();
    all_have(&group, "k").await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_grows_to_three_and_a_learner_waits_for_its_vote() {
    let mut group = Group::of(&["a"]).await;
    can_change(&group).await;
    let a = group.stores["a"].clone();
    a.commit(create("k", "x")).await.unwrap();
    assert_eq!(a.remove_member(a.status().member, false).await, Err(MemberError::LastMember));
    for name in ["b", "c"] {
        a.add_member(name, &Group::address(name), false).await.unwrap();
        // Nothing waits for who has not come yet.
        a.commit(create(name, "x")).await.unwrap();
        group.join(name).await;
        votes(&group, name).await;
    }
    let d = a.add_member("d", &Group::address("d"), true).await.unwrap();
    assert_eq!(a.promote_member(d).await, Err(MemberError::NotCaughtUp));
    assert_eq!(a.add_member("e", &Group::address("e"), true).await, Err(MemberError::TooManyLearners));
    assert_eq!(a.add_member("e", &Group::address("d"), false).await, Err(MemberError::AddressTaken));
    group.join("d").await;
    all_have(&group, "c").await;
    assert_eq!(member(&a, "d").unwrap().role, Role::Learner);
    // Asked of one that does not lead.
    let follower = group.stores.values().find(|store| !store.leadership().borrow().is_self).unwrap();
    eventually("it is promoted", async || Box::pin(follower.promote_member(d)).await.is_ok()).await;
    votes(&group, "d").await;
    assert_eq!(a.promote_member(d).await, Err(MemberError::NotLearner));

    // With the flags of its first day, when it was alone.
    drop(a);
    group.kill("a").await;
    group.restart("a").await;
    all_have(&group, "c").await;
    assert_eq!(group.stores["a"].status().members.len(), 4);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_alone_reads_without_a_quorum_no_longer() {
    let mut group = Group::of(&["a"]).await;
    can_change(&group).await;
    let a = group.stores["a"].clone();
    a.commit(create("k", "x")).await.unwrap();
    all_have(&group, "k").await;

    a.add_member("b", &Group::address("b"), false).await.unwrap();
    group.join("b").await;
    votes(&group, "b").await;
    group.network.isolate(&Group::address("a"));

    let clock = quorate_env::Clock::real();
    let read = clock.timeout(Duration::from_millis(300), a.get("k", Consistency::Linearizable)).await;
    assert!(!matches!(read, Ok(Ok(_))), "answered without a quorum: {read:?}");

    group.network.heal();
    drop(a);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_keeps_what_only_it_has_and_lets_another_lead() {
    let mut group = Group::configured(&["a", "b", "c"], |config| config.witness = config.name == "c").await;
    // The witness can win the founding election too, and leads until it has handed over.
    let mut leader = String::new();
    eventually("a full member leads", async || {
        leader = group.settled_leader().await;
        leader != "c"
    })
    .await;
    let behind = if leader == "a" { "b" } else { "a" };
    group.stores[&leader].commit(create("before", "x")).await.unwrap();
    group.kill(behind).await;
    group.stores[&leader].commit(create("known to the witness", "x")).await.unwrap();
    group.kill(&leader).await;
    // Only the witness can be elected, and only the other can go on leading.
    group.restart(behind).await;
    eventually("the full member leads", async || group.stores[behind].leadership().borrow().is_self).await;
    all_have(&group, "known to the witness").await;
    assert!(!group.stores["c"].leadership().borrow().is_self);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_by_one_that_stands_by() {
    let soon = Some(Duration::from_secs(1));
    let mut group = Group::configured(&["a", "b", "c"], move |config| config.replace_dead_after = soon).await;
    can_change(&group).await;
    let leader = group.leader().await;
    let asked = group.stores[&leader].clone();
    asked.add_member("d", &Group::address("d"), true).await.unwrap();
    group.join("d").await;
    eventually("it has come", async || member(&asked, "d").is_some_and(|member| member.joined)).await;
    let dead = group.stores.keys().find(|name| **name != leader && *name != "d").unwrap().clone();
    group.kill(&dead).await;
    votes(&group, "d").await;
    eventually("the dead one is gone", async || member(&asked, &dead).is_none()).await;
    asked.commit(create("k", "x")).await.unwrap();
    all_have(&group, "k").await;
    let told = refused_by_peers(group.config(&dead)).await;
    assert!(matches!(told, OpenError::Removed { .. }), "{told}");
    drop(asked);
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_hears_all_but_the_leader_deposes_nobody() {
    let group = Group::of(&["a", "b", "c"]).await;
    let leader = group.settled_leader().await;
    let cut_off = group.stores.keys().find(|name| **name != leader).unwrap().clone();
    let before = *group.stores[&leader].leadership().borrow();
    let (one, other) = (Group::address(&leader), Group::address(&cut_off));
    for (from, to) in [(&one, &other), (&other, &one)] {
        group.network.disturb(from, to, LinkFaults { cut: true, ..LinkFaults::default() });
    }
    // It asks the third member for its vote all the time, with a log that is soon behind.
    for number in 0..50 {
        group.stores[&leader].commit(create(&format!("{number}"), "x")).await.unwrap();
    }
    let away = group.stores[&cut_off].clone();
    eventually("it is out of date", async || !away.status().ready).await;
    assert_eq!(*group.stores[&leader].leadership().borrow(), before, "deposed by one that cannot lead");
    group.network.heal();
    away.wait_for_revision(Revision(50), PATIENCE).await.unwrap();
    assert_eq!(*group.stores[&leader].leadership().borrow(), before, "deposed by one that returned");
    assert_eq!(away.leadership().borrow().term, before.term);
    drop(away);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_would_lose_the_quorum_is_refused() {
    let mut group = Group::of(&["a", "b", "c"]).await;
    can_change(&group).await;
    let leader = group.leader().await;
    let store = group.stores[&leader].clone();
    let others: Vec<String> = group.stores.keys().filter(|name| **name != leader).cloned().collect();
    eventually("introductions", async || store.status().members.iter().all(|member| member.alive)).await;
    group.kill(&others[0]).await;
    eventually("its death is known", async || member(&store, &others[0]).is_some_and(|member| !member.alive)).await;
    let refused = store.remove_member(id(&store, &others[1]), false).await;
    assert_eq!(refused, Err(MemberError::QuorumAtRisk));
    store.remove_member(id(&store, &others[0]), false).await.unwrap();
    assert_eq!(store.status().members.len(), 2);
    drop(store);
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_member_of_a_grown_cluster_bootstraps_no_second_one() {
    let mut group = Group::configured(&["a"], |config| config.api_advertise = format!("{}:6443", config.name)).await;
    can_change(&group).await;
    for new in ["b", "c"] {
        group.stores["a"].add_member(new, &Group::address(new), false).await.unwrap();
        group.join(new).await;
        votes(&group, new).await;
    }
    group.stores["a"].commit(create("precious", "x")).await.unwrap();
    group.kill("a").await;
    group.disks.insert("a".to_owned(), SimulatedDisk::default());
    let error = refused(group.config("a")).await;
    assert!(matches!(error, OpenError::Wiped { .. }), "{error}");
    all_have(&group, "precious").await;

    // While the others are down nothing can show the loss. Their first call does.
    for name in ["b", "c"] {
        group.kill(name).await;
    }
    for name in ["a", "b", "c"] {
        group.restart(name).await;
    }
    let second = group.stores.remove("a").unwrap();
    let error = quorate_env::Clock::real().timeout(PATIENCE, second.dismissed()).await.unwrap().to_string();
    assert!(error.contains("knows member a by"), "{error}");
    second.close().await;
    all_have(&group, "precious").await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_gets_no_vote_until_its_process_has_started() {
    let mut group = Group::configured(&["a"], |config| config.defers_vote = true).await;
    can_change(&group).await;
    group.stores["a"].add_member("b", &Group::address("b"), false).await.unwrap();

    group.join("b").await;
    quorate_env::Clock::real().sleep(Duration::from_secs(5)).await;
    assert_eq!(member(&group.stores["a"], "b").unwrap().role, Role::Joining);

    group.stores["b"].accept_vote();
    votes(&group, "b").await;
    group.close().await;
}
