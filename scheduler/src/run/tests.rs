use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use kube::client::Body;
use quorate_api::requests::CPU;
use serde_json::json;

use super::*;
use crate::devices::ClaimWrites;

type Answer = Response<UnsyncBoxBody<bytes::Bytes, Infallible>>;

fn pod(name: &str, uid: &str, node: &str, version: &str) -> PodInfo {
    let pod = json!({
        "metadata": {"name": name, "namespace": "a", "uid": uid, "resourceVersion": version, "labels": {"app": name}},
        "spec": {
            "schedulerName": "default-scheduler", "nodeName": node,
            "containers": [{"resources": {"requests": {"cpu": "3"}}}],
        },
    });
    PodInfo::from_json(&pod).unwrap()
}

fn node(name: &str) -> NodeInfo {
    let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "4", "pods": "9"}}});
    NodeInfo::from_json(&node).unwrap()
}

/// An API that answers each request as told; `None` never answers.
fn client(answer: impl Fn(&Request<Body>) -> Option<Answer> + Send + Sync + 'static) -> kube::Client {
    let answer = Arc::new(answer);
    let service = tower::service_fn(move |request: Request<Body>| {
        let answer = answer(&request);
        async move {
            match answer {
                Some(answer) => Ok::<_, Infallible>(answer),
                None => std::future::pending().await,
            }
        }
    });
    kube::Client::new(service, "default")
}

fn json_answer(code: u16, body: &Value) -> Answer {
    Response::builder().status(code).body(Full::new(bytes::Bytes::from(body.to_string())).boxed_unsync()).unwrap()
}

struct Stage {
    scheduler: Scheduler,
    scope: Scope,
}

/// A scheduler with a node of four CPUs and everything listed; its notes are never answered.
fn stage(client: kube::Client) -> Stage {
    let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1);
    let scope = Scope::root("test");
    let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
    let mut scheduler = Scheduler::new(Settings::new(client, metrics), env, &scope);
    scheduler.learn(Change::Node(Box::new(node("n"))));
    for source in Source::ALL {
        let keys = if source == Source::Nodes { vec![(String::new(), "n".to_owned())] } else { Vec::new() };
        scheduler.learn(Change::Listed(source, keys));
    }
    Stage { scheduler, scope }
}

impl Stage {
    fn learn(&mut self, pod: PodInfo) {
        self.scheduler.learn(Change::Pod(Box::new(pod)));
    }

    fn free(&self) -> i64 {
        self.scheduler.view.node("n").unwrap().free(CPU)
    }

    fn settle(&mut self, name: &str, outcome: Outcome) {
        let (pod, node) = (pod(name, name, "", "1"), "n".to_owned());
        self.scheduler.settle(Bound { pod, attempts: 1, node, outcome });
    }

    /// Decides on everything that may be tried now; returns how many bindings began.
    fn decide(&mut self) -> usize {
        let mut begun = 0;
        while self.scheduler.may_decide(0) {
            begun += usize::from(self.scheduler.decide().is_some());
        }
        begun
    }

    async fn pass(&mut self, time: Duration) {
        self.scheduler.env.clock.sleep(time).await;
        self.scheduler.queue.release(self.scheduler.env.clock.now());
    }

