//! Anti-affinity and hard spread in the binding's transaction, and gangs of bindings.

use futures::future::join_all;
use quorate_apiserver_server::binding_guards::GuardMode;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_services::Services;
use quorate_apiserver_storage::Home;
use quorate_env::Scope;
use quorate_raft_store::{FEATURE_LEVEL, Op, Transaction};
use serde_json::{Value, json};

use crate::world::{Answer, World, configured};

pub(crate) const PODS: &str = "/api/v1/namespaces/a/pods";
const GANGS: &str = "/apis/guard.quorate.io/v1alpha1/namespaces/a/gangbindings";

pub(crate) async fn at_level(world: World) -> World {
    let store = world.server.storage().store();
    world.await_field("/version", "", |_| store.feature_level() == FEATURE_LEVEL).await;
    world.default_account("a").await;
    world
}

/// Nodes `n0`…, in the zones `z0` and `z1` by turns.
async fn cluster(nodes: usize) -> World {
    let world = at_level(World::new().await).await;
    for index in 0..nodes {
        let labels = json!({"host": format!("n{index}"), "zone": format!("z{}", index % 2)});
        let status = json!({"allocatable": {"cpu": "1", "pods": "500"}});
        let node = json!({"metadata": {"name": format!("n{index}"), "labels": labels}, "status": status});
        world.post("/api/v1/nodes", &node).await.expect(201);
    }
    world
}

/// Another API server on the same store, as another member is.
fn beside(world: &World, mode: GuardMode) -> World {
    let config = configured(|config| config.binding_guards = mode);
    let (store, env) = (world.server.storage().store().clone(), world.server.env().clone());
    World::of(Server::start(config, Services::default().routes(), store, env, Scope::root("beside")).unwrap())
}

