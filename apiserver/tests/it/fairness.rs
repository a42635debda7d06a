//! Priority and fairness on a bootstrapped cluster.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{Method, Request, Response};
use http_body_util::Empty;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::settings::Settings;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::identity::rooted_in;
use crate::requests::{await_metric, metric};
use crate::world::{Answer, World};

const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
const LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const NODE_LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1";
const SCHEDULER_LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";

fn user(name: &str) -> Identity {
    Identity::new(name, &[]).authenticated()
}

fn admin() -> Identity {
    Identity::new("admin", &[quorate_apiserver_pki::identity::CLUSTER_ADMINS]).authenticated()
}

/// A request that holds its seat for as long as its answer is kept.
async fn unread(world: &World, identity: Identity) -> Response<Body> {
    let request = Request::get("/version").body(Empty::new()).unwrap();
    world.server.in_process(identity, None).oneshot(request).await.unwrap()
}

/// Time is paused: it passes only when every task has done what it can.
async fn pass(world: &World, seconds: u64) {
    world.server.env().clock.sleep(Duration::from_secs(seconds)).await;
}

async fn class(world: &World, identity: Identity, path: &str) -> [String; 2] {
    let headers = world.by(identity, Method::GET, path, &Value::Null).await.headers;
    let lists = [(world.get(SCHEMAS).await, "flowschema"), (world.get(LEVELS).await, "prioritylevel")];
    lists.map(|(list, what)| {
        let (items, uid) = (list.field("/items"), headers[format!("x-kubernetes-pf-{what}-uid")].to_str().unwrap());
        let found = items.as_array().unwrap().iter().find(|item| item["metadata"]["uid"] == uid).unwrap();
        found["metadata"]["name"].as_str().unwrap().to_owned()
    })
}

