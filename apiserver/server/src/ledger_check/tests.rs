use http::{Method, Request};
use http_body_util::Full;
use quorate_apiserver_pki::identity::Identity;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config as StoreConfig, Delta, Store};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::call::routes::Routes;
use crate::config::ServerConfig;

const PODS: &str = "/api/v1/namespaces/a/pods";

async fn call(server: &Server, method: Method, path: &str, body: &Value) {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let request = request.body(Full::new(Bytes::from(body.to_string()))).unwrap();
    let response = server.in_process(Identity::api_server(), None).oneshot(request).await.unwrap();
    assert!(response.status().is_success(), "{path}: {}", response.status());
}

/// A pod that takes `cpu` thousandths of the node `n`.
async fn run(server: &Server, name: &str, cpu: i64) {
    let requests = json!({"requests": {"cpu": format!("{cpu}m")}});
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i", "resources": requests}]});
    call(server, Method::POST, PODS, &json!({"metadata": {"name": name}, "spec": spec})).await;
}

async fn end(server: &Server, name: &str) {
    call(server, Method::DELETE, &format!("{PODS}/{name}"), &json!({"gracePeriodSeconds": 0})).await;
}

/// The namespace `a` with the pod `p`, which takes 100 thousandths of `n`.
async fn server() -> (Server, Fence) {
    let (env, scope) = (Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7), Scope::root("test"));
    let store = Store::open(StoreConfig::in_memory("m1"), env.clone(), scope.child("store")).await.unwrap();
    let server = Server::start(ServerConfig::default(), Routes::default(), store, env, scope.child("api")).unwrap();
    call(&server, Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": "a"}})).await;
    let account = json!({"metadata": {"name": "default"}});
    call(&server, Method::POST, "/api/v1/namespaces/a/serviceaccounts", &account).await;
    run(&server, "p", 100).await;
    let fence = server.take_leadership(1).await.unwrap();
    (server, fence)
}

async fn drift(server: &Server, node: &str, name: &str, by: i64) {
    let deltas = vec![Delta { name: name.to_owned(), by, min: None, max: None }];
    let then = vec![Op::Add { key: ledger_key(node), deltas }];
    server.storage().commit(Transaction { then, ..Transaction::default() }).await.unwrap();
}

async fn ledger(server: &Server, node: &str) -> Value {
    json!(server.storage().store().counters(ledger_key(node)).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn too_much_and_too_little_are_put_right_and_counted() {
    let (server, fence) = server().await;
    check(&server, &fence).await.unwrap();
    assert_eq!(server.metrics().ledger_differences.get(), 0);
    drift(&server, "n", "cpu", 7).await;
    drift(&server, "n", "pods", -1).await;
    drift(&server, "gone", "memory", 5).await;
    check(&server, &fence).await.unwrap();
    assert_eq!(server.metrics().ledger_differences.get(), 3);
    assert_eq!(
        [ledger(&server, "n").await, ledger(&server, "gone").await],
        [json!({"cpu": 100, "pods": 1}), json!({})]
    );
    drift(&server, "n", "cpu", -7).await;
    check(&server, &fence).await.unwrap();
    check(&server, &fence).await.unwrap();
    assert_eq!(
        (ledger(&server, "n").await, server.metrics().ledger_differences.get()),
        (json!({"cpu": 100, "pods": 1}), 4)
    );
}

#[tokio::test(start_paused = true)]
async fn pods_that_come_and_go_meanwhile_are_no_difference() {
    let (server, fence) = server().await;
    let (ledgers, revision) = server.storage().store().all_counters(ledger_key("")).await.unwrap();
    run(&server, "late", 20).await;
    end(&server, "p").await;
    let taken = taken(server.storage(), revision).await.unwrap();
    assert_eq!(ledgers, [(ledger_key("n"), taken["n"].clone())].into(), "both as they were");
    assert_eq!(look(server.storage()).await.unwrap(), []);

    // Between the look and the repair, too.
    drift(&server, "n", "cpu", -7).await;
    let found = look(server.storage()).await.unwrap();
    run(&server, "later", 3).await;
    end(&server, "late").await;
    for difference in found.clone() {
        assert!(repair(server.storage(), &fence, difference).await.unwrap());
    }
    assert_eq!(ledger(&server, "n").await, json!({"cpu": 3, "pods": 1}));
    assert_eq!(look(server.storage()).await.unwrap(), []);

    // One that was sent again after its answer was lost.
    for difference in found {
        assert!(!repair(server.storage(), &fence, difference).await.unwrap());
    }
    assert_eq!(ledger(&server, "n").await, json!({"cpu": 3, "pods": 1}));
}

#[tokio::test(start_paused = true)]
async fn whoever_leads_no_more_repairs_nothing() {
    let (server, fence) = server().await;
    server.take_leadership(2).await.unwrap();
    drift(&server, "n", "cpu", 7).await;
    check(&server, &fence).await.unwrap();
    assert_eq!(ledger(&server, "n").await, json!({"cpu": 107, "pods": 1}));
}