pub(crate) async fn pod(world: &World, name: &str, app: &str, mut spec: Value) -> Answer {
    if spec["containers"].is_null() {
        spec["containers"] = json!([{"name": "c", "image": "i"}]);
    }
    world.post(PODS, &json!({"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})).await
}

pub(crate) fn avoiding(app: &str, key: &str) -> Value {
    let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}});
    json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

fn spreading(app: &str) -> Value {
    let selector = json!({"matchLabels": {"app": app}});
    json!({"topologySpreadConstraints": [
        {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector},
    ]})
}

fn binding(pod: &str, node: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": {"kind": "Node", "name": node}})
}

pub(crate) async fn bind(world: &World, pod: &str, node: &str) -> Answer {
    world.post(&format!("{PODS}/{pod}/binding"), &binding(pod, node)).await
}

async fn bind_gang(world: &World, bindings: &[Value]) -> Answer {
    world
        .post(GANGS, &json!({"apiVersion": "guard.quorate.io/v1alpha1", "kind": "GangBinding", "bindings": bindings}))
        .await
}

async fn bound(world: &World) -> usize {
    let (pods, _) = world.server.storage().all(&Home::new("", "pods"), "a").await.unwrap();
    pods.iter().filter(|pod| pod.field("spec.nodeName") != Some("")).count()
}

#[tokio::test(start_paused = true)]
async fn anti_affinity_is_symmetric_and_counts_every_placed_pod() {
    let world = cluster(3).await;
    pod(&world, "shy", "shy", avoiding("web", "zone")).await.expect(201);
    pod(&world, "web", "web", json!({})).await.expect(201);
    pod(&world, "direct", "web", json!({"nodeName": "n0"})).await.expect(201);
    let refused = bind(&world, "shy", "n2").await.expect(409);
    let why = "guard PodAntiAffinity: zone=z0 already has a pod that this pod's anti-affinity selects (app=web)";
    assert_eq!(refused.message(), format!("Operation cannot be fulfilled on pods/binding \"shy\": {why}"));
    assert_eq!(refused.field("/details/causes/0/reason"), "PodAntiAffinity");

    let relabel = async |app: &str| {
        world.merge(&format!("{PODS}/direct"), &json!({"metadata": {"labels": {"app": app}}})).await.expect(200)
    };
    relabel("other").await;
    bind(&world, "shy", "n2").await.expect(201);
    assert!(bind(&world, "web", "n0").await.expect(409).message().contains("whose anti-affinity selects this pod"));
    world.merge("/api/v1/nodes/n0", &json!({"metadata": {"labels": {"zone": "z9"}}})).await.expect(200);
    relabel("web").await;
    pod(&world, "shy2", "shy", avoiding("web", "zone")).await.expect(201);
    bind(&world, "shy2", "n0").await.expect(409);

    world.delete(&format!("{PODS}/shy"), &Value::Null).await.expect(200);
    bind(&world, "web", "n2").await.expect(409);
    world.merge(&format!("{PODS}/shy/status"), &json!({"status": {"phase": "Failed"}})).await.expect(200);
    bind(&world, "web", "n2").await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn spread_is_judged_on_the_state_at_commit() {
    let world = cluster(2).await;
    for name in ["s0", "s1", "s2", "s3", "s4"] {
        pod(&world, name, "s", spreading("s")).await.expect(201);
    }
    bind(&world, "s0", "n0").await.expect(201);
    let refused = bind(&world, "s1", "n0").await.expect(409).message();
    let why = "guard PodTopologySpread: zone=z0 would have 2 pods (app=s) and the emptiest domain 0; maxSkew is 1";
    assert!(refused.ends_with(why), "{refused}");
    // The first is valid only after the second.
    let (overtaking, overtaken) = tokio::join!(bind(&world, "s1", "n0"), bind(&world, "s2", "n1"));
    assert_eq!((overtaking.code, overtaken.code), (201, 201));
    bind(&world, "s3", "n0").await.expect(409);
    world.delete(&format!("{PODS}/s0"), &Value::Null).await.expect(200);
    bind(&world, "s3", "n0").await.expect(201);
    assert!(bind(&world, "s4", "absent").await.expect(409).message().contains("has no label zone"));
}

#[tokio::test(start_paused = true)]
async fn of_racing_bindings_through_two_servers_exactly_the_valid_ones_commit() {
    let world = cluster(8).await;
    let other = beside(&world, GuardMode::Enforce);
    for index in 0..48 {
        pod(&world, &format!("p{index}"), "web", avoiding("web", "host")).await.expect(201);
    }
    let servers = [&world, &other];
    let racing = (0..48).map(|index| async move {
        let node = format!("n{}", index / 6);
        (bind(servers[index % 2], &format!("p{index}"), &node).await.code, index / 6)
    });
    let answers = join_all(racing).await;
    let winners: Vec<usize> = answers.iter().filter(|(code, _)| *code == 201).map(|(_, node)| *node).collect();
    assert_eq!(winners, [0, 1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(answers.iter().filter(|(code, _)| *code == 409).count(), 40);
}

#[tokio::test(start_paused = true)]
async fn pods_bound_before_the_guards_began_count_and_the_modes_differ() {
    let world = cluster(1).await;
    let (off, audit) = (beside(&world, GuardMode::Off), beside(&world, GuardMode::Audit));
    pod(&world, "shy", "shy", avoiding("web", "host")).await.expect(201);
    for name in ["w0", "w1", "w2"] {
        pod(&world, name, "web", json!({})).await.expect(201);
    }
    bind(&off, "shy", "n0").await.expect(201);
    bind(&off, "w0", "n0").await.expect(201);
    // So the store is as an older version leaves it.
    let erase =
        Transaction { then: vec![Op::Delete { key: "local/-/guards/anchors".into() }], ..Transaction::default() };
    let before = world.server.storage().store().head();
    world.server.storage().commit(erase).await.unwrap();
    assert_eq!(world.server.storage().store().head(), before, "there was no state to erase");

    bind(&world, "w1", "n0").await.expect(409);
    let audited = bind(&audit, "w2", "n0").await.expect(201);
    assert!(audited.headers["warning"].to_str().unwrap().contains("pod w2: guard PodAntiAffinity"));
    let metrics = String::from_utf8(audit.get("/metrics").await.body.to_vec()).unwrap();
    assert!(metrics.contains("binding_violations_total{action=\"audited\",guard=\"PodAntiAffinity\"} 1\n"));
}

#[tokio::test(start_paused = true)]
async fn a_gang_is_bound_whole_or_not_at_all() {
    let world = cluster(2).await;
    let containers = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "600m"}}}]);
    for name in ["a", "b"] {
        pod(&world, name, "big", json!({"containers": containers})).await.expect(201);
        pod(&world, &format!("shy-{name}"), "shy", avoiding("shy", "host")).await.expect(201);
    }
    for (bindings, code, why) in [
        (vec![binding("a", "n0"), binding("b", "n0")], 409, "not enough cpu"),
        (vec![binding("shy-a", "n0"), binding("shy-b", "n0")], 409, "guard PodAntiAffinity"),
        (vec![binding("a", "n0"), binding("gone", "n1")], 404, "not found"),
        (vec![binding("a", "n0"), binding("a", "n1")], 400, "listed twice"),
        (vec![binding("a", "n0"); 501], 400, "1 to 500 bindings"),
    ] {
        let message = bind_gang(&world, &bindings).await.expect(code).message();
        assert!(message.contains(why), "{message}");
        assert_eq!(bound(&world).await, 0);
    }
    let all = [binding("a", "n0"), binding("b", "n1"), binding("shy-a", "n0"), binding("shy-b", "n1")];
    bind_gang(&world, &all).await.expect(201);
    assert_eq!(bound(&world).await, 4);
}

#[tokio::test(start_paused = true)]
async fn five_hundred_pods_of_sixteen_kibibytes_fit_one_transaction() {
    let world = cluster(2).await;
    let spec = json!({"containers": [{"name": "c", "image": "i", "args": ["x".repeat(16 << 10)]}]});
    let mut bindings = Vec::new();
    for index in 0..500 {
        pod(&world, &format!("p{index}"), "mpi", spec.clone()).await.expect(201);
        bindings.push(binding(&format!("p{index}"), "n0"));
    }
    bind_gang(&world, &bindings).await.expect(201);
    assert_eq!(bound(&world).await, 500);
}
