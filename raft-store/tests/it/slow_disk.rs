//! Disks that do not answer for a while. Time is simulated: it passes while nobody has anything to do.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_env::Random;
use quorate_raft_store::Store;

use crate::group::all_agree;
use crate::support::{Group, create, eventually};

/// Longer than a member must lead before it lets go for its disk's sake.
const SETTLED: Duration = Duration::from_secs(15);

async fn pass(time: Duration) {
    quorate_env::Clock::real().sleep(time).await;
}

async fn settled_group() -> Group {
    let group = Group::of(&["a", "b", "c"]).await;
    group.leader().await;
    pass(SETTLED).await;
    group
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_stalled_disk_lets_another_lead() {
    let group = settled_group().await;
    let leader = group.leader().await;
    let others: Vec<&Store> =
        group.stores.iter().filter(|(name, _)| **name != leader).map(|(_, store)| store).collect();
    group.disks[&leader].set_stalled(true);
    let mut number = 0;
    eventually("writes with another leader", async || {
        number += 1;
        let written = others[0].commit(create(&format!("{number}"), "x")).await;
        written.is_ok() && others.iter().any(|store| store.leadership().borrow().is_self)
    })
    .await;
    let successor = group.leader().await;
    group.disks[&leader].set_stalled(false);
    for number in 0..50 {
        group.stores[&leader].commit(create(&format!("after/{number}"), "x")).await.unwrap();
        pass(Duration::from_secs(1)).await;
    }
    assert_eq!(group.leader().await, successor, "leadership moved again for nothing");
    all_agree(&group).await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_is_always_slow_lets_another_lead_for_good() {
    let group = settled_group().await;
    let slow = group.leader().await;
    for (name, disk) in &group.disks {
        disk.set_slow(Duration::from_millis(if *name == slow { 1000 } else { 10 }), Random::seeded(7));
    }
    let number = AtomicU64::new(0);
    let write = async || {
        let key = format!("{}", number.fetch_add(1, Ordering::Relaxed));
        group.stores[&slow].commit(create(&key, "x")).await.unwrap();
    };
    eventually("another leader", async || {
        write().await;
        group.leader().await != slow
    })
    .await;
    let successor = group.leader().await;
    for _ in 0..100 {
        write().await;
        pass(Duration::from_secs(1)).await;
    }
    assert_eq!(group.leader().await, successor, "a slow disk leads again, or leadership moved for nothing");
    all_agree(&group).await;
    group.close().await;
}

#[tokio::test(start_paused = true)]
async fn members_whose_disks_all_stall_do_not_pass_leadership_round() {
    let group = settled_group().await;
    let term = group.stores["a"].leadership().borrow().term;
    let stall_all = |stalled| group.disks.values().for_each(|disk| disk.set_stalled(stalled));
    for round in 0..10 {
        // A write is under way, or no disk would have to answer.
        let writer = group.stores["a"].clone();
        let write = async { writer.commit(create(&format!("{round}"), "x")).await };
        let stall = async {
            stall_all(true);
            pass(Duration::from_secs(3)).await;
            stall_all(false);
            pass(Duration::from_secs(3)).await;
        };
        let (written, ()) = tokio::join!(write, stall);
        written.unwrap();
    }
    let changes = group.stores["a"].leadership().borrow().term - term;
    assert_eq!(changes, 0, "elections in a minute");
    all_agree(&group).await;
    group.close().await;
}
