//! No two nodes share addresses, and no range is lost.

use std::time::Duration;

use quorate_apiserver_registry::pod_cidr;
use quorate_apiserver_registry::settings::PodFamilies;
use quorate_apiserver_storage::key;
use quorate_raft_store::{Numbering, Op, Transaction};
use serde_json::{Value, json};

use crate::world::{Answer, World, configured};

const NODES: &str = "/api/v1/nodes";

/// With room for four nodes.
async fn small() -> World {
    World::bootstrapped(configured(|config| config.cluster.pod_network.cidr = "10.244.0.0/22".parse().unwrap())).await
}

async fn create(world: &World, name: &str, range: Option<&str>) -> Answer {
    world.post(NODES, &json!({"metadata": {"name": name}, "spec": {"podCIDR": range}})).await
}

async fn delete(world: &World, name: &str) {
    world.delete(&format!("{NODES}/{name}"), &json!({})).await.expect(200);
}

async fn used(world: &World) -> usize {
    pod_cidr::usage(world.server.storage()).await.unwrap()[0].2
}

#[tokio::test(start_paused = true)]
async fn a_range_of_another_size_keeps_the_usual_ones_from_other_nodes() {
    let world = small().await;
    for (name, range) in [("large", "10.244.0.0/23"), ("one", "10.244.2.0/26"), ("two", "10.244.2.64/26")] {
        create(&world, name, Some(range)).await.expect(201);
    }
    for range in ["10.244.1.0/24", "10.244.1.0/25", "10.244.2.0/25", "10.244.2.0/24", "10.244.2.0/23", "10.0.0.0/8"] {
        create(&world, "other", Some(range)).await.expect(403);
    }
    create(&world, "large", Some("10.244.0.0/23")).await.expect(409);
    assert_eq!(create(&world, "usual", None).await.field("/spec/podCIDR"), "10.244.3.0/24");
    let mut left = Vec::new();
    for name in ["one", "two", "large"] {
        delete(&world, name).await;
        left.push(used(&world).await);
    }
    assert_eq!(left, [4, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_range_that_an_update_sets_is_taken_too() {
    let world = small().await;
    create(&world, "all", Some("10.244.0.0/22")).await.expect(201);
    assert_eq!(create(&world, "late", None).await.field("/spec/podCIDR"), Value::Null);
    let set = async || world.merge(&format!("{NODES}/late"), &json!({"spec": {"podCIDR": "10.244.1.0/24"}})).await;
    set().await.expect(403);
    delete(&world, "all").await;
    set().await.expect(200);
    create(&world, "other", Some("10.244.1.0/24")).await.expect(403);
}

#[tokio::test(start_paused = true)]
async fn a_range_without_a_node_is_held_for_a_time_and_kept_if_the_node_comes() {
    let world = small().await;
    let wait = |minutes| world.server.env().clock.sleep(Duration::from_mins(minutes));
    for (name, range) in [("returns", "10.244.0.0/24"), ("gone", "10.244.1.0/24")] {
        create(&world, name, Some(range)).await.expect(201);
        delete_ready(&world, name).await;
        create(&world, "other", Some(range)).await.expect(403);
    }
    create(&world, "returns", Some("10.244.0.0/24")).await.expect(201);
    create(&world, "gone", Some("10.9.0.0/24")).await.expect(201);
    wait(11).await;
    assert_eq!(used(&world).await, 1);
    create(&world, "other", Some("10.9.0.0/24")).await.expect(403);

    let range = pod_cidr::reserve(world.server.storage(), "comes").await.unwrap().to_string();
    pod_cidr::reserve(world.server.storage(), "never").await.unwrap();
    create(&world, "comes", Some(&range)).await.expect(201);
    assert_eq!(used(&world).await, 3);
    for _hour in 0..25 {
        tokio::time::advance(Duration::from_hours(1)).await;
    }
    wait(1).await;
    assert_eq!(used(&world).await, 2);
}

async fn ranges_soon(world: &World, name: &str) -> Value {
    world.server.env().clock.sleep(Duration::from_secs(6)).await;
    world.get(&format!("{NODES}/{name}")).await.field("/spec/podCIDRs")
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_range_gets_one_that_is_added_or_freed() {
    let world = small().await;
    create(&world, "all", Some("10.244.0.0/22")).await.expect(201);
    for name in ["deleted", "first", "second"] {
        create(&world, name, None).await.expect(201);
    }
    delete(&world, "deleted").await;
    assert_eq!(ranges_soon(&world, "first").await, Value::Null);
    pod_cidr::add(world.server.storage(), "10.245.0.0/24".parse().unwrap(), &[]).await.unwrap();
    assert_eq!(ranges_soon(&world, "first").await, json!(["10.245.0.0/24"]));
    assert_eq!(ranges_soon(&world, "second").await, Value::Null);
    delete(&world, "first").await;
    assert_eq!(ranges_soon(&world, "second").await, json!(["10.245.0.0/24"]));
}

#[tokio::test(start_paused = true)]
async fn an_update_gives_a_node_its_own_ipv6_range_and_no_other() {
    let ipv6 = "fd00::/56".parse().unwrap();
    for (families, ranges) in [
        (PodFamilies::DualStack(ipv6), json!(["10.244.1.0/24", "fd00:0:0:1::/64"])),
        (PodFamilies::Ipv6Only(ipv6), json!(["fd00:0:0:1::/64"])),
    ] {
        let world = World::bootstrapped(configured(|config| {
            config.cluster.pod_network.cidr = "10.244.0.0/23".parse().unwrap();
            config.cluster.pod_families = families;
        }))
        .await;
        for name in ["first", "second", "late"] {
            create(&world, name, None).await.expect(201);
        }
        world.merge(&format!("{NODES}/late"), &json!({"spec": {"podCIDR": "fd00::/64"}})).await.expect(403);
        delete(&world, "second").await;
        assert_eq!(ranges_soon(&world, "late").await, ranges);
    }
}

async fn delete_ready(world: &World, name: &str) {
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    world.merge(&format!("{NODES}/{name}/status"), &ready).await.expect(200);
    delete(world, name).await;
}

#[tokio::test(start_paused = true)]
async fn a_held_range_is_held_anew_by_a_join_and_never_refused_to_its_own_node() {
    let world = small().await;
    for range in ["10.244.0.0/24", "10.244.1.0/24", "10.244.0.0/24", "10.244.0.0/25"] {
        create(&world, "moves", Some(range)).await.expect(201);
        delete_ready(&world, "moves").await;
    }
    create(&world, "joins", Some("10.244.2.0/24")).await.expect(201);
    delete_ready(&world, "joins").await;
    pod_cidr::reserve(world.server.storage(), "joins").await.unwrap();
    world.server.env().clock.sleep(Duration::from_mins(11)).await;
    assert_eq!(used(&world).await, 1);
    create(&world, "other", Some("10.244.2.0/24")).await.expect(403);
}

#[tokio::test(start_paused = true)]
async fn the_ranges_of_older_nodes_are_recorded_afterwards() {
    let world = small().await;
    for (name, range) in [("large", "10.244.0.0/23"), ("updated", "10.244.2.0/24")] {
        create(&world, name, Some(range)).await.expect(201);
    }
    let ranges = [0, 1, 2].map(|third| key::internal("pod-cidr", &format!("10.244.{third}.0/24")));
    let then = ranges.into_iter().chain([key::internal("pod-cidr-of", "updated")]).map(|key| Op::Delete { key });
    let forget = Transaction { compares: Vec::new(), then: then.collect(), numbering: Numbering::PerObject };
    world.server.storage().commit(forget).await.unwrap();
    assert_eq!(used(&world).await, 0);
    for _twice in 0..2 {
        pod_cidr::backfill(world.server.storage()).await.unwrap();
        assert_eq!(used(&world).await, 3);
    }
    delete(&world, "large").await;
    delete(&world, "updated").await;
    assert_eq!(used(&world).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_range_that_older_nodes_share_is_kept_until_both_are_gone() {
    for (older, deleted_first, used_then) in
        [("10.244.0.0/24", "older", 1), ("10.244.0.0/24", "owner", 1), ("10.244.0.0/23", "owner", 2)]
    {
        let world = small().await;
        let storage = world.server.storage();
        create(&world, "older", Some(older)).await.expect(201);
        let then = [0, 1].map(|third| Op::Delete { key: key::internal("pod-cidr", &format!("10.244.{third}.0/24")) });
        let forget = Transaction { compares: Vec::new(), then: then.into(), numbering: Numbering::PerObject };
        storage.commit(forget).await.unwrap();
        create(&world, "owner", Some("10.244.0.0/24")).await.expect(201);

        let message = pod_cidr::backfill(storage).await.unwrap_err().message;
        assert!(message.starts_with("several nodes use the pod range 10.244.0.0/24 (older, owner)"), "{message}");
        delete(&world, deleted_first).await;
        create(&world, "third", Some("10.244.0.0/24")).await.expect(403);
        pod_cidr::backfill(storage).await.unwrap();
        assert_eq!(used(&world).await, used_then);
        delete(&world, if deleted_first == "older" { "owner" } else { "older" }).await;
        assert_eq!(used(&world).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_back_a_former_range_that_is_still_held() {
    let world = small().await;
    create(&world, "moves", Some("10.244.0.0/24")).await.expect(201);
    delete_ready(&world, "moves").await;
    create(&world, "moves", Some("10.244.1.0/24")).await.expect(201);
    delete(&world, "moves").await;
    create(&world, "moves", Some("10.244.0.0/24")).await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn ranges_outside_the_pod_network_do_not_overlap() {
    let world = small().await;
    create(&world, "first", Some("10.9.0.0/24")).await.expect(201);
    for range in ["10.9.0.128/25", "10.9.0.0/16"] {
        let refusal = create(&world, "other", Some(range)).await.expect(403).message();
        assert!(refusal.ends_with("overlaps 10.9.0.0/24 of another node; choose another range"), "{refusal}");
    }
    create(&world, "beside", Some("10.9.1.0/25")).await.expect(201);

    delete_ready(&world, "first").await;
    create(&world, "first", Some("10.9.0.0/25")).await.expect(201);

    let (one, two) =
        tokio::join!(create(&world, "one", Some("10.8.0.0/24")), create(&world, "two", Some("10.8.0.0/23")));
    assert_eq!((one.code.min(two.code), one.code.max(two.code)), (201, 403));
}

#[tokio::test(start_paused = true)]
async fn ipv6_ranges_outside_the_pod_network_do_not_overlap() {
    let families = PodFamilies::Ipv6Only("fd00::/56".parse().unwrap());
    let world = World::bootstrapped(configured(|config| config.cluster.pod_families = families)).await;
    create(&world, "first", Some("2001:db8::/64")).await.expect(201);
    for range in ["2001:db8::/64", "2001:db8::/80", "2001:db8::/48"] {
        let refusal = create(&world, "other", Some(range)).await.expect(403).message();
        assert!(refusal.ends_with("overlaps 2001:db8::/64 of node \"first\"; choose another range"), "{refusal}");
    }
    create(&world, "first", Some("2001:db8::/64")).await.expect(409);
    create(&world, "beside", Some("2001:db8:0:1::/64")).await.expect(201);

    let (one, two) =
        tokio::join!(create(&world, "one", Some("2001:db8:1::/64")), create(&world, "two", Some("2001:db8:1::/56")));
    assert_eq!((one.code.min(two.code), one.code.max(two.code)), (201, 403));
}
