//! Nodes and pods under a leader that stands still, cannot write, has a lagging cache or a wrong clock.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::{Value, json};

use super::leader::{Leader, conditions, job_spec};
use crate::plan::PatchKind;
use crate::testing::{Address, Fake, Place};

const START: &str = "2026-01-01T00:00:00Z";
const YEAR_MILLIS: i64 = 365 * 86_400_000;

fn node_address() -> Address {
    Address::new("", "nodes", "", "n")
}

fn add_node(leader: &Leader) {
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status});
    leader.fake.act(|world| world.create(node_address(), node).unwrap());
}

fn renew(leader: &Leader) {
    let address = Address::new("coordination.k8s.io", "leases", "kube-node-lease", "n");
    let time = k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime(leader.env.clock.wall());
    let lease = json!({"metadata": {"name": "n"}, "spec": {"renewTime": time}});
    let place = Place { address: address.clone(), subresource: String::new() };
    leader
        .fake
        .act(|world| world.patch(&place, PatchKind::Merge, &lease).or_else(|_| world.create(address, lease)).unwrap());
}

/// Lets time pass while the node renews its Lease.
async fn live(leader: &Leader, seconds: u64) {
    for _ in 0..seconds / 10 {
        renew(leader);
        leader.wait(10).await;
    }
}

fn set_taints(leader: &Leader, taints: &Value) {
    let place = Place { address: node_address(), subresource: String::new() };
    leader.fake.act(|world| world.patch(&place, PatchKind::Merge, &json!({"spec": {"taints": taints}})).unwrap());
}

fn add_pod(leader: &Leader) {
    let tolerations = json!([{"key": "k", "operator": "Exists", "tolerationSeconds": 100}]);
    let spec = json!({"nodeName": "n", "tolerations": tolerations});
    leader.create("", "pods", json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}));
}

fn was_marked(leader: &Leader) -> bool {
    let world = leader.fake.world();
    world.log.iter().any(|record| record.address.plural == "nodes" && record.object.to_string().contains("Unknown"))
}

/// A leader with one live node.
async fn started(upstream: impl FnOnce(&Fake) -> kube::Client) -> Leader {
    let fake = Fake::default();
    let leader = Leader::start_with(START, upstream(&fake), fake);
    add_node(&leader);
    live(&leader, 20).await;
    leader
}

/// Answers with `code` instead of the API wherever `intercepts` says so.
fn failing(fake: &Fake, code: u16, intercepts: impl Fn(&Request<Body>) -> bool + Send + 'static) -> kube::Client {
    let client = fake.client();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, fails) = (client.clone(), intercepts(&request));
        async move {
            let failure = || Response::builder().status(code).body(Body::empty()).unwrap();
            Ok::<_, Infallible>(if fails { failure() } else { client.send(request).await.unwrap() })
        }
    });
    kube::Client::new(service, "default")
}

