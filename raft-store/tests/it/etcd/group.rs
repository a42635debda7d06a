//! The API on three members: whichever is asked answers as the leader does, and leases outlive leaders.

use std::time::Duration;

use quorate_raft_store::etcd::proto::etcdserverpb::auth_client::AuthClient;
use quorate_raft_store::etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_raft_store::etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_raft_store::etcd::proto::etcdserverpb::response_op::Response as Answer;
use quorate_raft_store::etcd::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_raft_store::etcd::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGetRequest, AuthUserChangePasswordRequest, DeleteRangeRequest, HashKvRequest,
    MemberListRequest, MoveLeaderRequest, StatusRequest, WatchProgressRequest, WatchRequest,
};
use quorate_raft_store::{Config, LinkFaults, Timers};

use quorate_env::Clock;

use super::auth::by;
use super::{Served, all, all_of, get, keys, op, put};
use crate::support::{Group, PATIENCE, create, eventually, open};
use crate::tls_members::Members;

#[tokio::test]
async fn every_member_answers_and_all_hash_alike() {
    let group = Group::of(&["a", "b", "c"]).await;
    let mut served = Vec::new();
    for store in group.stores.values() {
        served.push(Served::on(store).await);
    }
    for (number, member) in served.iter().enumerate() {
        let revision = member.put("k", &number.to_string()).await;
        member.grant(i64::try_from(number).unwrap() + 1, 60).await;
        for other in &served {
            let found = other.range(get("k")).await;
            assert_eq!((&found.kvs[0].value[..], found.kvs[0].mod_revision), (number.to_string().as_bytes(), revision));
            assert_eq!(other.renew(i64::try_from(number).unwrap() + 1).await, 60);
        }
    }
    let mut hashes = Vec::new();
    for member in &served {
        let mut maintenance = MaintenanceClient::new(member.channel.clone());
        let hash = maintenance.hash_kv(HashKvRequest { revision: 3 }).await.unwrap().into_inner();
        hashes.push((hash.hash, hash.compact_revision, hash.hash_revision));
        let listed = ClusterClient::new(member.channel.clone());
        let listed = { listed }.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner();
        let names: Vec<&str> = listed.members.iter().map(|member| member.name.as_str()).collect();
        assert_eq!(
            {
                let mut names = names;
                names.sort_unstable();
                names
            },
            ["a", "b", "c"]
        );
    }
    assert!(hashes[0].0 != 0 && hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    for member in served {
        member.close().await;
    }
    group.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_longer_than_any_request_comes_through_a_follower() {
    let members = Members::new(&["a", "b"]);
    // A new leader would not remember so long an answer.
    let (election_min, election_max) = (Duration::from_millis(2000), Duration::from_millis(2400));
    let timers =
        Timers { election_min, election_max, commit_deadline: PATIENCE, read_deadline: PATIENCE, ..Timers::default() };
    let config = |name| Config { timers: timers.clone(), ..members.config(name) };
    let (a, b) = tokio::join!(open(config("a")), open(config("b")));
    a.commit(create("led", "x")).await.unwrap();
    let follower = if a.leadership().borrow().is_self { &b } else { &a };
    let member = Served::on(follower).await;
    let value = "x".repeat(1 << 20);
    for number in 0..33 {
        member.put(&format!("large/{number}"), &value).await;
    }
    let clear = DeleteRangeRequest { key: "large/".into(), range_end: "large0".into(), prev_kv: true };
    let both = all_of(vec![op(super::Op::RequestDeleteRange(clear)), op(super::Op::RequestPut(put("count", "x")))]);
    let answer = member.kv().max_decoding_message_size(usize::MAX).txn(both).await.unwrap().into_inner();
    let Some(Answer::ResponseDeleteRange(deleted)) = &answer.responses[0].response else { panic!("no deletion") };
    assert_eq!(deleted.prev_kvs.iter().map(|kv| kv.value == value).collect::<Vec<_>>(), [true; 33]);
    let left = member.range(all()).await;
    assert_eq!((keys(&left), left.kvs[0].version), (vec!["count".to_owned()], 1));
    member.close().await;
    tokio::join!(a.close(), b.close());
}

#[tokio::test]
async fn a_renewal_finds_the_next_leader_when_the_old_one_falls_silent() {
    let group = Group::of(&["a", "b", "c"]).await;
    let leader = group.leader().await;
    let others: Vec<&String> = group.stores.keys().filter(|name| **name != leader).collect();
    let member = Served::on(&group.stores[others[0]]).await;
    member.grant(1, 4).await;
    let cut = LinkFaults { cut: true, ..LinkFaults::default() };
    for other in others {
        group.network.disturb(&Group::address(&leader), &Group::address(other), cut);
    }
    assert_eq!(member.renew(1).await, 4);
    group.network.heal();
    member.close().await;
    group.close().await;
}

#[tokio::test]
async fn a_member_that_lags_knows_the_newest_roles_and_tokens() {
    let group = Group::patient(&["a", "b", "c"]).await;
    let leader = group.leader().await;
    let other = group.stores.keys().find(|name| **name != leader).unwrap();
    let (ahead, behind) = (Served::on(&group.stores[&leader]).await, Served::on(&group.stores[other]).await);
    let auth = |served: &Served| AuthClient::new(served.channel.clone());
    ahead.guard().await;
    let root = behind.login("root", "secret").await.unwrap();
    let slow = LinkFaults { delay: Duration::from_millis(20), ..LinkFaults::default() };
    let (from, to) = (Group::address(&leader), Group::address(other));
    let cut = || group.network.disturb(&from, &to, LinkFaults { cut: true, ..slow });

    cut();
    auth(&ahead).role_add(by(&root, AuthRoleAddRequest { name: "new".to_owned() })).await.unwrap();
    group.network.disturb(&from, &to, slow);
    let role = auth(&behind).role_get(by(&root, AuthRoleGetRequest { role: "new".to_owned() })).await;
    assert_eq!(role.unwrap().into_inner().perm, []);

    cut();
    let (name, password) = ("root".to_owned(), "other".to_owned());
    let change = AuthUserChangePasswordRequest { name, password, hashed_password: String::new() };
    auth(&ahead).user_change_password(by(&root, change)).await.unwrap();
    let root = ahead.login("root", "other").await.unwrap();
    group.network.disturb(&from, &to, slow);
    behind.kv().put(by(&root, put("k", "v"))).await.unwrap();
    ahead.close().await;
    behind.close().await;
    group.close().await;
}

#[tokio::test]
async fn a_watch_that_requires_a_leader_ends_without_one_however_much_it_asks() {
    let group = Group::of(&["a", "b", "c"]).await;
    let member = Served::on(&group.stores["a"]).await;
    member.put("k", "v").await;
    let progress = WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };
    let mut request = tonic::Request::new(futures::stream::unfold(progress, |progress| async move {
        Clock::real().sleep(Duration::from_millis(100)).await;
        Some((progress.clone(), progress))
    }));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut answers = member.watch().watch(request).await.unwrap().into_inner();
    group.network.isolate(&Group::address("a"));
    eventually("the end of the stream", async || {
        answers.message().await.is_err_and(|end| end.message() == "etcdserver: no leader")
    })
    .await;
    drop(answers);
    member.close().await;
    group.close().await;
}

#[tokio::test]
async fn leadership_moves_where_it_is_sent_and_a_lease_gets_its_full_time_again() {
    let group = Group::patient(&["a", "b", "c"]).await;
    let leader = group.settled_leader().await;
    let other = group.stores.keys().find(|name| **name != leader).unwrap().clone();
    let (from, to) = (Served::on(&group.stores[&leader]).await, Served::on(&group.stores[&other]).await);
    // The group's long election timeout would raise a shorter TTL.
    from.grant(1, 8).await;
    from.put_with("k", 1).await;
    eventually("three seconds of the lease have passed", async || from.time_to_live(1).await.ttl < 5).await;
    let target_id = group.stores[&other].status().member;
    let mut follower = MaintenanceClient::new(to.channel.clone());
    let refused = follower.move_leader(MoveLeaderRequest { target_id }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: not leader");
    let mut maintenance = MaintenanceClient::new(from.channel.clone());
    let refused = maintenance.move_leader(MoveLeaderRequest { target_id: 1 }).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: bad leader transferee");
    let begun = Clock::real().now();
    maintenance.move_leader(MoveLeaderRequest { target_id }).await.unwrap();
    let told = follower.status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(told.leader, target_id);
    eventually("the new leader counts from the beginning", async || to.time_to_live(1).await.ttl >= 5).await;
    eventually("the lease ends", async || keys(&to.range(all()).await).is_empty()).await;
    assert!((Clock::real().now() - begun).as_secs() >= 8, "it ended early");
    from.close().await;
    to.close().await;
    group.close().await;
}
