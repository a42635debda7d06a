//! Default timers at any distance, failover without a timer, and members that must not be trusted. Time is simulated.

use std::time::Duration;

use quorate_env::{Clock, Env, Random, Scope};
use quorate_raft_store::{Config, Consistency, LinkFaults, Revision, Store, Timers, WatchEnd, WatchRange};

use crate::support::{Group, create, in_memory, within};

const MS: Duration = Duration::from_millis(1);
const NAMES: [&str; 3] = ["a", "b", "c"];

async fn apart(names: &[&str], round_trip: Duration) -> Group {
    let group = Group::configured(names, |config| config.timers = Timers::default()).await;
    for (one, other) in names.iter().flat_map(|one| names.iter().map(move |other| (one, other))) {
        group.network.set_round_trip(&Group::address(one), &Group::address(other), round_trip);
    }
    group
}

/// The leader and the others, once round trips are measured.
async fn settled(group: &Group) -> (String, Vec<String>) {
    Clock::real().sleep(Duration::from_secs(20)).await;
    let leader = group.leader().await;
    (leader.clone(), group.stores.keys().filter(|name| **name != leader).cloned().collect())
}

async fn time_of_a_write(store: &Store, key: &str) -> Duration {
    let started = Clock::real().now();
    store.commit(create(key, "x")).await.unwrap();
    Clock::real().now() - started
}