    async fn close(self) {
        assert!(self.scope.close(Duration::from_secs(5)).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_event_does_not_unplace_a_bound_pod() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("x", "x", "", "1"));
    assert_eq!((stage.decide(), stage.free()), (1, 1000));
    stage.settle("x", Outcome::Bound);
    // Our own condition patch, told after the binding was answered.
    stage.learn(pod("x", "x", "", "2"));
    assert_eq!((stage.decide(), stage.free()), (0, 1000));
    stage.learn(pod("x", "x", "n", "3"));
    stage.learn(pod("x", "x", "", "2"));
    assert_eq!((stage.decide(), stage.free()), (0, 1000));
    // A second binding that was refused has nothing to take away.
    stage.settle("x", Outcome::Refused("already assigned".to_owned()));
    assert_eq!(stage.free(), 1000);
    stage.pass(Duration::from_secs(60)).await;
    assert_eq!(stage.decide(), 0);
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_binding_frees_its_node_and_is_tried_again() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("x", "x", "", "1"));
    assert_eq!(stage.decide(), 1);
    stage.learn(pod("y", "y", "", "2"));
    assert_eq!(stage.decide(), 0, "no room beside an assumed pod");
    stage.settle("x", Outcome::Refused("no room".to_owned()));
    assert_eq!(stage.free(), 4000);
    stage.pass(Duration::from_secs(2)).await;
    assert_eq!(stage.decide(), 1, "one of both");
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_of_the_same_name_is_another_pod() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("x", "old", "n", "1"));
    stage.learn(pod("y", "y", "", "2"));
    assert_eq!(stage.decide(), 0);
    // The deletion in between was not told.
    let mut reborn = pod("x", "new", "", "5");
    Arc::make_mut(&mut reborn.requests).set(CPU, 1000);
    stage.learn(reborn);
    stage.pass(Duration::from_secs(2)).await;
    assert_eq!((stage.decide(), stage.free()), (2, 0));
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn what_frees_a_waiting_pod_wakes_it() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("x", "x", "n", "1"));
    let mut seeker = pod("seeker", "seeker", "", "2");
    Arc::make_mut(&mut seeker.requests).set(CPU, 500);
    let wanted = json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "wanted"}}}]}}});
    seeker.affinity = crate::constraint::PodAffinity::from_spec(wanted.as_object().unwrap(), "a");
    let zone = NodeInfo { labels: BTreeMap::from([("zone".to_owned(), "z".to_owned())]), ..node("n") };
    stage.scheduler.learn(Change::Node(Box::new(zone)));
    stage.learn(seeker);
    assert_eq!(stage.decide(), 0);
    stage.pass(Duration::from_secs(20)).await;
    let relabelled =
        PodInfo { labels: BTreeMap::from([("app".to_owned(), "wanted".to_owned())]).into(), ..pod("x", "x", "n", "3") };
    stage.learn(relabelled);
    assert_eq!(stage.decide(), 1);
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_device_claim_wakes_the_pod_that_lacked_it() {
    let mut stage = stage(client(|_| None));
    let spec =
        json!({"schedulerName": "default-scheduler", "resourceClaims": [{"name": "gpu", "resourceClaimName": "c"}]});
    stage.learn(PodInfo::from_json(&json!({"metadata": {"namespace": "a", "name": "p"}, "spec": spec})).unwrap());
    assert_eq!(stage.decide(), 0);
    stage.pass(Duration::from_secs(20)).await;

    let key = ("a".to_owned(), "c".to_owned());
    stage.scheduler.learn(Change::Claim(key.clone(), Claim::default()));
    assert!(!stage.scheduler.queue.has_active(), "a volume claim is of no use to it");

    let claim = json!({"metadata": {"namespace": "a", "name": "c"}});
    stage.scheduler.observe_devices(devices::Update::Put(crate::devices::Kind::Claims, key, claim));
    assert!(stage.scheduler.queue.has_active());
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_fate_is_asked_for() {
    let asked = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&asked);
    let client = client(move |request| {
        if request.method() == Method::POST {
            let status =
                json!({"kind": "Status", "status": "Failure", "code": 504, "reason": "Timeout", "message": "?"});
            return Some(json_answer(504, &status));
        }
        *counter.lock().unwrap() += 1;
        if *counter.lock().unwrap() == 1 {
            return Some(json_answer(
                503,
                &json!({"kind": "Status", "status": "Failure", "code": 503, "message": "?"}),
            ));
        }
        let found = json!({"metadata": {"name": "x", "uid": "x"}, "spec": {"nodeName": "n", "containers": []}});
        Some(json_answer(200, &found))
    });
    let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1);
    let outcome = bind::bind(&Client::new(client, env), &pod("x", "x", "", "1"), "n", ClaimWrites::default()).await;
    assert!(matches!(outcome, Outcome::Bound), "{outcome:?}");
    assert_eq!(*asked.lock().unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_binding_waits_for_retry_after_but_an_eviction_that_a_budget_refuses_does_not() {
    let throttled = client(|request| {
        let cause = json!({"reason": "DisruptionBudget", "message": "needs 2 healthy pods"});
        let refusal = json!({"message": "Cannot evict", "details": {"causes": [cause]}});
        let mut answer =
            json_answer(429, if request.uri().path().ends_with("/eviction") { &refusal } else { &Value::Null });
        answer.headers_mut().insert(http::header::RETRY_AFTER, 10.into());
        Some(answer)
    });
    let client = Client::new(throttled, Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1));
    let (pod, began) = (pod("x", "x", "", "1"), client.env().clock.now());
    let error = crate::api::evict(&client, &pod.key, &pod.uid, true).await.unwrap_err();
    assert_eq!((error.message(), client.env().clock.now()), ("needs 2 healthy pods", began));
    assert!(matches!(bind::bind(&client, &pod, "n", ClaimWrites::default()).await, Outcome::Refused(_)));
    assert!((10..=12).contains(&(client.env().clock.now() - began).as_secs()));
}

