//! A member that needs a checkpoint, and is away or loses its connection meanwhile. Time is simulated.

use std::time::Duration;

use quorate_env::Clock;
use quorate_raft_store::LinkFaults;

use crate::group::all_agree;
use crate::sealing::sealing;
use crate::support::{Group, checkpoints_installed, create, eventually, metric};

const VALUE_BYTES: usize = 256 << 10;
const VALUES: usize = 48;
const STATE_BYTES: u64 = (VALUES * VALUE_BYTES) as u64;

/// A group, its leader, and a dead member for which the log does not go back far enough.
async fn left_behind() -> (Group, String, String) {
    let mut group = Group::with_checkpoints(&["a", "b", "c"], 256 << 10).await;
    let leader = group.leader().await;
    let away = group.stores.keys().find(|name| **name != leader).unwrap().clone();
    group.kill(&away).await;
    let (store, value) = (&group.stores[&leader], "x".repeat(VALUE_BYTES));
    for number in 0..VALUES {
        store.commit(create(&number.to_string(), &value)).await.unwrap();
        Clock::real().sleep(Duration::from_millis(100)).await;
    }
    (group, leader, away)
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_is_resumed_where_its_connection_broke() {
    for is_sealed in [false, true] {
        let (mut group, leader, away) = left_behind().await;
        if is_sealed {
            group.sealings.insert(away.clone(), sealing(&[0], &[""]));
        }
        let metrics = group.stores[&leader].metrics();
        let sent = || metric(&metrics, "etcd_network_peer_sent_bytes_total");
        let (before, from, to) = (sent(), Group::address(&leader), Group::address(&away));
        let slow = LinkFaults { delay: Duration::from_millis(20), ..LinkFaults::default() };
        group.network.disturb(&from, &to, slow);
        group.restart(&away).await;
        let installed = || checkpoints_installed(&group.stores[&away].metrics());
        for quarters in [2, 3] {
            eventually("a part of it", async || sent() - before > STATE_BYTES * quarters / 4).await;
            group.network.disturb(&from, &to, LinkFaults { cut: true, ..slow });
            Clock::real().sleep(Duration::from_secs(5)).await;
            assert_eq!(installed(), 0);
            group.network.disturb(&from, &to, slow);
        }
        eventually("all of it", async || installed() == 1).await;
        assert!(sent() - before < STATE_BYTES * 5 / 4, "{} bytes for {STATE_BYTES}", sent() - before);
        all_agree(&group).await;
        group.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_does_not_cost_the_leader_one_checkpoint_after_another() {
    let (group, leader, _away) = left_behind().await;
    for number in 0..100 {
        group.stores[&leader].commit(create(&format!("small/{number}"), "x")).await.unwrap();
        Clock::real().sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(group.disks[&leader].checkpoints_made(), 1);
    group.close().await;
}