#[tokio::test(start_paused = true)]
async fn requests_are_classified_as_upstream_classifies_them() {
    let world = rooted_in(Settings::default()).await.world;
    for (identity, path, expected) in [
        (Identity::api_server(), "/api", ["exempt", "exempt"]),
        (Identity::anonymous(), "/readyz/ping", ["probes", "exempt"]),
        (Identity::anonymous(), "/readyzz", ["global-default", "global-default"]),
        (Identity::node("n1"), NODE_LEASE, ["system-node-high", "node-high"]),
        (Identity::node("n1"), "/api/v1/nodes/n1/status", ["system-node-high", "node-high"]),
        (Identity::node("n1"), "/api/v1/pods", ["system-nodes", "system"]),
        (user("system:kube-scheduler"), SCHEDULER_LEASE, ["system-leader-election", "leader-election"]),
        (user("system:kube-scheduler"), "/api/v1/pods", ["kube-scheduler", "workload-high"]),
        (Identity::controller("any"), "/api/v1/pods", ["kube-system-service-accounts", "workload-high"]),
        (Identity::service_account("a", "any"), SCHEDULER_LEASE, ["service-accounts", "workload-low"]),
        (Identity::controller("node-controller"), "/api/v1/nodes/n1/status", ["quorate-node-controller", "node-high"]),
        (admin(), NODE_LEASE, ["quorate-simulated-node-high", "node-high"]),
        (admin(), "/api/v1/events", ["quorate-administrators", "quorate-administrators"]),
        (Identity::new("in no group", &[]), "/api", ["catch-all", "catch-all"]),
    ] {
        assert_eq!(class(&world, identity, path).await, expected, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_seated_for_its_initial_events_but_not_for_ever() {
    const EXECUTING: &str =
        r#"apiserver_flowcontrol_current_executing_requests{flow_schema="exempt",priority_level="exempt"}"#;
    let world = World::new().await;
    for index in 0..8 {
        world.config_map(&format!("c{index}"), &json!({"k": "x".repeat(100_000)})).await.expect(201);
    }
    let idle = metric(&world, EXECUTING).await;
    let _unread = world.open("/api/v1/configmaps?watch=1", &[]).await;
    pass(&world, 1).await;
    assert_ne!(metric(&world, EXECUTING).await, idle);
    pass(&world, 5).await;
    assert_eq!(metric(&world, EXECUTING).await, idle);
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_shed_and_keeps_no_heartbeat_waiting() {
    let world = rooted_in(Settings::default()).await.world;
    let clock = &world.server.env().clock;
    let mut flood: FuturesUnordered<_> = (0..600).map(|_| unread(&world, user("flood"))).collect();
    let mut answers: Vec<_> = flood.by_ref().take_until(pass(&world, 1)).collect().await;
    let seated = answers.iter().filter(|answer| answer.status() == 200).count();
    assert_eq!((seated, flood.len()), (182, 300), "half of what its level can have, and a full queue");
    let shed = Answer::read(answers.pop().unwrap()).await.expect(429);
    assert_eq!(shed.body, "Too many requests, please try again later.\n");
    assert_eq!(shed.headers["retry-after"], "1");
    assert_eq!(unread(&world, user("neighbour")).await.status(), 200);

    let mut crowd: FuturesUnordered<_> = (0..300).map(|index| unread(&world, user(&format!("u{index}")))).collect();
    answers.extend(crowd.by_ref().take_until(pass(&world, 1)).collect::<Vec<_>>().await);
    assert!(!crowd.is_empty(), "every seat that can be borrowed is taken");
    let start = clock.now();
    for (identity, path) in [
        (Identity::node("n1"), NODE_LEASE),
        (Identity::node("n1"), "/api/v1/nodes/n1"),
        (user("system:kube-scheduler"), SCHEDULER_LEASE),
        (admin(), NODE_LEASE),
        (admin(), "/api/v1/nodes/n1"),
    ] {
        world.by(identity, Method::GET, path, &Value::Null).await.expect(404);
    }
    assert!(clock.now() - start < Duration::from_secs(1));

    assert!(flood.all(async |answer| answer.status() == 429).await);
    let labels = r#"flow_schema="global-default",priority_level="global-default""#;
    for (reason, count) in [("queue-full", "118"), ("time-out", "300")] {
        let line = format!(r#"apiserver_flowcontrol_rejected_requests_total{{{labels},reason="{reason}"}}"#);
        assert_eq!(metric(&world, &line).await.as_deref(), Some(count));
    }
    drop((crowd, answers));
    for gauge in ["inqueue_requests", "executing_seats"] {
        await_metric(&world, &format!("apiserver_flowcontrol_current_{gauge}{{{labels}}}"), "0").await;
    }
    assert_eq!(unread(&world, user("flood")).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_queued_request_is_shed_before_its_client_gives_up() {
    let world = rooted_in(Settings::default()).await.world;
    let clock = &world.server.env().clock;
    let mut flood: FuturesUnordered<_> = (0..200).map(|_| unread(&world, user("flood"))).collect();
    let _seated: Vec<_> = flood.by_ref().take_until(pass(&world, 1)).collect().await;
    for (query, seconds) in [("", 3), ("?timeout=4s", 1), ("?timeout=20s", 5)] {
        let start = clock.now();
        let shed = world.by(user("flood"), Method::GET, &format!("/version{query}"), &Value::Null).await.expect(429);
        assert_eq!(((clock.now() - start).as_secs(), shed.headers.contains_key("retry-after")), (seconds, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_schema_takes_effect_when_its_level_exists() {
    let world = rooted_in(Settings::default()).await.world;
    let rule = json!({
        "subjects": [{"kind": "User", "user": {"name": "ada"}}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    });
    let schema =
        json!({"metadata": {"name": "ada"}, "spec": {"priorityLevelConfiguration": {"name": "jail"}, "rules": [rule]}});
    let limited =
        json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
    let level = json!({"metadata": {"name": "jail"}, "spec": {"type": "Limited", "limited": limited}});
    for (path, object, reason, code) in [(SCHEMAS, schema, "NotFound", 200), (LEVELS, level, "Found", 429)] {
        world.post(path, &object).await.expect(201);
        pass(&world, 1).await;
        assert_eq!(world.get(&format!("{SCHEMAS}/ada")).await.field("/status/conditions/0/reason"), reason);
        assert_eq!(unread(&world, user("ada")).await.status(), code);
    }
}

#[tokio::test(start_paused = true)]
async fn defaults_come_back_unless_the_administrator_has_taken_them_over() {
    let world = rooted_in(Settings::default()).await.world;
    let [deleted, changed, taken] = ["catch-all", "probes", "system-nodes"].map(|name| format!("{SCHEMAS}/{name}"));
    let mut change = json!({"spec": {"matchingPrecedence": 77}});
    world.merge(&deleted, &change).await.expect(422);
    world.delete(&deleted, &Value::Null).await.expect(200);
    world.merge(&changed, &change).await.expect(200);
    change["metadata"] = json!({"annotations": {"apf.kubernetes.io/autoupdate-spec": "false"}});
    world.merge(&taken, &change).await.expect(200);
    pass(&world, 61).await;
    for (path, precedence) in [(deleted, 10_000), (changed, 2), (taken, 77)] {
        assert_eq!(world.get(&path).await.field("/spec/matchingPrecedence"), precedence, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_have_their_level_before_anything_is_stored() {
    let world = World::new().await;
    let _seat = unread(&world, Identity::node("n1")).await;
    let line = r#"apiserver_flowcontrol_dispatched_requests_total{flow_schema="system-nodes",priority_level="system"}"#;
    assert_eq!(metric(&world, line).await.as_deref(), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn the_dumps_tell_who_waits_and_who_executes() {
    let world = rooted_in(Settings::default()).await.world;
    let rows = async |table: &str| {
        let answer = world.get(&format!("/debug/api_priority_and_fairness/dump_{table}")).await.expect(200);
        let text = String::from_utf8_lossy(&answer.body).replace(' ', "");
        text.lines().filter_map(|line| line.strip_prefix("global-default,")).map(str::to_owned).collect::<Vec<_>>()
    };
    let now = world.server.env().clock.wall();
    let mut flood: FuturesUnordered<_> = (0..600).map(|_| unread(&world, user("flood"))).collect();
    let answers: Vec<_> = flood.by_ref().take_until(pass(&world, 1)).collect().await;
    assert_eq!(rows("priority_levels").await, ["1,false,false,300,182,182,118,0,0"]);
    assert_eq!(rows("queues").await, ["0,300,182,182,0.00915000ss,300,300,0.01500000ss"]);
    let (brief, detailed) = (rows("requests").await, rows("requests?includeRequestDetails=1").await);
    assert_eq!(brief[299], format!("global-default,0,299,flood,{now},1,0,0s,0001-01-01T00:00:00Z"));
    assert_eq!(
        detailed[300..],
        vec![format!("global-default,0,-1,flood,{now},1,0,0s,{now},flood,get,/version,,,,,"); 182]
    );
    drop((flood, answers));
    pass(&world, 1).await;
    assert_eq!(rows("requests").await, [""; 0]);
}
