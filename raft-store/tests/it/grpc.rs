//! Three members over mutual TLS on loopback, with RocksDB: what differs from the simulated group.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_env::Clock;
use quorate_raft_store::{Consistency, Range, Store};

use crate::support::{PATIENCE, checkpoints_installed, create, eventually, logged, outgrow_log};
use crate::tls_members::{Members, open_all, try_open};

async fn leader(stores: &BTreeMap<String, Store>) -> String {
    let mut found = None;
    eventually("a leader", async || {
        found = stores.iter().find(|(_, store)| store.leadership().borrow().is_self).map(|(name, _)| name.clone());
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_over_mutual_tls_survives_its_leader_and_sends_checkpoints() {
    logged();
    let members = Members::new(&["a", "b", "c"]);
    let mut stores = open_all(&members).await;
    for (name, store) in &stores {
        store.commit(create(name, "x")).await.unwrap();
        store.get(name.clone(), Consistency::Linearizable).await.unwrap().0.expect("its own write");
    }
    eventually("introductions", async || {
        let status = stores["a"].status();
        status.members.len() == 3
            && status.members.iter().all(|member| member.alive && member.zone == format!("zone-{}", member.name))
    })
    .await;

    let dead = leader(&stores).await;
    let clock = Clock::real();
    let killed = clock.now();
    let stopped = stores.remove(&dead).unwrap();
    let known = stopped.status().applied_index;
    stopped.halt().await;
    let survivor = stores.values().next().unwrap().clone();
    survivor.commit(create("after", "x")).await.unwrap();
    println!("writes resumed {:?} after the leader stopped", clock.now() - killed);

    outgrow_log(&stores, known).await;
    let back = try_open(members.config(&dead)).await.unwrap();
    back.wait_for_revision(survivor.head(), PATIENCE).await.unwrap();
    let (here, there) =
        (back.range(Range::default(), Consistency::Local), survivor.range(Range::default(), Consistency::Local));
    assert_eq!(here.await.unwrap(), there.await.unwrap());
    assert_eq!(back.head(), survivor.head());
    // It is counted a moment after it is seen.
    eventually("a checkpoint", async || checkpoints_installed(&back.metrics()) > 0).await;
    let known = back.status().applied_index;
    drop(survivor);
    back.halt().await;

    // A checkpoint whose receiver dies anywhere on its way is begun anew, and nothing of a half is kept.
    let survivor = stores.values().next().unwrap().clone();
    outgrow_log(&stores, known).await;
    let mut installed = 0;
    for cut_after in (0..10).map(|step| Duration::from_millis(4 * step)) {
        let back = try_open(members.config(&dead)).await.unwrap();
        // However far it comes.
        back.wait_for_revision(survivor.head(), cut_after).await.ok();
        let metrics = back.metrics();
        back.halt().await;
        installed += checkpoints_installed(&metrics);
    }
    let back = try_open(members.config(&dead)).await.unwrap();
    back.wait_for_revision(survivor.head(), PATIENCE).await.unwrap();
    let (here, there) =
        (back.range(Range::default(), Consistency::Local), survivor.range(Range::default(), Consistency::Local));
    assert_eq!(here.await.unwrap(), there.await.unwrap());
    eventually("a checkpoint", async || installed + checkpoints_installed(&back.metrics()) > 0).await;
    drop(survivor);
    back.close().await;
    for store in stores.into_values() {
        store.close().await;
    }
}
