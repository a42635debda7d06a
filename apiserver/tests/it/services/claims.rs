//! Claims, IPAddress objects and ServiceCIDRs: whatever happens to a write, what is held is what the services have.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_apiserver_registry::settings::Settings;
use quorate_apiserver_storage::key;
use quorate_raft_store::{Consistency, Range, prefix_end};
use serde_json::{Value, json};

use super::{DRY_RUN, SERVICES, create, ip, service};
use crate::identity::rooted_in;
use crate::world::World;

const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";
const CIDRS: &str = "/apis/networking.k8s.io/v1/servicecidrs";

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

async fn assert_nothing_leaked(world: &World) {
    let mut wanted = Vec::new();
    for service in items(&world.get("/api/v1/services").await.field("/items")) {
        let spec = &service["spec"];
        let holder = ["namespace", "name"].map(|part| service["metadata"][part].as_str().unwrap()).join("/");
        for ip in items(&spec["clusterIPs"]).iter().filter_map(Value::as_str) {
            wanted.extend([format!("ip/{ip} {holder}"), format!("object/{ip} {holder}")]);
        }
        let ports = items(&spec["ports"]).iter().map(|port| &port["nodePort"]).chain([&spec["healthCheckNodePort"]]);
        wanted.extend(ports.filter_map(Value::as_u64).map(|port| format!("port/{port} {holder}")));
    }
    let start = key::internal("allocations", "");
    let range = Range { start: start.clone(), end: prefix_end(&start), ..Range::default() };
    let claims = world.server.storage().page(range, Consistency::Linearizable).await.unwrap().items;
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let mut held: Vec<String> =
        claims.iter().map(|claim| format!("{} {}", &text(&claim.key)[start.len()..], text(&claim.value))).collect();
    for address in items(&world.get(ADDRESSES).await.field("/items")) {
        let parent = &address["spec"]["parentRef"];
        let [ip, namespace, name] =
            [&address["metadata"]["name"], &parent["namespace"], &parent["name"]].map(|part| part.as_str().unwrap());
        held.push(format!("object/{ip} {namespace}/{name}"));
    }
    wanted.sort();
    held.sort();
    assert_eq!(held, wanted);
}

