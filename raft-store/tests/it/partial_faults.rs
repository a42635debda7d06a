//! Members that send heartbeats but complete no work. Time is simulated, so the bounds are exact.

use std::time::Duration;

use quorate_env::Clock;
use quorate_raft_store::{PartialFault, Store, Timers, VirtualIpReport};

use crate::group::all_agree;
use crate::support::{Group, eventually, metric, put, then, within};

const BOUND: Duration = Duration::from_secs(3);
const MEMBERS: [&str; 3] = ["a", "b", "c"];

async fn pass(seconds: u64) {
    Clock::real().sleep(Duration::from_secs(seconds)).await;
}

async fn settled(names: &[&str]) -> Group {
    let group = Group::configured(names, |config| config.timers = Timers::default()).await;
    group.settled_leader().await;
    pass(3).await;
    group
}

fn other<'a>(group: &'a Group, name: &str) -> &'a Store {
    group.stores.iter().find(|(other, _)| *other != name).unwrap().1
}

fn term(group: &Group) -> u64 {
    group.stores.values().map(|store| store.leadership().borrow().term).max().unwrap()
}

async fn writes_in_time(store: &Store) -> bool {
    matches!(Clock::real().timeout(BOUND, store.commit(then(vec![put("k", "v")]))).await, Ok(Ok(_)))
}

async fn recover(group: Group) {
    group.network.heal();
    eventually("no warning is left", async || group.stores.values().all(|store| store.health_warnings().is_empty()))
        .await;
    for store in group.stores.values() {
        assert!(writes_in_time(store).await);
    }

    all_agree(&group).await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_partial_fault_is_replaced_and_the_cause_is_named() {
    for fault in PartialFault::ALL {
        let group = settled(&MEMBERS).await;
        let leader = group.leader().await;
        let follower = other(&group, &leader);
        let name = follower.status().name;

        group.network.impair(&Group::address(&leader), Some(fault));
        assert!(writes_in_time(follower).await, "{fault:?}");
        assert_ne!(group.leader().await, leader, "{fault:?}");
        assert!(!group.stores[&leader].is_serving_leader(), "{fault:?}");

        let elected_in = term(&group);
        pass(10).await;
        assert_eq!(term(&group), elected_in, "{fault:?}");

        let cause = match fault {
            PartialFault::Inbound => format!("; connections from {name} to {leader} at {leader}:2380 fail"),
            PartialFault::Outbound => format!("; connections from {leader} to {name} at {name}:2380 fail"),
            PartialFault::LargeMessages => format!("large packets between {leader} and {name}"),
            PartialFault::BlockedRuntime => "request threads are blocked".to_owned(),
            PartialFault::HungApply => "does not apply".to_owned(),
        };
        let warnings = follower.health_warnings();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].starts_with(&format!("member {leader} is not ready")), "{warnings:?}");
        assert!(warnings[0].contains(&cause), "{warnings:?}");
        assert!(group.stores[&leader].problem().is_some_and(|problem| problem.contains(&cause)), "{fault:?}");
        assert_eq!(metric(&follower.metrics(), "store_member_ready"), 2);
        recover(group).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_all_members_share_causes_no_election() {
    for fault in [PartialFault::LargeMessages, PartialFault::BlockedRuntime, PartialFault::HungApply] {
        let group = settled(&MEMBERS).await;
        let before = term(&group);
        let follower = other(&group, &group.leader().await);

        for name in MEMBERS {
            group.network.impair(&Group::address(name), Some(fault));
        }
        assert!(!writes_in_time(follower).await, "{fault:?}");
        pass(12).await;
        assert!(follower.problem().is_some(), "{fault:?}: ready, only because its client has left");

        group.network.heal();
        eventually("ready without a client's write", async || follower.problem().is_none()).await;
        assert_eq!(term(&group), before, "{fault:?}");
        recover(group).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_faulty_follower_deposes_no_leader() {
    let group = settled(&MEMBERS).await;
    let before = term(&group);
    let leader = group.leader().await;
    let follower = other(&group, &leader);

    for fault in PartialFault::ALL {
        group.network.impair(&Group::address(&follower.status().name), Some(fault));
        writes_in_time(follower).await;
        assert!(writes_in_time(&group.stores[&leader]).await, "{fault:?}");
    }
    assert_eq!(term(&group), before);
    recover(group).await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_votes_for_the_last_sound_member() {
    let mut group = settled(&MEMBERS).await;
    let leader = group.leader().await;
    let dead = other(&group, &leader).status().name;
    group.kill(&dead).await;

    group.network.impair(&Group::address(&leader), Some(PartialFault::HungApply));
    assert!(writes_in_time(other(&group, &leader)).await);
    recover(group).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_failed_is_not_chosen_again_soon() {
    let mut group = settled(&MEMBERS).await;
    let failed = group.leader().await;
    group.network.impair(&Group::address(&failed), Some(PartialFault::Inbound));
    assert!(writes_in_time(other(&group, &failed)).await);
    group.network.heal();

    for _ in 0..3 {
        pass(3).await;
        assert!(group.stores[&group.settled_leader().await].transfer_leadership().await);
        let leader = group.settled_leader().await;
        assert_ne!(leader, failed);

        pass(1).await;
        group.kill(&leader).await;
        assert_ne!(group.leader().await, failed);
        group.restart(&leader).await;
    }
    recover(group).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_member_with_a_hung_log_reports_it() {
    let group = settled(&["a"]).await;
    let store = &group.stores["a"];

    group.disks["a"].set_stalled(true);
    assert!(!writes_in_time(store).await);
    eventually("it is not ready", async || store.problem().is_some_and(|problem| problem.contains("Raft log"))).await;

    group.disks["a"].set_stalled(false);
    recover(group).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_reports_a_problem_is_named_and_hands_over_but_still_answers() {
    let group = settled(&MEMBERS).await;
    let name = group.leader().await;
    let store = &group.stores[&name];

    store.report_problem("its key is retired", true);
    within(BOUND, "another member leads", async || group.leader().await != name).await;
    let warning = [format!("member {name} is not ready: its key is retired")];
    eventually("the others name it", async || other(&group, &name).health_warnings() == warning).await;
    assert!(writes_in_time(store).await);

    store.report_problem("its key is retired", false);
    recover(group).await;
}

#[tokio::test(start_paused = true)]
async fn leadership_goes_to_the_member_that_can_hold_the_virtual_ip() {
    let group = settled(&MEMBERS).await;
    let before = term(&group);
    let able = other(&group, &group.leader().await);
    let report = VirtualIpReport { address: "192.0.2.1".into(), ..VirtualIpReport::default() };

    for store in group.stores.values() {
        store.decline_leadership(Some("no link".into()));
        store.set_virtual_ip(report.clone());
    }
    pass(5).await;
    assert_eq!(term(&group), before);
    assert_eq!(able.health_warnings(), ["no member holds the virtual IP 192.0.2.1"]);

    able.decline_leadership(None);
    within(BOUND, "it leads", async || able.is_serving_leader()).await;
    able.set_virtual_ip(VirtualIpReport { held: true, ..report });
    recover(group).await;
}
