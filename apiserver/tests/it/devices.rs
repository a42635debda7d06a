//! No device is allocated twice: by a claim's status, and in a binding's transaction.

use futures::future::join_all;
use http::Method;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_env::Scope;
use serde_json::{Value, json};

use crate::binding_guards::{PODS, at_level, pod};
use crate::rights::{ann, grant};
use crate::world::{Answer, World, configured};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims";
const GANGS: &str = "/apis/guard.quorate.io/v1alpha1/namespaces/a/gangbindings";

/// Node `n` with the pool `d/p`, and the pods and claims `c0`….
async fn cluster(world: World, count: usize) -> World {
    let world = at_level(world).await;
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"pods": "100"}}});
    world.post("/api/v1/nodes", &node).await.expect(201);
    let part = |name: &str, amount: &str| json!({"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": {"memory": {"value": amount}}}]});
    let shared = json!({"name": "nic", "allowMultipleAllocations": true, "capacity": {"rate": {"value": "10G"}}});
    for (name, field, list) in [
        (
            "devices",
            "devices",
            json!([{"name": "one"}, shared, part("whole", "8"), part("left", "4"), part("right", "4")]),
        ),
        ("counters", "sharedCounters", json!([{"name": "gpu", "counters": {"memory": {"value": "8"}}}])),
    ] {
        let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 2});
        let slice =
            json!({"metadata": {"name": name}, "spec": {"driver": "d", "nodeName": "n", "pool": pool, field: list}});
        world.post("/apis/resource.k8s.io/v1/resourceslices", &slice).await.expect(201);
    }
    for name in (0..count).map(|index| format!("c{index}")) {
        let spec = json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}});
        world.post(CLAIMS, &json!({"metadata": {"name": name}, "spec": spec})).await.expect(201);
        pod(&world, &name, "app", json!({})).await.expect(201);
    }
    world
}

fn allocation(device: &str) -> Value {
    let mut result = json!({"request": "r", "driver": "d", "pool": "p", "device": device});
    if device == "nic" {
        result["shareID"] = json!("7d1f0e5e-0000-4000-8000-000000000000");
        result["consumedCapacity"] = json!({"rate": "4G"});
    }
    json!({"devices": {"results": [result]}})
}

async fn set(world: &World, index: usize, allocation: Value) -> Answer {
    world.merge(&format!("{CLAIMS}/c{index}/status"), &json!({"status": {"allocation": allocation}})).await
}

/// Binds each pod to `n`, with the claim of the same name.
async fn gang(world: &World, members: &[(usize, Value)]) -> Value {
    let (mut bindings, mut claims) = (Vec::new(), Vec::new());
    for (index, allocation) in members {
        let name = format!("c{index}");
        let uid = world.get(&format!("{CLAIMS}/{name}")).await.field("/metadata/uid");
        let pods = json!([{"name": name, "uid": world.get(&format!("{PODS}/{name}")).await.field("/metadata/uid")}]);
        claims.push(json!({"name": name, "uid": uid, "allocation": allocation, "pods": pods}));
        bindings
            .push(json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": {"name": "n"}}));
    }
    json!({"apiVersion": "guard.quorate.io/v1alpha1", "kind": "GangBinding", "bindings": bindings, "claims": claims})
}

#[tokio::test(start_paused = true)]
async fn members_that_race_hand_out_no_more_than_there_is() {
    let world = cluster(World::new().await, 8).await;
    let (store, env) = (world.server.storage().store().clone(), world.server.env().clone());
    let other = World::of(
        Server::start(configured(|_| {}), Services::default().routes(), store, env, Scope::root("beside")).unwrap(),
    );
    for (devices, winners) in [(["one", "one"], 1), (["nic", "nic"], 2), (["whole", "left"], 1), (["left", "right"], 2)]
    {
        let racing = (0..8).map(|index| set([&world, &other][index % 2], index, allocation(devices[index % 2])));
        let answers = join_all(racing).await;
        let refused = answers.iter().filter(|own| own.field("/details/causes/0/reason") == "DeviceAllocation");
        assert_eq!(8 - refused.count(), winners, "{devices:?}");
        for index in 0..8 {
            set(&world, index, Value::Null).await.expect(200);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_device_with_shares_is_not_allocated_whole() {
    let world = cluster(World::new().await, 2).await;
    set(&world, 0, allocation("nic")).await.expect(200);
    let whole = json!({"devices": {"results": [{"request": "r", "driver": "d", "pool": "p", "device": "nic"}]}});
    set(&world, 1, whole).await.expect(409);
}

#[tokio::test(start_paused = true)]
async fn a_gang_gets_all_its_devices_or_none() {
    let world = cluster(World::new().await, 3).await;
    set(&world, 2, allocation("one")).await.expect(200);
    let mut elsewhere = allocation("right");
    let term = json!({"matchExpressions": [{"key": "rack", "operator": "Exists"}]});
    elsewhere["nodeSelector"] = json!({"nodeSelectorTerms": [term]});
    let mut unready = allocation("right");
    unready["devices"]["results"][0]["bindingConditions"] = json!(["Attached"]);
    unready["devices"]["results"][0]["bindingFailureConditions"] = json!(["Failed"]);
    for (second, why) in [
        (allocation("one"), "device d/p/one is allocated to another claim"),
        (allocation("left"), "device d/p/left is allocated to another claim"),
        (allocation("whole"), "device d/p/whole needs counter gpu/memory: 12 would be used of 8"),
        (elsewhere, "its devices are not available on node \"n\""),
        (unready, "device \"right\" awaits condition \"Attached\""),
        (Value::Null, "the claim is not allocated"),
    ] {
        let refused = world.post(GANGS, &gang(&world, &[(0, allocation("left")), (1, second)]).await).await.expect(409);
        assert!(refused.message().ends_with(why), "{}", refused.message());
        assert_eq!(world.get(&format!("{CLAIMS}/c0")).await.field("/status/allocation"), Value::Null);
        assert_eq!(world.get(&format!("{PODS}/c0")).await.field("/spec/nodeName"), Value::Null);
    }
    world.post(GANGS, &gang(&world, &[(0, allocation("left")), (1, allocation("right"))]).await).await.expect(201);
    let claim = world.get(&format!("{CLAIMS}/c1")).await;
    assert_eq!(claim.field("/status/reservedFor/0/name"), "c1");
    assert_eq!(claim.field("/metadata/finalizers/0"), "resource.kubernetes.io/delete-protection");
    assert_eq!(world.get(&format!("{PODS}/c1")).await.field("/spec/nodeName"), "n");
}

#[tokio::test(start_paused = true)]
async fn a_binding_allocates_only_with_the_rights_to_the_claim() {
    let world = cluster(World::with_authority().await, 1).await;
    let body = gang(&world, &[(0, allocation("one"))]).await;
    for (verb, resource, code) in [
        ("create", "gangbindings", 403),
        ("update", "resourceclaims/status", 422),
        ("update", "resourceclaims/binding", 201),
    ] {
        grant(&world, verb, resource, &[]).await;
        ann(&world, Method::POST, GANGS, &body).await.expect(code);
    }
}
