//! The feed of the nodes' networks, as a node reads it.

use std::io::Read;

use http::Method;
use http_body_util::BodyExt;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use quorate_raft_store::{Numbering, Op, Transaction};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::world::World;

const FEED: &str = "/apis/network.quorate.io/v1/networkfeed?watch=true";

struct Subscriber {
    body: Body,
    unread: Vec<u8>,
}

impl Subscriber {
    async fn open(world: &World, after: &str) -> Self {
        Self { body: world.open(&format!("{FEED}&after={after}"), &[]).await.into_body(), unread: Vec::new() }
    }

    /// The next frame that has objects, with the start of each line and its object's name.
    async fn next(&mut self) -> (Value, Vec<String>) {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let header: Value = serde_json::from_slice(&self.unread[..end]).unwrap();
                let bytes = usize::try_from(header["bytes"].as_u64().unwrap_or(0)).unwrap();
                if self.unread.len() > end + bytes {
                    let payload = self.unread.drain(..=end + bytes).skip(end + 1).collect::<Vec<u8>>();
                    let mut text = String::from_utf8_lossy(&payload).into_owned();
                    if header["gzip"] == true {
                        text.clear();
                        flate2::read::GzDecoder::new(&payload[..]).read_to_string(&mut text).unwrap();
                    }
                    let named = |line: &str| {
                        let (start, object) = line.split_once(' ').unwrap();
                        format!("{start} {}", serde_json::from_str::<Value>(object).unwrap()["metadata"]["name"])
                    };
                    if !text.is_empty() {
                        return (header, text.lines().map(named).collect());
                    }
                    continue;
                }
            }
            self.unread.extend(self.body.frame().await.unwrap().unwrap().into_data().unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_hears_only_of_changed_content_and_resumes_or_starts_over() {
    let world = World::new().await;
    let node = async |name: &str| world.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect(201);
    node("one").await;
    let mut first = Subscriber::open(&world, "").await;
    assert_eq!(first.next().await.1, [r#"+nodes "one""#]);

    world.merge("/api/v1/nodes/one", &json!({"metadata": {"labels": {"team": "x"}}})).await.expect(200);
    node("two").await;
    let (header, lines) = first.next().await;
    assert_eq!(lines, [r#"+nodes "two""#]);
    world.delete("/api/v1/nodes/one", &Value::Null).await.expect(200);
    assert_eq!(first.next().await.1, [r#"-nodes "one""#]);

    let (resumed, lines) = Subscriber::open(&world, header["cursor"].as_str().unwrap()).await.next().await;
    assert_eq!((resumed["reset"] == true, lines), (false, vec![r#"-nodes "one""#.to_owned()]));
    assert_eq!(Subscriber::open(&world, "1.1").await.next().await.0["reset"], true);
    world.get(&format!("{FEED}&after=x")).await.expect(400);
    world.by(Identity::anonymous(), Method::GET, FEED, &Value::Null).await.expect(403);
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_no_snapshot_from_another_member_that_has_the_same_content() {
    let worlds = [World::new().await, World::new().await];
    let node = async |world: &World, name: &str| {
        world.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect(201).version()
    };
    node(&worlds[0], "one").await;
    let version: u64 = node(&worlds[1], "one").await.parse().unwrap();
    let (header, _) = Subscriber::open(&worlds[0], "").await.next().await;

    let mut moved = Subscriber::open(&worlds[1], header["cursor"].as_str().unwrap()).await;
    let first = moved.body.frame().await.unwrap().unwrap().into_data().unwrap();
    let bookmark: Value = serde_json::from_slice(&first).unwrap();
    assert!(bookmark["current"] == true && bookmark["revisions"]["nodes"].as_u64() >= Some(version), "{bookmark}");

    node(&worlds[1], "two").await;
    assert_eq!(moved.next().await.1, [r#"+nodes "two""#]);
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_no_snapshot_for_changes_from_before_the_first_subscriber() {
    let worlds = [World::new().await, World::new().await];
    let node = async |world: &World, name: &str| {
        world.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect(201);
    };
    node(&worlds[0], "one").await;
    let (before, _) = Subscriber::open(&worlds[0], "").await.next().await;
    for name in ["one", "two"] {
        node(&worlds[1], name).await;
    }

    let mut returned = Subscriber::open(&worlds[1], before["cursor"].as_str().unwrap()).await;
    let (header, lines) = returned.next().await;
    assert_eq!((header["reset"] == true, lines.last().unwrap().as_str()), (false, r#"+nodes "two""#));

    node(&worlds[1], "three").await;
    assert_eq!(returned.next().await.1, [r#"+nodes "three""#]);
}

#[tokio::test(start_paused = true)]
async fn only_nodes_that_cannot_resume_wait_for_each_other_s_snapshots() {
    let world = World::new().await;
    let clock = &world.server.env().clock;
    world.post("/api/v1/nodes", &json!({"metadata": {"name": "one"}})).await.expect(201);
    Subscriber::open(&world, "").await.next().await;
    let time_of_ten = async |after: &str| {
        let began = clock.now();
        for _ in 0..10 {
            assert_eq!(Subscriber::open(&world, after).await.next().await.1, [r#"+nodes "one""#]);
        }
        clock.now() - began
    };

    let new_nodes = time_of_ten("").await;
    let outdated_nodes = time_of_ten("1.1").await;

    assert!(new_nodes.is_zero(), "{new_nodes:?}");
    assert!(outdated_nodes > new_nodes);
}

#[tokio::test(start_paused = true)]
async fn a_node_s_last_bookmark_covers_the_last_moment_of_its_watch() {
    let world = World::bootstrapped(crate::world::configured(|_| {})).await;
    let before = world.post("/api/v1/nodes", &json!({"metadata": {"name": "one"}})).await.expect(201).version();
    let query = "watch=true&timeoutSeconds=10&allowWatchBookmarks=true&fieldSelector=metadata.name=one";
    let path = format!("/api/v1/nodes?{query}&resourceVersion={before}");
    let node = Identity::new("system:node:one", &["system:nodes"]).authenticated();
    let late_write = async {
        world.server.env().clock.sleep(std::time::Duration::from_millis(9900)).await;
        world.post("/api/v1/nodes", &json!({"metadata": {"name": "two"}})).await.expect(201).version()
    };
    let (watch, late) = tokio::join!(world.by(node, Method::GET, &path, &Value::Null), late_write);
    let reached: u64 = watch.json()["object"]["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
    assert!(reached >= late.parse().unwrap(), "{reached} is before {late}");
}

#[tokio::test]
async fn only_a_node_that_probes_a_crowded_member_gets_a_quiet_watch() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let (home, env) = (tempfile::tempdir().unwrap(), quorate_env::Env::real());
    let config = crate::world::configured(|config| config.max_connections = 10_000);
    let (_pki, address, scope, world) = crate::tls::served_with(&home.path().join("pki"), env.clone(), config).await;
    let watch = async |identity: &Identity, header: &str| {
        let query = "watch=true&timeoutSeconds=1&allowWatchBookmarks=true&fieldSelector=metadata.name=one";
        let request = http::Request::get(format!("/api/v1/nodes?{query}")).header(header, "true");
        let request = request.body(http_body_util::Empty::<bytes::Bytes>::new()).unwrap();
        let response = world.server.in_process(identity.clone(), None).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        (response.headers().contains_key("quorate-quiet"), response.into_body())
    };
    let node = Identity::new("system:node:one", &["system:nodes"]).authenticated();
    assert!(!watch(&node, "quorate-probed").await.0);

    let mut crowd = Vec::new();
    let crowded = async {
        loop {
            for _ in 0..100 {
                crowd.push(tokio::net::TcpStream::connect(address).await.unwrap());
            }
            if let (true, body) = watch(&node, "quorate-probed").await {
                return body;
            }
        }
    };
    let quiet = env.clock.timeout(std::time::Duration::from_secs(60), crowded).await.unwrap();
    assert!(crowd.len() >= 1000);
    assert!(!watch(&node, "other").await.0);
    assert!(!watch(&Identity::new("admin", &["system:masters"]), "quorate-probed").await.0);
    let events = String::from_utf8(quiet.collect().await.unwrap().to_bytes().into()).unwrap();
    assert_eq!(events.matches("BOOKMARK").count(), 2, "one after the initial state, and one at the end");
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_far_behind_lists_again_and_others_catch_up() {
    let world = World::bootstrapped(crate::world::configured(|_| {})).await;
    let before = world.post("/api/v1/nodes", &json!({"metadata": {"name": "one"}})).await.expect(201).version();
    let path =
        format!("/api/v1/nodes?watch=true&timeoutSeconds=1&fieldSelector=metadata.name=one&resourceVersion={before}");
    let first_event = async |identity: Identity| world.by(identity, Method::GET, &path, &Value::Null).await.json();
    let node = Identity::new("system:node:one", &["system:nodes"]).authenticated();
    world.merge("/api/v1/nodes/one", &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
    assert_eq!(first_event(node.clone()).await["type"], "MODIFIED");

    for batch in 0..3 {
        let put = |key| Op::Put { key: format!("filler/{batch}/{key}").into(), value: "x".into(), ttl: None };
        let filler =
            Transaction { compares: Vec::new(), then: (0..2000).map(put).collect(), numbering: Numbering::PerObject };
        world.server.storage().commit(filler).await.unwrap();
    }
    assert_eq!(first_event(node).await["object"]["code"], 410);
    assert_eq!(first_event(Identity::new("admin", &["system:masters"])).await["type"], "MODIFIED");
}