#[tokio::test(start_paused = true)]
async fn the_condition_of_an_unschedulable_pod_is_written_again_after_a_failure_and_a_conflict() {
    let patches = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&patches);
    let mut stage = stage(client(move |request| {
        let mut code = 200;
        if request.uri().path().ends_with("/status") {
            let mut count = counter.lock().unwrap();
            code = [503, 409].get(*count).copied().unwrap_or(200);
            *count += 1;
        }
        Some(json_answer(code, &json!({"metadata": {"uid": "y", "resourceVersion": "7"}})))
    }));

    stage.learn(pod("x", "x", "n", "1"));
    stage.learn(pod("y", "y", "", "2"));
    assert_eq!(stage.decide(), 0);
    stage.pass(Duration::from_secs(30)).await;
    assert_eq!(*patches.lock().unwrap(), 3);
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn of_the_messages_that_wait_for_one_pod_only_the_last_is_written() {
    let patches = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&patches);
    let mut stage = stage(client(move |request| {
        *counter.lock().unwrap() += usize::from(request.uri().path().ends_with("/status"));
        Some(json_answer(200, &json!({})))
    }));

    for nodes in 0..100 {
        stage.scheduler.reporter.unschedulable(&pod("x", "x", "", "1"), &format!("0/{nodes} nodes are available"));
    }
    stage.pass(Duration::from_secs(1)).await;
    assert_eq!(*patches.lock().unwrap(), 1);
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn notes_that_hang_hold_nothing_up() {
    let bound = Arc::new(tokio::sync::watch::Sender::new(0));
    let mut bindings = bound.subscribe();
    let object = |name: &str, cpu: &str| {
        json!({
            "metadata": {"name": name, "namespace": "a", "uid": name, "resourceVersion": "1"},
            "spec": {"schedulerName": "default-scheduler", "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
        })
    };
    let pods = [object("huge", "50"), object("huger", "60"), object("small", "1"), object("tiny", "1")];
    let client = client(move |request| {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        if query.contains("watch=") {
            let nothing = futures::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Infallible>>();
            return Some(Response::new(StreamBody::new(nothing).boxed_unsync()));
        }
        if path.ends_with("/binding") {
            bound.send_modify(|count| *count += 1);
            return Some(json_answer(201, &json!({"kind": "Status", "status": "Success"})));
        }
        if request.method() != Method::GET {
            return None;
        }
        let items = match path.rsplit('/').next().unwrap_or_default() {
            "pods" => json!(pods),
            "nodes" => json!([{"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "4", "pods": "9"}}}]),
            _ => json!([]),
        };
        let list = json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "9"}, "items": items});
        Some(json_answer(200, &list))
    });
    let (env, scope) = (Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1), Scope::root("test"));
    let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
    scope.spawn("scheduler", run(Settings::new(client, metrics), None, env.clone(), scope.child("scheduler")));
    // Both small pods stand behind the huge ones, whose conditions and events are never answered.
    let both = bindings.wait_for(|count| *count == 2);
    assert!(env.clock.timeout(Duration::from_millis(500), both).await.is_ok());
    assert!(scope.close(Duration::from_secs(5)).await.is_empty());
}

