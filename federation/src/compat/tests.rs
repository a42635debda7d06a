//! The released items, by their released paths.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use serde_json::{Value, json};

use crate::cluster::{self, CLUSTERS, Cluster};
use crate::members::{Members, Reach};
use crate::placement::fleet::{Candidate, Health};
use crate::propagate::explain::{Stored, explain, find_kind};
use crate::rest::{self, Error, Rest};
use crate::token::{HubAddress, Token};
use crate::watch::{self, Cache, Event, Source};
use crate::{agent, credentials, fencing, mock, propagate, services};

type Log = Arc<Mutex<Vec<String>>>;

/// Gives one answer to everything, and logs each method and path.
fn server(code: u16, answer: Value) -> (Rest, Log) {
    let log = Log::default();
    let seen = Arc::clone(&log);
    let client = mock::server(move |method, path, _| {
        seen.lock().push(format!("{method} {path}"));
        (code, answer.clone())
    });
    (Rest::new(client.kube().clone(), client.env().clone()), log)
}

fn refusal() -> Error {
    Error { code: 403, message: "no".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn the_client_sends_the_released_requests() {
    let (rest, log) = server(200, json!({"metadata": {"resourceVersion": "7"}, "items": [{}]}));
    let (path, object) = (CLUSTERS.path("", "a b"), json!({"metadata": {"name": "eu"}}));
    let list = rest.list(&CLUSTERS, "", "a=b").await.unwrap();
    assert_eq!((&list.items[0]["kind"], &*list.resource_version), (&json!("Cluster"), "7"));
    assert_eq!(rest.list_each(&CLUSTERS, "", "", &mut drop).await.unwrap(), "7");
    rest.open(Method::GET, "/a", None).await.unwrap();
    rest.request(Method::PUT, "/a", None).await.unwrap();
    rest.get(&path).await.unwrap().unwrap();
    rest.create("/a", &object).await.unwrap();
    rest.update("/a", &object).await.unwrap();
    rest.apply("/a", "me", &object).await.unwrap();
    rest.patch("/a", &object).await.unwrap();
    rest.delete("/a", None).await.unwrap();
    rest.delete_if("/a", &json!({})).await.unwrap();
    rest.event(&object, "Normal", "Reason", "message").await;
    let expected = "GET ?limit=200&labelSelector=a%3Db, GET ?limit=200&labelSelector=, GET /a, PUT /a, GET /a%20b, \
                    POST /a, PUT /a, PATCH /a?force=true&fieldManager=me, PATCH /a, DELETE /a, DELETE /a, \
                    POST /api/v1/namespaces/default/events";
    assert_eq!(log.lock().join(", ").replace(cluster::PATH, ""), expected);
    let now = rest.now();
    assert_eq!(rest::condition(&[], "Ready", true, "", "", &now)["lastTransitionTime"], now);
}

#[test]
fn an_error_has_the_status_code_or_zero() {
    assert_eq!(Error::response(403, br#"{"message": "no"}"#), refusal());
    assert_eq!(Error::response(404, b"gone\n"), Error { code: 404, message: "HTTP 404: gone".to_owned() });
    assert_eq!(Error::transport(&refusal()), Error { code: 0, ..refusal() });
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_fails_only_once_the_server_wants_the_next() {
    for (code, header, seconds) in [
        (429, "10", 10),
        (429, "Wed, 21 Oct 2015 07:28:00 GMT", 1),
        (429, "86400", 60),
        (503, "2", 2),
        (503, "", 0),
        (403, "10", 0),
    ] {
        let service = tower::service_fn(move |_: http::Request<kube::client::Body>| async move {
            http::Response::builder().status(code).header("retry-after", header).body(kube::client::Body::empty())
        });
        let rest = Rest::new(kube::Client::new(service, "default"), Env::real());
        let began = rest.env.clock.now();
        assert_eq!(rest.get("/version").await.unwrap_err().code, code);
        let (waited, least) = (rest.env.clock.now() - began, Duration::from_secs(seconds));
        assert!((least..=least.mul_f64(1.21)).contains(&waited), "{code} {header}: {waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_function_returns_the_servers_refusal() {
    let (rest, _) = server(403, json!({"message": "no"}));
    let address = HubAddress { urls: Vec::new(), authorities: Vec::new(), server_name: None, id: String::new() };
    let errors = [
        cluster::identity(&rest).await.err(),
        cluster::version(&rest).await.err(),
        cluster::ensure_namespace(&rest).await.err(),
        Token::issue(&rest, &Cluster::default(), address, Duration::ZERO).await.err(),
        Stored::list(&rest).await.err(),
        find_kind(&rest, "database").await.err(),
        explain(&rest, "shop", None).await.err(),
        services::withdraw(&rest).await.err(),
    ];
    assert_eq!(errors.to_vec(), vec![Some(refusal()); 8]);
    let (token, name, hub_urls, rotate_after) = Default::default();
    let config = agent::Config { member: rest, token, name, hub_urls, rotate_after, controllers_only: false };
    assert_eq!(agent::run(config, Scope::root("agent")).await.unwrap_err(), "cannot read the cluster's version: no");
    let mut config = kube::Config::new("https://192.0.2.1".parse().unwrap());
    config.root_cert = Some(vec![b"no certificate".to_vec()]);
    assert_eq!(credentials::client(&config).err().map(|error| error.code), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_watch_and_its_cache_deliver_objects_and_failures() {
    let (scope, object) = (Scope::root("test"), json!({"metadata": {"namespace": "shop", "name": "a"}}));
    let (rest, log) = server(200, json!({"metadata": {"resourceVersion": "1"}, "items": [object]}));
    let cache = Cache::start(&scope, Source::new(&rest, services::SERVICES).namespace("shop").labels("a"), |_| {});
    cache.synced().await;
    assert_eq!(*log.lock(), ["GET /api/v1/namespaces/shop/services?&labelSelector=a&limit=200"]);
    assert_eq!([cache.all().len(), cache.in_namespace("shop").len(), cache.in_namespace("other").len()], [1, 1, 0]);
    assert!(cache.is_synced() && cache.get("shop", "a").is_some());

    let (source, mut events) = (Source::new(&server(403, json!({"message": "no"})).0, CLUSTERS), Vec::new());
    let cache = Cache::start(&scope, source.clone(), |_| {});
    let mut sink = |event| events.push(event);
    rest.env.clock.timeout(Duration::from_secs(1), Box::pin(watch::run(&source, &mut sink))).await.unwrap_err();
    assert!(matches!(&events[0], Event::Failed(error) if *error == refusal()));
    assert_eq!(cache.error(), Some(refusal()));
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn each_controller_starts() {
    let (rest, log) = server(200, json!({"metadata": {"uid": "hub", "resourceVersion": "1"}}));
    let scope = Scope::root("test");
    let members = Members::start(&rest, &scope).await;
    propagate::start(rest.clone(), members.clone(), &scope);
    fencing::service::start(rest.clone(), members.clone(), &scope);
    services::start(&rest, &members, &scope);
    rest.env.clock.timeout(Duration::from_secs(1), services::import(rest.clone(), scope.clone())).await.unwrap_err();
    for path in ["/clusters?", "/placements?", "/leases?", "/serviceexports?", "services-api"] {
        assert!(log.lock().iter().any(|line| line.contains(path)), "{path}");
    }
    scope.cancel();
}

#[tokio::test(start_paused = true)]
async fn members_hold_the_released_cluster_and_report_changes() {
    let spec = json!({"mode": "Agent", "region": "west", "weight": 3, "encrypt": true});
    let object = json!({"metadata": {"name": "eu", "uid": "1", "resourceVersion": "1"}, "spec": spec});
    let (rest, _log) = server(200, json!({"metadata": {"uid": "hub", "resourceVersion": "1"}, "items": [object]}));
    let scope = Scope::root("test");
    let members = Members::start(&rest, &scope).await;
    assert_eq!(members.registry.get("eu").unwrap().cluster.spec.encrypt, Some(true));

    let cluster: Cluster = serde_json::from_value(object).unwrap();
    assert_eq!(*members.get("eu").unwrap().cluster, cluster);
    assert_eq!(*members.snapshot()["eu"].cluster, cluster);
    let candidate = Candidate::new(&cluster, Health::Reachable);
    assert_eq!((candidate.region.as_str(), candidate.ring_weight), ("west", 3));
    assert!(fencing::refusal(&cluster).unwrap().contains("the hub has not reached it"));

    // No agent connects.
    let mut updates = members.subscribe();
    let lost = updates.wait_for(|snapshot| snapshot["eu"].reach == Reach::Unreachable);
    assert!(rest.env.clock.timeout(Duration::from_secs(300), lost).await.unwrap().is_ok());
    scope.cancel();
}
