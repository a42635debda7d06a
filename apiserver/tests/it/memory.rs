//! The memory budget of a small member, the limit of an object's size, and the reserves of connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::identity::Identity;
use quorate_env::{Clock, Env, Scope};
use quorate_raft_store::{Consistency, Op, Transaction};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::hostile::{http2, http2_as};
use crate::requests::{await_metric, metric};
use crate::tls::{connect_as, get, served_with};
use crate::world::{CONFIG_MAPS, World, configured};

const DEADLINE: Duration = Duration::from_secs(60);
const REVISIONS: &str = "/apis/apps/v1/namespaces/a/controllerrevisions";

/// A member of 256 MiB: 32 MiB of buffers, 64 MiB of work, 8 MiB for unauthenticated connections.
struct Small {
    pki: Arc<Pki>,
    address: SocketAddr,
    scope: Scope,
    world: World,
    _home: tempfile::TempDir,
}

impl Small {
    /// Every authenticated user may do everything in the namespace `a`.
    async fn start(max_connections: u32) -> Self {
        let home = tempfile::tempdir().unwrap();
        let config = configured(|config| {
            config.memory_bytes = 256 << 20;
            config.max_connections = max_connections;
            config.request_timeout = 10 * DEADLINE;
        });
        let (pki, address, scope, world) = served_with(&home.path().join("pki"), Env::real(), config).await;
        world.namespace("a").await;
        let binding = json!({
            "metadata": {"name": "all"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "Group", "name": "system:authenticated"}],
        });
        world.post("/apis/rbac.authorization.k8s.io/v1/namespaces/a/rolebindings", &binding).await.expect(201);
        let bound = async {
            while world.by(ann(), Method::GET, CONFIG_MAPS, &Value::Null).await.code != 200 {
                tokio::task::yield_now().await;
            }
        };
        Clock::real().timeout(DEADLINE, bound).await.unwrap();
        Self { pki, address, scope, world, _home: home }
    }

    async fn user(&self, name: &str) -> SendRequest<Full<Bytes>> {
        http2_as(&self.pki, self.address, &self.scope, Some(&self.pki.client(name, None).unwrap())).await
    }

    async fn gauge(&self, line: &str) -> usize {
        metric(&self.world, &format!("quorate_apiserver_{line}")).await.unwrap().parse().unwrap()
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

fn ann() -> Identity {
    Identity::new("ann", &[]).authenticated()
}

async fn open(sender: &mut SendRequest<Full<Bytes>>, path: &str) -> Response<Incoming> {
    let request = Request::get(format!("https://kubernetes{path}")).body(Full::default()).unwrap();
    sender.send_request(request).await.unwrap()
}

#[tokio::test]
async fn responses_that_are_not_read_fill_only_their_users_share() {
    let small = Small::start(100).await;
    small.world.config_map("c", &json!({"k": "x".repeat(1_000_000)})).await.expect(201);
    let (path, mut slow, mut unread) = (format!("{CONFIG_MAPS}/c"), small.user("ann").await, Vec::new());
    let refused = loop {
        match open(&mut slow, &path).await {
            response if response.status() == 200 => unread.push(response),
            response => break response,
        }
        assert!(unread.len() < 32, "more than the whole pool");
    };
    assert_eq!((refused.status().as_u16(), refused.headers()["retry-after"].as_bytes()), (429, &b"1"[..]));
    assert!(unread.len() >= 20 && small.gauge(r#"memory_used_bytes{pool="buffers"}"#).await >= 20_000_000);
    assert_eq!(small.gauge(r#"limit_refusals_total{limit="buffers"}"#).await, 1);
    assert_eq!(open(&mut small.user("bob").await, CONFIG_MAPS).await.status(), 200);
    assert_eq!(open(&mut http2(&small.pki, small.address, &small.scope).await, &path).await.status(), 200);
    drop(unread);
    let served = async { while open(&mut slow, &path).await.status() != 200 {} };
    Clock::real().timeout(DEADLINE, served).await.unwrap();
}

#[tokio::test]
async fn a_body_is_weighed_by_its_tree_and_heavy_ones_take_turns() {
    let small = Small::start(100).await;
    let revision = |objects| json!({"metadata": {"generateName": "r-"}, "revision": 1, "data": {"a": vec![json!({"a": 0}); objects]}});
    let path = format!("{REVISIONS}?dryRun=All");
    for objects in [15_000, 30_000] {
        let refused = small.world.by(ann(), Method::POST, &path, &revision(objects)).await.expect(413);
        assert!(refused.message().contains("this member's memory allows 10 MiB"), "{}", refused.message());
    }
    // Two of them exceed a user's share.
    let heavy = revision(8_000);
    let answers =
        futures::future::join_all([(); 3].map(|()| small.world.by(ann(), Method::POST, REVISIONS, &heavy))).await;
    assert!(answers.iter().all(|answer| matches!(answer.code, 201 | 429)) && answers[0].code == 201);
    small.world.post(&path, &revision(15_000)).await.expect(201);
    await_metric(&small.world, r#"quorate_apiserver_memory_used_bytes{pool="work"}"#, "0").await;
}

#[tokio::test(start_paused = true)]
async fn a_deep_object_is_not_a_hundred_times_longer_in_memory() {
    let world = World::new().await;
    let data = (0..100).fold(json!(vec![0; 20_000]), |inner, _| json!({"a": inner}));
    world.post(REVISIONS, &json!({"metadata": {"name": "r"}, "revision": 1, "data": data})).await.expect(201);
    for path in [REVISIONS.to_owned(), format!("{REVISIONS}/r")] {
        let yaml = world.call(Method::GET, &path, &[("accept", "application/yaml")], "").await.expect(200);
        assert!(yaml.body.len() < 100_000, "{}", yaml.body.len());
    }
    let (mut pretty, mut text) = (world.open(&format!("{REVISIONS}/r?pretty=1"), &[]).await.into_body(), Vec::new());
    while let Some(frame) = pretty.frame().await {
        let piece = frame.unwrap().into_data().unwrap();
        assert!(piece.len() < 128 << 10, "{}", piece.len());
        text.extend_from_slice(&piece);
    }
    assert!(text.len() > 4_000_000 && serde_json::from_slice::<Value>(&text).unwrap()["data"] == data);
}

#[tokio::test(start_paused = true)]
async fn what_defaulting_copies_counts_towards_the_limit() {
    let world = World::new().await;
    world.default_account("a").await;
    let spread = json!({"labelSelector": {}, "matchLabelKeys": ["a", "a", "a", "a"]});
    let pod = json!({
        "metadata": {"name": "p", "labels": {"a": "x".repeat(700_000)}},
        "spec": {"containers": [{"name": "c", "image": "i"}], "topologySpreadConstraints": [spread]},
    });
    let refused = world.post("/api/v1/namespaces/a/pods", &pod).await.expect(413);
    assert!(refused.message().ends_with("the limit is 3145728; make it smaller"), "{}", refused.message());
}

#[tokio::test(start_paused = true)]
async fn an_object_beyond_the_limit_does_not_grow_and_is_never_stuck() {
    const TEMPLATES: &str = "/api/v1/namespaces/a/replicationcontrollers";
    const ARGUMENTS: &str = "/spec/template/spec/containers/0/args";
    let world = World::new().await;
    let containers = json!([{"name": "c", "image": "i", "args": ["short"]}]);
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": containers}});
    let made = json!({"metadata": {"name": "r", "finalizers": ["a.io/b"]}, "spec": {"template": template}});
    world.post(TEMPLATES, &made).await.expect(201);
    // As an earlier release stored it.
    let (row, storage) =
        (world.server.registry().row("v1", "replicationcontrollers").cloned().unwrap(), world.server.storage());
    let stored = storage.get(&row.home, "a", "r", Consistency::Linearizable).await.unwrap().unwrap();
    let mut large = stored.object().unwrap().into_value();
    *large.pointer_mut(ARGUMENTS).unwrap() = json!(["short", "x".repeat(3_200_000)]);
    let value = row.record(&quorate_api::object::Object::from_value(large).unwrap());
    let then = vec![Op::Put { key: stored.key.clone(), value, ttl: None }];
    storage.commit(Transaction { then, ..Transaction::default() }).await.unwrap();

    let path = format!("{TEMPLATES}/r");
    world.merge(&path, &json!({"metadata": {"labels": {"more": "x"}}})).await.expect(413);
    world.merge(&format!("{path}/status"), &json!({"status": {"replicas": 1}})).await.expect(200);
    let shrink = json!([{"op": "remove", "path": format!("{ARGUMENTS}/0")}]);
    world.patch(&format!("{path}?fieldManager=new"), "application/json-patch+json", &shrink).await.expect(200);
    world.delete(&path, &json!({})).await.expect(200);
    world.merge(&path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    world.get(&path).await.expect(404);
}

#[tokio::test]
async fn unauthenticated_connections_share_one_total() {
    let small = Small::start(1000).await;
    let mut user = small.user("ann").await;
    assert_eq!(open(&mut user, CONFIG_MAPS).await.status(), 200);
    // Headers that each take one byte, and no end to them.
    let mut head = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    head.extend([0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0x3e, 0x80, 1, 0, 0, 0, 0, 1, 0x82, 0x87, 0x84]);
    head.extend([0x90; 15_997]);
    let (mut heavy, mut silent) = (Vec::new(), Vec::new());
    for _ in 0..10 {
        let mut stream = connect_as(&small.pki, small.address, None, &["h2"]).await;
        stream.write_all(&head).await.unwrap();
        heavy.push(stream);
    }
    let mut received = Vec::new();
    drop(Clock::real().timeout(DEADLINE, heavy[0].read_to_end(&mut received)).await.expect("the oldest is closed"));
    assert!(small.gauge("unauthenticated_evictions_total").await >= 1);
    for _ in 0..200 {
        silent.push(TcpStream::connect(small.address).await.unwrap());
    }
    assert_eq!(get(&small.pki, small.address, Some(&small.pki.admin().unwrap()), CONFIG_MAPS).await.0, 200);
    assert!(small.gauge(r#"memory_used_bytes{pool="unauthenticated"}"#).await <= 8 << 20);
    assert_eq!(open(&mut user, CONFIG_MAPS).await.status(), 200);
    drop(silent);
}

#[tokio::test]
async fn at_the_limit_of_connections_clients_are_told_and_the_reserves_remain() {
    let small = Small::start(16).await;
    let (pki, address, mut held) = (&small.pki, small.address, Vec::new());
    for index in 0..13 {
        let mut user = small.user(&format!("u{index}")).await;
        assert_eq!(open(&mut user, CONFIG_MAPS).await.status(), 200);
        held.push(user);
    }
    let (late, node) = (pki.client("late", None).unwrap(), pki.node_client("n").unwrap());
    let (code, answer) = get(pki, address, Some(&late), CONFIG_MAPS).await;
    assert!(code == 429 && answer.contains("retry-after: 1") && answer.contains("limit of connections"), "{answer}");
    assert_eq!(small.gauge(r#"limit_refusals_total{limit="connections"}"#).await, 1);
    assert_eq!(get(pki, address, Some(&late), "/readyz").await.0, 200);
    let mut lease = http2_as(pki, address, &small.scope, Some(&node)).await;
    assert_eq!(open(&mut lease, "/apis/coordination.k8s.io/v1/namespaces/a/leases/n").await.status(), 404);
    assert_eq!(open(&mut lease, CONFIG_MAPS).await.status(), 429);
    assert_eq!(get(pki, address, Some(&pki.admin().unwrap()), CONFIG_MAPS).await.0, 200);
    drop(held);
}