/// Time jumps, and no task runs meanwhile.
async fn stall(seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn a_stall_does_not_count_against_a_node_and_its_later_silence_does() {
    let leader = started(Fake::client).await;
    assert_eq!(leader.list("leases").len(), 1, "a healthy cluster is not probed");
    stall(60).await;
    leader.wait(25).await;
    assert!(!was_marked(&leader));
    leader.wait(8).await;
    assert!(was_marked(&leader));
}

#[tokio::test(start_paused = true)]
async fn time_in_which_renewals_are_shed_does_not_count() {
    let is_shedding = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_shedding);
    let sheds = move |request: &Request<Body>| {
        flag.load(Ordering::Relaxed) && request.method() != Method::GET && request.uri().path().contains("/leases")
    };
    let leader = started(|fake| failing(fake, 429, sheds)).await;
    leader.wait(300).await;
    is_shedding.store(false, Ordering::Relaxed);
    leader.wait(15).await;
    assert!(!was_marked(&leader));
    leader.wait(10).await;
    assert!(was_marked(&leader));
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_forbids_the_probe_does_not_keep_dead_nodes_ready() {
    let leader = started(|fake| failing(fake, 403, |request| request.uri().path().contains("/leases/"))).await;
    leader.wait(32).await;
    assert!(was_marked(&leader));
}

#[tokio::test(start_paused = true)]
async fn a_lagging_watch_of_leases_marks_no_node() {
    for can_probe in [true, false] {
        let forbids = move |request: &Request<Body>| !can_probe && request.uri().path().ends_with("-probe");
        let leader = started(|fake| failing(fake, 403, forbids)).await;
        leader.fake.hold("leases");
        live(&leader, 200).await;
        assert!(!was_marked(&leader), "can_probe: {can_probe}");
        leader.fake.release("leases");
        leader.wait(45).await;
        assert!(was_marked(&leader), "can_probe: {can_probe}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_toleration_outlasts_stalls_clock_steps_and_time_without_a_leader() {
    let mut leader = started(Fake::client).await;
    add_pod(&leader);
    set_taints(&leader, &json!([{"key": "k", "effect": "NoExecute", "timeAdded": "2025-01-01T00:00:00Z"}]));
    live(&leader, 20).await;
    leader.replace(i64::MAX).await;
    live(&leader, 10).await;
    stall(600).await;
    leader.env.clock.set_offset(YEAR_MILLIS);
    live(&leader, 30).await;
    leader.env.clock.set_offset(-YEAR_MILLIS);
    live(&leader, 30).await;
    assert_eq!(leader.running(), ["p"]);
    live(&leader, 20).await;
    assert_eq!(leader.running(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn frequent_elections_do_not_postpone_an_eviction() {
    let mut leader = started(Fake::client).await;
    add_pod(&leader);
    set_taints(&leader, &json!([{"key": "k", "effect": "NoExecute"}]));
    for _ in 0..3 {
        live(&leader, 30).await;
        leader.replace(i64::MAX).await;
    }
    assert_eq!(leader.running(), ["p"]);
    live(&leader, 30).await;
    assert_eq!(leader.running(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn slow_commits_that_nodes_wait_for_do_not_keep_a_dead_node_ready() {
    let slow = |fake: &Fake| {
        let client = fake.client();
        let service = tower::service_fn(move |request: Request<Body>| {
            let client = client.clone();
            async move {
                if request.method() != Method::GET && request.uri().path().contains("/leases/") {
                    quorate_env::Clock::real().sleep(Duration::from_secs(3)).await;
                }
                Ok::<_, Infallible>(client.send(request).await.unwrap())
            }
        });
        kube::Client::new(service, "default")
    };
    let leader = started(slow).await;
    leader.wait(25).await;
    assert!(!was_marked(&leader));
    leader.wait(15).await;
    assert!(was_marked(&leader));
}

#[tokio::test(start_paused = true)]
async fn a_taint_that_only_the_cache_still_shows_evicts_nothing() {
    let leader = started(Fake::client).await;
    add_pod(&leader);
    set_taints(&leader, &json!([{"key": "k", "effect": "NoExecute"}]));
    live(&leader, 10).await;
    leader.fake.hold("nodes");
    set_taints(&leader, &Value::Null);
    live(&leader, 200).await;
    assert_eq!(leader.running(), ["p"]);
}

#[tokio::test(start_paused = true)]
async fn pods_of_a_missing_node_outlast_a_stall_and_a_lagging_watch() {
    let leader = Leader::start(START);
    add_pod(&leader);
    leader.wait(10).await;
    stall(60).await;
    leader.env.clock.set_offset(YEAR_MILLIS);
    leader.wait(10).await;
    leader.fake.hold("nodes");
    add_node(&leader);
    leader.wait(60).await;
    assert_eq!(leader.running(), ["p"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_clock_ends_no_job_and_deletes_no_token() {
    let leader = Leader::start(START);
    let spec = job_spec(json!({"activeDeadlineSeconds": 900, "ttlSecondsAfterFinished": 900}));
    leader.create(
        "batch",
        "jobs",
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}),
    );
    let data = json!({"expiration": k8s_openapi::ByteString(b"2026-01-01T00:15:00Z".to_vec())});
    let token = json!({"metadata": {"name": "t"}, "type": crate::objects::Secret::TYPE, "data": data});
    leader.wait(1).await;
    leader.fake.act(|world| world.create(Address::new("", "secrets", "kube-system", ""), token).unwrap());
    leader.wait(9).await;
    leader.env.clock.set_offset(YEAR_MILLIS);
    leader.wait(1).await;
    let touch = json!({"metadata": {"labels": {"touched": "yes"}}});
    let place = Place { address: Address::new("", "secrets", "kube-system", "t"), subresource: String::new() };
    leader.fake.act(|world| world.patch(&place, PatchKind::Merge, &touch).unwrap());
    leader.wait(800).await;
    assert_eq!((conditions(&leader.status("jobs")), leader.list("secrets").len()), (String::new(), 1));
    leader.wait(100).await;
    assert_eq!(leader.list("secrets").len(), 0);
    assert!(conditions(&leader.status("jobs")).contains("Failed=True/DeadlineExceeded"));
    leader.env.clock.set_offset(2 * YEAR_MILLIS);
    leader.wait(800).await;
    assert_eq!(leader.list("jobs").len(), 1);
    leader.wait(110).await;
    assert_eq!(leader.list("jobs").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_list_that_is_shed_is_retried_ever_more_slowly() {
    let (fake, lists) = (Fake::default(), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&lists);
    let sheds = move |request: &Request<Body>| {
        let is_list = request.uri().path() == "/api/v1/pods";
        counter.fetch_add(usize::from(is_list), Ordering::Relaxed);
        is_list
    };
    let leader = Leader::start_with(START, failing(&fake, 429, sheds), fake);
    leader.wait(60).await;
    let lists = lists.load(Ordering::Relaxed);
    assert!((10..60).contains(&lists), "{lists}");
}
