//! The short path of Lease renewals gives what the full path gives.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::config::ServerConfig;
use quorate_raft_store::{Config as StoreConfig, Disk, SimulatedDisk};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tower::ServiceExt;

use crate::world::World;

const SHORT: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const FULL: &str = "/apis/coordination.k8s.io/v1/namespaces/a/leases";

fn time(second: usize) -> String {
    format!("2026-01-01T00:00:{second:02}.000000Z")
}

async fn create(world: &World, collection: &str, name: &str) -> Value {
    let lease = json!({"metadata": {"name": name}, "spec": {"holderIdentity": name, "renewTime": time(0)}});
    world.post(collection, &lease).await.expect(201).json()
}

async fn batched(world: &World) -> usize {
    let metrics = String::from_utf8(world.get("/metrics").await.body.to_vec()).unwrap();
    metrics
        .lines()
        .find_map(|line| line.strip_prefix("quorate_apiserver_batched_renewals_total ")?.parse().ok())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_stores_what_a_write_stores_and_keeps_its_preconditions() {
    let world = World::with_authority().await;
    let mut stored = Vec::new();
    for collection in [SHORT, FULL] {
        let (mut lease, path) = (create(&world, collection, "n").await, format!("{collection}/n"));
        lease["spec"]["renewTime"] = time(1).into();
        world.put(&path, &lease).await.expect(200);
        lease["spec"]["renewTime"] = time(2).into();
        world.put(&path, &lease).await.expect(409);
        let renew = async |second| world.merge(&path, &json!({"spec": {"renewTime": time(second)}})).await.expect(200);
        renew(5).await;
        renew(6).await;
        world.merge(&path, &json!({"metadata": {"annotations": {"renewTime": time(6)}}})).await.expect(200);
        for second in [7, 8] {
            renew(second).await;
        }
        let mut answer = renew(3).await.json();
        assert_eq!(answer, world.get(&path).await.json());
        for field in ["namespace", "uid", "resourceVersion", "creationTimestamp"] {
            answer["metadata"][field].take();
        }
        answer["metadata"]["managedFields"][0]["time"].take();
        stored.push(answer);
    }
    assert_eq!((&stored[0], batched(&world).await), (&stored[1], 5));

    let (mut lease, path) = (world.get(&format!("{SHORT}/n")).await.json(), format!("{SHORT}/n"));
    lease["spec"]["renewTime"] = time(4).into();
    world.by(Identity::node("other"), Method::PUT, &path, &lease).await.expect(403);
    world.put(&format!("{path}?dryRun=All"), &lease).await.expect(200);
    assert_eq!(world.get(&path).await.field("/spec/renewTime"), time(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_renewals_from_one_version_one_wins_and_a_policy_sees_all() {
    let world = World::with_authority().await;
    let mut renewals = Vec::new();
    for number in 0..20 {
        let lease = create(&world, SHORT, &format!("n{number}")).await;
        for second in 1..=3 {
            let (mut own, world) = (lease.clone(), &world);
            own["spec"]["renewTime"] = time(second).into();
            renewals.push(async move { world.put(&format!("{SHORT}/n{number}"), &own).await });
        }
    }
    let answers = futures::future::join_all(renewals).await;
    assert!(answers.iter().all(|answer| [200, 409].contains(&answer.code)));
    let won: Vec<Value> = answers.iter().filter(|answer| answer.code == 200).map(|answer| answer.json()).collect();
    assert_eq!(won.len(), 20);
    for lease in won {
        assert_eq!(world.get(&format!("{SHORT}/{}", lease["metadata"]["name"].as_str().unwrap())).await.json(), lease);
    }

    world.merge(&format!("{SHORT}/n0"), &json!({"spec": {"renewTime": time(8)}})).await.expect(200);
    deny_updates(&world).await;
    let renewal = json!({"spec": {"renewTime": time(9)}});
    world.merge(&format!("{SHORT}/n0"), &renewal).await.expect(422);
}

async fn deny_updates(world: &World) {
    validate_updates(world, "false").await;
}

async fn validate_updates(world: &World, expression: &str) {
    let (group, metadata) = ("/apis/admissionregistration.k8s.io/v1", json!({"name": "p"}));
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["leases"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (kind, spec) in [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)] {
        world.post(&format!("{group}/{kind}"), &json!({"metadata": metadata, "spec": spec})).await.expect(201);
    }
}

struct Stream(mpsc::Sender<String>, Body);

impl Stream {
    /// For the Lease `n`, as its field manager. The error is the status code.
    async fn open(world: &World, node: &str, version: &str, first: String) -> Result<Self, u16> {
        Self::open_lease(world, node, "n", version, first).await
    }

    /// The streams of the new Leases `n0`, `n1` and so on.
    async fn open_many(world: &World, count: usize) -> Vec<Self> {
        let mut streams = Vec::new();
        for name in (0..count).map(|number| format!("n{number}")) {
            let version = create(world, SHORT, &name).await["metadata"]["resourceVersion"].take();
            streams.push(Self::open_lease(world, &name, &name, version.as_str().unwrap(), time(1)).await.unwrap());
        }
        streams
    }

    async fn open_lease(world: &World, node: &str, lease: &str, version: &str, first: String) -> Result<Self, u16> {
        let (times, mut queued) = mpsc::channel(1);
        times.send(first).await.unwrap();
        let frame = |time: String| Ok::<_, Infallible>(Frame::data(Bytes::from(time)));
        let body = StreamBody::new(futures::stream::poll_fn(move |context| {
            queued.poll_recv(context).map(|time| time.map(frame))
        }));
        let request =
            http::Request::patch(format!("{SHORT}/{lease}?resourceVersion={version}&fieldManager=kube-apiserver"));
        let request = request.header("content-type", "application/vnd.quorate.renewals").body(body).unwrap();
        let response = world.server.in_process(Identity::node(node), None).oneshot(request).await.unwrap();
        if !response.status().is_success() {
            return Err(response.status().as_u16());
        }
        let mut stream = Self(times, response.into_body());
        assert!(stream.frame().await.starts_with('+'));
        Ok(stream)
    }

    /// The frame that answers it.
    async fn renew(&mut self, time: String) -> String {
        self.0.send(time).await.unwrap();
        self.frame().await
    }

    /// Empty at the end.
    async fn frame(&mut self) -> String {
        let frame = self.1.frame().await.map(|frame| frame.unwrap().into_data().unwrap());
        String::from_utf8(frame.unwrap_or_default().into()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_renews_only_its_own_lease_and_ends_at_another_write_or_a_policy() {
    let (world, path) = (World::with_authority().await, format!("{SHORT}/n"));
    create(&world, SHORT, "n").await;
    let open = async |node, first| Stream::open(&world, node, &world.get(&path).await.version(), first).await;
    let renewed = async || world.get(&path).await.field("/spec/renewTime");
    let stale = Stream::open(&world, "n", "1", time(1)).await;
    let refusals = [open("other", time(1)).await, open("n", "x".repeat(27)).await, stale];
    assert_eq!((refusals.map(Result::err), renewed().await), ([403, 400, 409].map(Some), json!(time(0))));

    let mut stream = open("n", time(1)).await.unwrap();
    for second in [9, 2] {
        assert!(stream.renew(time(second)).await.starts_with('~'));
    }
    world.await_field(&path, "/spec/renewTime", |renewed| *renewed == time(2)).await;
    world.merge(&path, &json!({"metadata": {"annotations": {"a": "b"}}})).await.expect(200);
    assert!(stream.renew(time(3)).await.starts_with('~'));
    assert_eq!([stream.frame().await, stream.frame().await], ["-", ""]);
    assert_eq!(world.get(&path).await.field("/metadata/annotations/a"), "b");
    assert_eq!((renewed().await, batched(&world).await), (json!(time(2)), 3));

    // What was answered is written, also if its stream is dropped at once.
    assert!(open("n", time(7)).await.unwrap().renew(time(8)).await.starts_with('~'));
    world.await_field(&path, "/spec/renewTime", |renewed| *renewed == time(8)).await;

    assert_eq!(open("n", time(4)).await.unwrap().renew("\"".repeat(27)).await, "");
    let mut stream = open("n", time(5)).await.unwrap();
    deny_updates(&world).await;
    assert_eq!(stream.renew(time(6)).await, "");
    assert_eq!(renewed().await, time(5));
}

#[tokio::test(start_paused = true)]
async fn a_queued_renewal_is_reported_as_lost_when_the_disk_stalls() {
    let (disk, mut store) = (SimulatedDisk::default(), StoreConfig::in_memory("m1"));
    store.disk = Disk::Simulated(disk.clone());
    let world = World::bootstrapped_on(ServerConfig::default(), store).await;
    let version = create(&world, SHORT, "n").await["metadata"]["resourceVersion"].take();
    let mut stream = Stream::open(&world, "n", version.as_str().unwrap(), time(1)).await.unwrap();
    disk.set_stalled(true);
    assert!(stream.renew(time(2)).await.starts_with('~'));
    let (clock, answered) = (&world.server.env().clock, world.server.env().clock.now());
    assert_eq!([stream.frame().await, stream.frame().await], ["-", ""]);
    assert_eq!((clock.now() - answered).as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_stream_confirms_a_probe_only_while_the_member_is_ready() {
    let world = World::with_authority().await;
    let version = create(&world, SHORT, "n").await["metadata"]["resourceVersion"].take();
    let mut stream = Stream::open(&world, "n", version.as_str().unwrap(), time(1)).await.unwrap();
    let mut tag_at = async |second| {
        world.server.env().clock.sleep(Duration::from_secs(10)).await;
        stream.renew(time(second)).await.strip_prefix('~').unwrap().to_owned()
    };
    let probe = world.by(Identity::node("n"), Method::GET, "/readyz", &Value::Null).await.expect(200);
    assert_eq!(tag_at(2).await, probe.headers["quorate-probe-tag"].to_str().unwrap());
    world.server.begin_drain();
    assert_eq!(tag_at(3).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_member_with_late_heartbeats_refuses_new_nodes_but_not_one_that_restarts_or_returns() {
    let world = World::with_authority().await;
    let register = async |name: &str| {
        world.by(Identity::node(name), Method::POST, "/api/v1/nodes", &json!({"metadata": {"name": name}})).await
    };
    let renew = async |number| {
        world.merge(&format!("{SHORT}/n{number}"), &json!({"spec": {"renewTime": time(1)}})).await.expect(200);
    };
    register("old").await.expect(201);
    register("deleted").await.expect(201);
    world.delete("/api/v1/nodes/deleted", &Value::Null).await.expect(200);
    for number in 0..=150 {
        create(&world, SHORT, &format!("n{number}")).await;
    }
    // The others then wait for the next batch, and the stall comes before that.
    renew(0).await;
    let clock = &world.server.env().clock;
    let stall = async {
        clock.sleep(Duration::from_millis(10)).await;
        tokio::time::advance(Duration::from_millis(1200)).await;
    };
    tokio::join!(futures::future::join_all((1..=150).map(renew)), stall);

    assert!(register("new").await.expect(429).message().starts_with("the member is at its limit of nodes"));
    register("old").await.expect(409);
    register("deleted").await.expect(201);
    clock.sleep(Duration::from_secs(20)).await;
    register("new").await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn changed_leases_cost_no_other_renewal_of_their_batch() {
    let world = World::with_authority().await;
    let mut streams = Stream::open_many(&world, 20).await;
    for number in (0..20).step_by(2) {
        world.merge(&format!("{SHORT}/n{number}"), &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
    }

    for stream in &mut streams {
        assert!(stream.renew(time(2)).await.starts_with('~'));
    }

    for (number, stream) in streams.iter_mut().enumerate() {
        if number % 2 == 0 {
            assert_eq!(stream.frame().await, "-");
        } else {
            world.await_field(&format!("{SHORT}/n{number}"), "/spec/renewTime", |renewed| *renewed == time(2)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queued_renewals_that_commit_late_count_towards_a_full_member() {
    let world = World::with_authority().await;
    let mut streams = Stream::open_many(&world, 110).await;

    for stream in &mut streams {
        assert!(stream.renew(time(2)).await.starts_with('~'));
    }
    tokio::time::advance(Duration::from_millis(1200)).await;
    world.await_field(&format!("{SHORT}/n109"), "/spec/renewTime", |renewed| *renewed == time(2)).await;

    let node = json!({"metadata": {"name": "new"}});
    world.by(Identity::node("new"), Method::POST, "/api/v1/nodes", &node).await.expect(429);
}

#[tokio::test(start_paused = true)]
async fn late_heartbeats_that_a_policy_matches_count_too() {
    let (disk, mut store) = (SimulatedDisk::default(), StoreConfig::in_memory("m1"));
    store.disk = Disk::Simulated(disk.clone());
    let world = World::bootstrapped_on(ServerConfig::default(), store).await;
    validate_updates(&world, "true").await;
    for number in 0..110 {
        create(&world, SHORT, &format!("n{number}")).await;
    }

    let renew = async |number| {
        world.merge(&format!("{SHORT}/n{number}"), &json!({"spec": {"renewTime": time(1)}})).await.expect(200);
    };
    let stall = async {
        world.server.env().clock.sleep(Duration::from_millis(1200)).await;
        disk.set_stalled(false);
    };
    disk.set_stalled(true);
    tokio::join!(futures::future::join_all((0..110).map(renew)), stall);

    let node = json!({"metadata": {"name": "new"}});
    assert_eq!(batched(&world).await, 0);
    world.by(Identity::node("new"), Method::POST, "/api/v1/nodes", &node).await.expect(429);
}