#[tokio::test(start_paused = true)]
async fn distant_members_with_slow_disks_serve_and_fail_over() {
    let mut group = apart(&NAMES, 300 * MS).await;
    for disk in group.disks.values() {
        disk.set_slow(160 * MS, Random::seeded(1));
    }
    let (leader, others) = settled(&group).await;
    let follower = group.stores[&others[0]].clone();
    let term = follower.status().term;
    for number in 0..5 {
        time_of_a_write(&follower, &format!("{number}")).await;
        follower.confirm(Consistency::Linearizable).await.unwrap();
    }
    assert_eq!(follower.status().term, term);
    let own = follower.timings().remove(&follower.status().member).unwrap();
    assert!(own.round_trips.values().all(|trip| *trip >= 300 * MS) && own.election_timeout >= 760 * MS, "{own:?}");
    group.network.unplug(&Group::address(&leader));
    group.kill(&leader).await;
    time_of_a_write(&follower, "after").await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_dial_elects_at_once_a_reset_alone_never_and_silence_by_the_timer() {
    let mut group = apart(&NAMES, 20 * MS).await;
    let (leader, others) = settled(&group).await;
    let term = group.stores[&leader].status().term;
    group.network.reset(&Group::address(&leader));
    Clock::real().sleep(2000 * MS).await;
    assert!(group.stores.values().all(|store| store.status().term == term));

    group.network.kill(&Group::address(&leader));
    let took = time_of_a_write(&group.stores[&others[0]], "killed").await;
    assert!(took <= (100 + 6 * 20) * MS, "{took:?}");
    group.kill(&leader).await;
    group.network.plug(&Group::address(&leader));
    group.restart(&leader).await;

    let (leader, others) = settled(&group).await;
    group.network.unplug(&Group::address(&leader));
    let took = time_of_a_write(&group.stores[&others[0]], "silent").await;
    assert!(took >= (160 + 2 * 20) * MS, "{took:?}");
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_commit_of_a_new_leader_does_not_wait_for_a_search_of_a_long_log() {
    let mut group = apart(&NAMES, 80 * MS).await;
    let (leader, others) = settled(&group).await;
    for number in 0..9000 {
        time_of_a_write(&group.stores[&leader], &format!("{number}")).await;
    }
    group.network.kill(&Group::address(&leader));
    let took = time_of_a_write(&group.stores[&others[0]], "killed").await;
    // Each step of the search would add a round trip.
    assert!(took < 8 * 80 * MS, "{took:?}");
    group.kill(&leader).await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_member_nearest_to_a_quorum_comes_to_lead() {
    let group = apart(&NAMES, 80 * MS).await;
    let (far, near) = settled(&group).await;
    group.network.set_round_trip(&Group::address(&near[0]), &Group::address(&near[1]), 2 * MS);
    assert_ne!(settled(&group).await.0, far);
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_reaches_only_a_minority_is_replaced() {
    let mut group = apart(&["a", "b", "c", "d", "e"], 2 * MS).await;
    let (leader, others) = settled(&group).await;
    group.kill(&others[3]).await;
    let cut = LinkFaults { cut: true, ..LinkFaults::default() };
    for other in &others[..2] {
        group.network.disturb(&Group::address(&leader), &Group::address(other), cut);
        group.network.disturb(&Group::address(other), &Group::address(&leader), cut);
    }
    time_of_a_write(&group.stores[&others[2]], "through the bridge").await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn late_answers_to_a_write_confirm_no_read_of_a_deposed_leader() {
    // At some moments the member's own periodic reads and writes would hide a stale read.
    for after in (0..10).map(|tenth| tenth * 100 * MS) {
        assert!(deposed_leader_reads_a_newer_write(after).await, "a stale read, with the partition after {after:?}");
    }
}

async fn deposed_leader_reads_a_newer_write(after: Duration) -> bool {
    let (group, clock) = (apart(&NAMES, 20 * MS).await, Clock::real());
    let (leader, others) = settled(&group).await;
    clock.sleep(after).await;
    let (address, started) = (Group::address(&leader), clock.now());
    let deposing = async {
        // The write is on its way. The first answer commits it, and the second arrives after the leader has announced that.
        clock.sleep(5 * MS).await;
        for (other, way_back) in others.iter().map(|other| Group::address(other)).zip([800 * MS, 850 * MS]) {
            group.network.set_round_trip(&address, &other, 2 * way_back);
            group.network.disturb(&address, &other, LinkFaults { cut: true, ..LinkFaults::default() });
        }
        time_of_a_write(&group.stores[&others[0]], "new").await;
        assert!(clock.now() < started + 700 * MS && group.stores[&leader].leadership().borrow().is_self);
        clock.sleep_until(started + 700 * MS).await;
        group.stores[&leader].get("new", Consistency::Linearizable).await.unwrap().0
    };
    let healing = async {
        clock.sleep_until(started + 900 * MS).await;
        for other in &others {
            group.network.set_round_trip(&address, &Group::address(other), 20 * MS);
        }
        group.network.heal();
    };
    let (_took, read, ()) = tokio::join!(time_of_a_write(&group.stores[&leader], "old"), deposing, healing);
    group.close().await;
    read.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_member_is_dismissed_even_after_the_leaders_death() {
    let mut group = apart(&NAMES, 2 * MS).await;
    let (leader, others) = settled(&group).await;
    let older = group.disks[&others[0]].after_power_cut();
    time_of_a_write(&group.stores[&others[0]], "acknowledged").await;
    Clock::real().sleep(200 * MS).await;
    group.kill(&others[0]).await;
    group.kill(&leader).await;
    group.disks.insert(others[0].clone(), older);
    group.restart(&others[0]).await;
    let why = Clock::real().timeout(5000 * MS, group.stores[&others[0]].dismissed()).await.unwrap().to_string();
    assert!(why.contains("it is an older copy"), "{why}");
    assert!(!group.stores[&others[1]].leadership().borrow().is_self, "its vote has counted");
    group.kill(&others[0]).await;
    let again = Store::open(group.config(&others[0]), Env::real(), Scope::root("again")).await.unwrap_err();
    assert_eq!(again.to_string(), why);
    group.restart(&leader).await;
    within(10_000 * MS, "a write", async || group.stores[&leader].commit(create("after", "x")).await.is_ok()).await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_remembers_across_a_crash_what_a_rolled_back_one_acknowledged() {
    let mut group = apart(&NAMES, 2 * MS).await;
    let (holder, others) = settled(&group).await;
    let (rolled_back, lagging) = (&others[0], &others[1]);
    group.kill(lagging).await;
    let older = group.disks[rolled_back].after_power_cut();
    time_of_a_write(&group.stores[&holder], "acknowledged").await;
    Clock::real().sleep(3000 * MS).await;
    group.kill(rolled_back).await;
    group.kill(&holder).await;

    group.disks.insert(rolled_back.clone(), older);
    group.restart(&holder).await;
    let store = Store::open(group.config(rolled_back), Env::real(), Scope::root("older")).await.unwrap();
    let why = Clock::real().timeout(5000 * MS, store.dismissed()).await.unwrap().to_string();

    assert!(why.contains("it is an older copy"), "{why}");
    store.close().await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_member_serves_no_local_read_and_no_watch() {
    // At the longer round trip, the store opens before a peer has answered.
    for (round_trip, leader_dies) in [(2, false), (2, true), (400, false), (400, true)] {
        let mut group = apart(&NAMES, round_trip * MS).await;
        let (leader, others) = settled(&group).await;
        let member = &others[0];
        time_of_a_write(&group.stores[member], "copied").await;
        // Closed in order, so that the copy has nothing to replay and could answer at once.
        group.stores.remove(member).unwrap().close().await;
        let older = group.disks[member].after_power_cut();
        group.restart(member).await;
        time_of_a_write(&group.stores[member], "acknowledged").await;
        Clock::real().sleep(2000 * MS).await;
        group.kill(member).await;
        if leader_dies {
            group.network.unplug(&Group::address(&leader));
            group.kill(&leader).await;
        }
        group.disks.insert(member.clone(), older);
        group.restart(member).await;

        let store = &group.stores[member];
        let mut watcher = store.watch(WatchRange::key("copied"), Revision(0)).unwrap();
        let (read, events) = tokio::join!(store.get("acknowledged", Consistency::Local), watcher.next());
        let refusal = read.unwrap_err().to_string();
        assert!(refusal.contains("it is an older copy"), "{refusal}");
        assert!(matches!(events, Err(WatchEnd::Closed)), "{events:?}");
        drop(watcher);
        group.close().await;
    }
}

async fn time_of_a_local_read(store: &Store) -> Duration {
    let started = Clock::real().now();
    store.get("key", Consistency::Local).await.unwrap();
    Clock::real().now() - started
}

#[tokio::test(start_paused = true)]
async fn a_member_that_crashed_ahead_of_its_disk_does_not_go_back() {
    for (round_trip, is_leader) in [(2, false), (2, true), (40, false), (40, true)] {
        let mut group = apart(&NAMES, round_trip * MS).await;
        let (leader, others) = settled(&group).await;
        let member = if is_leader { &leader } else { &others[0] };
        group.disks[member].set_stalled(true);
        time_of_a_write(&group.stores[member], "key").await;
        let (before, _) = group.stores[member].get("key", Consistency::Local).await.unwrap();
        assert!(before.is_some());

        // A halt awaits the stalled write, which must reach neither the peers nor the disk that the member restarts with.
        let lagging = group.disks[member].after_power_cut();
        group.network.unplug(&Group::address(member));
        group.disks[member].set_stalled(false);
        group.kill(member).await;
        lagging.set_stalled(false);
        group.disks.insert(member.clone(), lagging);
        group.network.plug(&Group::address(member));
        group.restart(member).await;

        let (after, _) = group.stores[member].get("key", Consistency::Local).await.unwrap();
        assert_eq!(after, before, "round trip of {round_trip} ms, leader: {is_leader}");
        group.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn local_reads_after_a_start_wait_for_a_quorum_only_briefly() {
    let alone = in_memory().await;
    assert_eq!(time_of_a_local_read(&alone).await, Duration::ZERO);
    alone.close().await;

    // How many peers are down, whether their hosts are silent, and the time of the first read in milliseconds.
    for (down, silent, expected) in [(0, false, 0..10), (2, false, 0..10), (1, true, 0..1000), (2, true, 1900..2100)] {
        let mut group = apart(&NAMES, 2 * MS).await;
        let (_leader, others) = settled(&group).await;
        let member = &others[0];
        group.stores.remove(member).unwrap().close().await;
        for peer in NAMES.iter().filter(|name| *name != member).take(down) {
            if silent {
                group.network.unplug(&Group::address(peer));
            }
            group.kill(peer).await;
        }
        group.restart(member).await;
        let took = time_of_a_local_read(&group.stores[member]).await;
        assert!(expected.contains(&took.as_millis()), "{down} down, silent: {silent}: {took:?}");
        group.close().await;
    }
}

#[tokio::test]
async fn etcds_directory_is_refused_and_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("member/wal")).unwrap();
    let refused = Store::open(Config::single("a", directory.path()), Env::real(), Scope::root("test")).await;
    assert!(refused.unwrap_err().to_string().contains("holds etcd's data"));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}