/// A scheduler on fixed lists, whose profile `buggy` overflows in scoring. Returns the bodies of its POSTs as they come.
fn run_with_buggy_profile(lists: Value, env: &Env, scope: &Scope) -> tokio::sync::watch::Receiver<Vec<Value>> {
    let (posts, seen) = tokio::sync::watch::channel(Vec::new());
    let (posts, lists) = (Arc::new(posts), Arc::new(lists));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (posts, lists) = (Arc::clone(&posts), Arc::clone(&lists));
        async move {
            let (head, body) = request.into_parts();
            if head.uri.query().is_some_and(|query| query.contains("watch=")) {
                return std::future::pending().await;
            }
            if head.method == Method::POST {
                let body: Value = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap();
                posts.send_modify(|posts| posts.push(body));
            }
            let items = lists.get(head.uri.path().rsplit('/').next().unwrap()).cloned().unwrap_or_else(|| json!([]));
            let list =
                json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "9"}, "items": items});
            Ok::<_, Infallible>(json_answer(200, &list))
        }
    });

    let metrics = Metrics::register(&prometheus::Registry::new()).unwrap();
    let mut buggy = Profile { name: "buggy".to_owned(), ..Profile::default() };
    buggy.weights.fill(i64::MAX);
    let profiles = vec![Profile::default(), buggy];
    let settings = Settings { profiles, ..Settings::new(kube::Client::new(service, "default"), metrics) };
    scope.spawn("scheduler", run(settings, None, env.clone(), scope.child("scheduler")));
    seen
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(debug_assertions), ignore = "its bug is an overflow, which only panics with overflow checks")]
async fn a_panic_holds_back_only_its_workload() {
    let object = |name: &str, mut spec: Value| {
        spec["containers"] = json!([{}]);
        json!({"metadata": {"name": name, "namespace": "a", "uid": name, "resourceVersion": "1"}, "spec": spec})
    };
    // A gang panics in the middle of a trial on the view, and a single pod in the pure choice.
    let member = json!({"schedulerName": "buggy", "schedulingGroup": {"podGroupName": "gang"}});
    let lists = json!({
        "nodes": [{"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "4", "memory": "1Gi", "pods": "9"}}}],
        "podgroups": [object("gang", json!({"schedulingPolicy": {"gang": {"minCount": 2}}}))],
        "pods": [
            object("gang-0", member.clone()), object("gang-1", member),
            object("single", json!({"schedulerName": "buggy"})),
            object("sound", json!({"schedulerName": "default-scheduler"})),
        ],
    });
    let (env, scope) = (Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1), Scope::root("test"));
    let mut posts = run_with_buggy_profile(lists, &env, &scope);

    let outcome = |posts: &Vec<Value>| -> BTreeSet<String> {
        let line = |post: &Value| match post["reason"].as_str() {
            Some("InternalError") => Some(format!("{} has an event", post["regarding"]["name"].as_str()?)),
            _ => Some(format!("{} is on {}", post["metadata"]["name"].as_str()?, post["target"]["name"].as_str()?)),
        };
        posts.iter().filter_map(line).collect()
    };
    let expected = ["gang-0 has an event", "gang-1 has an event", "single has an event", "sound is on n"];
    let complete = posts.wait_for(|posts| outcome(posts).len() >= expected.len());
    drop(env.clock.timeout(Duration::from_millis(900), complete).await);

    assert_eq!(Vec::from_iter(outcome(&posts.borrow())), expected);
    assert!(scope.close(Duration::from_secs(5)).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_held_is_left_out_of_the_view_with_its_siblings() {
    let object = |name: &str, owner: &str| {
        let owners = json!([{"uid": owner, "controller": true}]);
        let metadata = json!({"name": name, "namespace": "a", "uid": name, "ownerReferences": owners});
        json!({"metadata": metadata, "spec": {"schedulerName": "default-scheduler"}})
    };
    let pods = [object("bad-0", "bad"), object("bad-1", "bad"), object("good-0", "good")];
    let (env, scope) = (Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 1), Scope::root("test"));
    let held = Held::new(&env.clock);
    Suspect::object(&kube::api::ApiResource::erase::<k8s_openapi::api::core::v1::Pod>(&()), &pods[0]).hold(&held);

    let client = client(move |request| {
        let items = if request.uri().path().ends_with("/pods") { json!(pods) } else { json!([]) };
        let list = json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "9"}, "items": items});
        (!request.uri().query().unwrap_or_default().contains("watch=")).then(|| json_answer(200, &list))
    });
    let settings = Settings::new(client, Metrics::register(&prometheus::Registry::new()).unwrap());
    let Observer { mut scheduler, mut inbox, .. } = Observer::holding(held, settings, &env, &scope);
    while !scheduler.is_listed() {
        scheduler.receive(inbox.recv().await.unwrap());
    }

    assert_eq!(scheduler.pending.keys().map(|key| &key.1).collect::<Vec<_>>(), ["good-0"]);
    assert!(scope.close(Duration::from_secs(5)).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_is_counted_right_again_once_pods_of_the_largest_requests_have_left() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("small", "small", "n", "1"));
    for name in ["huge", "huger"] {
        let mut huge = pod(name, name, "n", "1");
        Arc::make_mut(&mut huge.requests).set(CPU, i64::MAX);
        stage.learn(huge);
    }

    for (name, free) in [("huge", 4000 - i64::MAX), ("huger", 1000)] {
        stage.scheduler.learn(Change::Gone(Source::Pods, ("a".to_owned(), name.to_owned())));
        assert_eq!(stage.free(), free);
    }
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_takes_fewer_pods_than_before_wakes_none() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("placed", "placed", "n", "1"));
    for name in (0..10).map(|number| number.to_string()) {
        stage.learn(pod(&name, &name, "", "1"));
    }
    assert_eq!(stage.decide(), 0);
    stage.pass(INITIAL_BACKOFF).await;

    let taint = crate::node::Taint { key: "down".to_owned(), value: String::new(), effect: "NoSchedule".to_owned() };
    let cordoned = NodeInfo { unschedulable: true, ..node("n") };
    let tainted = NodeInfo { taints: vec![taint], ..cordoned.clone() };
    for (node, woken) in [(cordoned.clone(), 0), (tainted, 0), (cordoned, 10)] {
        stage.scheduler.learn(Change::Node(Box::new(node)));
        assert_eq!(stage.scheduler.queue.lengths(), (woken, 0, 10 - woken));
    }
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_cordon_wakes_the_pod_that_is_nominated_to_the_node() {
    let mut stage = stage(client(|_| None));
    stage.learn(pod("placed", "placed", "n", "1"));
    stage.learn(pod("high", "high", "", "1"));
    assert_eq!(stage.decide(), 0);
    stage.pass(INITIAL_BACKOFF).await;

    stage.scheduler.view.preemption.nominate(&pod("high", "high", "", "1"), "n");
    stage.scheduler.learn(Change::Node(Box::new(NodeInfo { unschedulable: true, ..node("n") })));
    assert_eq!(stage.scheduler.queue.lengths(), (1, 0, 0));
    stage.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_label_wakes_only_the_pods_that_it_may_help() {
    let spread = json!([{"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]);
    let specs = [
        ("ssd", json!({"nodeSelector": {"disk": "ssd"}})),
        ("tape", json!({"nodeSelector": {"disk": "tape"}})),
        ("spread", json!({"nodeSelector": {"disk": "tape"}, "topologySpreadConstraints": spread})),
    ];
    let mut stage = stage(client(|_| None));
    for (name, mut spec) in specs {
        spec["schedulerName"] = "default-scheduler".into();
        let pod = json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": spec});
        stage.learn(PodInfo::from_json(&pod).unwrap());
    }
    assert_eq!(stage.decide(), 0);
    stage.pass(INITIAL_BACKOFF).await;

    for (disk, woken) in [("floppy", 1), ("ssd", 2)] {
        let labels = BTreeMap::from([("disk".to_owned(), disk.to_owned())]);
        stage.scheduler.learn(Change::Node(Box::new(NodeInfo { labels, ..node("n") })));
        assert_eq!(stage.scheduler.queue.lengths(), (woken, 0, 3 - woken));
    }
    stage.close().await;
}