async fn add_range(world: &World, name: &str, range: &str) {
    let cidr = json!({"metadata": {"name": name, "finalizers": ["example.com/hold"]}, "spec": {"cidrs": [range]}});
    world.post(CIDRS, &cidr).await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn a_range_of_services_is_refused_if_pods_have_addresses_in_it() {
    // An import has no pod network yet.
    add_range(&World::new().await, "imported", "10.244.0.0/16").await;
    let world = World::with_authority().await;
    let cidr = |range: &str| json!({"metadata": {"name": "more"}, "spec": {"cidrs": [range]}});
    for range in ["10.244.7.0/24", "10.240.0.0/12"] {
        let refusal = world.post(CIDRS, &cidr(range)).await.expect(403).message();
        assert!(refusal.contains(&format!("{range} overlaps the pod range 10.244.0.0/16")), "{refusal}");
    }
    add_range(&world, "more", "fd00::/112").await;
    let widen = async |range| {
        world.merge(&format!("{CIDRS}/more"), &json!({"spec": {"cidrs": ["fd00::/112", range]}})).await.code
    };
    assert_eq!([widen("10.244.0.0/24").await, widen("10.245.0.0/24").await], [403, 200]);
}

/// The sorted status codes of so many creates at once.
async fn race(world: &World, prefix: &str, count: usize, spec: &Value) -> Vec<u16> {
    let writes = (0..count).map(|index| async move { create(world, &format!("{prefix}{index}"), spec).await.code });
    let mut codes = join_all(writes).await;
    codes.sort_unstable();
    codes
}

#[tokio::test(start_paused = true)]
async fn failed_and_dry_writes_hold_nothing_and_free_nothing() {
    let world = World::new().await;
    let balanced = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"});
    let taken = create(&world, "s", &balanced).await.expect(201).field("/spec/healthCheckNodePort");
    create(&world, "s", &balanced).await.expect(409);
    create(&world, "Invalid", &balanced).await.expect(422);
    let ports = json!([{"name": "a", "port": 1}, {"name": "b", "port": 2, "nodePort": taken}]);
    create(&world, "half", &json!({"type": "NodePort", "ports": ports})).await.expect(422);
    world.post(DRY_RUN, &service("dry", &balanced)).await.expect(201);
    let (path, alias) =
        (format!("{SERVICES}/s"), json!({"spec": {"type": "ExternalName", "externalName": "a.example"}}));
    world.merge(&format!("{path}?dryRun=All"), &alias).await.expect(200);
    world.merge(&path, &json!({"spec": {"type": "ExternalName"}})).await.expect(422);
    world.delete(&path, &json!({"dryRun": ["All"]})).await.expect(200);
    assert_nothing_leaked(&world).await;
    for patch in [alias, json!({"metadata": {"finalizers": ["example.com/hold"]}, "spec": balanced})] {
        world.merge(&path, &patch).await.expect(200);
        assert_nothing_leaked(&world).await;
    }
    world.delete(&path, &Value::Null).await.expect(200);
    assert_nothing_leaked(&world).await;
    world.merge(&format!("{path}/status"), &json!({"metadata": {"finalizers": null}})).await.expect(200);
    world.get(&path).await.expect(404);
    assert_nothing_leaked(&world).await;
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_requests_for_one_thing_one_is_granted() {
    let world = World::new().await;
    assert_eq!(race(&world, "ip", 3, &json!({"type": "NodePort", "clusterIP": "10.96.0.7"})).await, [201, 422, 422]);
    let port = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30_007}]});
    assert_eq!(race(&world, "port", 3, &port).await, [201, 422, 422]);
    assert_nothing_leaked(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_range_is_extended_by_another_until_that_is_deleted() {
    let world = World::new().await;
    add_range(&world, "kubernetes", "10.96.0.0/27").await;
    assert_eq!(race(&world, "s", 32, &json!({})).await, [&[201; 30][..], &[500; 2]].concat());
    add_range(&world, "more", "10.200.0.0/24").await;
    assert_eq!(ip(&create(&world, "more", &json!({})).await.expect(201)).octets()[..3], [10, 200, 0]);
    for (ready, code) in [("False", 422), ("True", 201)] {
        let status = json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
        world.merge(&format!("{CIDRS}/more/status"), &status).await.expect(200);
        create(&world, "asked", &json!({"clusterIP": "10.200.0.1"})).await.expect(code);
    }
    world.delete(&format!("{CIDRS}/more"), &Value::Null).await.expect(200);
    assert_eq!(
        create(&world, "late", &json!({})).await.expect(500).message(),
        "Internal error occurred: failed to allocate a serviceIP for Service \"late\": range is full"
    );
    assert_nothing_leaked(&world).await;
    world.delete(SERVICES, &Value::Null).await.expect(200);
    assert_nothing_leaked(&world).await;
}

#[tokio::test(start_paused = true)]
async fn an_ip_address_of_a_user_reserves_it() {
    let world = World::new().await;
    add_range(&world, "kubernetes", "10.96.0.0/30").await;
    let reserved =
        json!({"metadata": {"name": "10.96.0.1"}, "spec": {"parentRef": {"resource": "gateways", "name": "g"}}});
    world.post(ADDRESSES, &reserved).await.expect(201);
    create(&world, "asked", &json!({"clusterIP": "10.96.0.1"})).await.expect(422);
    assert_eq!(race(&world, "s", 2, &json!({})).await, [201, 500]);
}

#[tokio::test(start_paused = true)]
async fn a_second_family_comes_and_goes() {
    let cluster =
        rooted_in(Settings { secondary_service_cidr: "fd00::/127".parse().ok(), ..Settings::default() }).await;
    let (world, path) = (&cluster.world, format!("{SERVICES}/s"));
    create(world, "s", &json!({"clusterIP": "10.96.0.7"})).await.expect(201);
    for (policy, ips) in [("RequireDualStack", json!(["10.96.0.7", "fd00::1"])), ("SingleStack", json!(["10.96.0.7"]))]
    {
        let changed = world.merge(&path, &json!({"spec": {"ipFamilyPolicy": policy}})).await.expect(200);
        assert_eq!(changed.field("/spec/clusterIPs"), ips);
        assert_nothing_leaked(world).await;
    }
    let six = create(world, "six", &json!({"ipFamilies": ["IPv6"]})).await.expect(201);
    assert_eq!(six.field("/spec/clusterIP"), "fd00::1");
    create(world, "respelled", &json!({"clusterIP": "FD00:0::1"})).await.expect(422);
    create(world, "half", &json!({"ipFamilyPolicy": "RequireDualStack"})).await.expect(500);
    assert_nothing_leaked(world).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_puts_back_what_is_deleted() {
    let cluster = rooted_in(Settings::default()).await;
    let (world, clock) = (&cluster.world, &cluster.world.server.env().clock);
    let (address, cidr) = (format!("{ADDRESSES}/10.96.0.1"), format!("{CIDRS}/kubernetes"));
    let shown = world.get(&address).await.expect(200).json();
    let stray =
        json!({"metadata": {"name": "10.96.0.2", "labels": shown["metadata"]["labels"]}, "spec": shown["spec"]});
    world.post(ADDRESSES, &stray).await.expect(201);
    for path in [&address, &cidr] {
        world.delete(path, &Value::Null).await.expect(200);
    }
    create(world, "thief", &json!({"clusterIP": "10.96.0.1"})).await.expect(422);
    let repaired = async {
        while world.get(&format!("{ADDRESSES}/10.96.0.2")).await.code == 200 {
            clock.sleep(Duration::from_secs(1)).await;
        }
    };
    clock.timeout(Duration::from_secs(90), repaired).await.unwrap();
    assert_nothing_leaked(world).await;
    assert_eq!(world.get(&cidr).await.field("/status/conditions/0/status"), "True");
}
