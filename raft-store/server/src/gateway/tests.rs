//! Requests as curl sends them, and what etcd 3.6 answers.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use quorate_env::{Env, Random, Scope};
use quorate_raft_store::etcd::{Etcd, Options};
use quorate_raft_store::{Config, Store};

use super::*;

const PATIENCE: std::time::Duration = std::time::Duration::from_secs(20);

/// A store in memory behind the gateway.
struct Served {
    router: Router,
    store: Store,
    streams: Scope,
}

impl Served {
    async fn new() -> Self {
        let store = Store::open(Config::in_memory("a"), Env::real(), Scope::root("store")).await.unwrap();
        let streams = Scope::root("etcd");
        let etcd = Etcd::new(store.clone(), Options::default(), Random::seeded(7), streams.clone());
        let router = routes(&etcd.routes().prepare().into_axum_router()).unwrap();
        Self { router, store, streams }
    }

    async fn ask(&self, request: Request<Body>) -> Response {
        self.router.clone().oneshot(request).await.unwrap()
    }

    async fn post(&self, path: &str, body: &str) -> (u16, Value) {
        let response = self.ask(Request::post(path).body(Body::from(body.to_owned())).unwrap()).await;
        assert_eq!(response.headers()[header::CONTENT_TYPE], "application/json");
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, plain(serde_json::from_slice(&body).unwrap()))
    }

    /// The lines of a stream that ends by itself.
    async fn lines(&self, path: &str, body: &str) -> Vec<Value> {
        let response = self.ask(Request::post(path).body(Body::from(body.to_owned())).unwrap()).await;
        assert_eq!(response.status(), StatusCode::OK);
        let text = response.into_body().collect().await.unwrap().to_bytes();
        text.split_inclusive(|byte| *byte == b'\n').map(|line| serde_json::from_slice(line).unwrap()).collect()
    }

    async fn close(self) {
        self.streams.close(PATIENCE).await;
        self.store.close().await;
    }
}

/// Of an answer's header only the revision is the same for all clusters.
fn plain(mut answer: Value) -> Value {
    for holder in ["", "/result"] {
        if let Some(header) = answer.pointer_mut(&format!("{holder}/header")) {
            assert!(header["cluster_id"].is_string() && header["member_id"].is_string(), "{header}");
            *header = header["revision"].take();
        }
    }
    answer
}

#[tokio::test]
async fn requests_are_read_as_protobufs_json_and_answers_are_written_so() {
    let served = Served::new().await;
    let pair = json!({"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"});
    let found = json!({"header": "2", "kvs": [pair], "count": "1"});
    for (path, body, answer) in [
        ("/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#, json!({"header": "2"})),
        ("/v3/kv/range", r#"{"key": "Zm9v"}"#, found.clone()),
        ("/v3beta/kv/range", r#"{"key": "Zm9v"}"#, found.clone()),
        // Base64 for URLs, both spellings of names, numbers as text and as such, what is not known, what comes after.
        ("/v3/kv/range", r#"{"key": "Zm9v", "range_end": "_w", "limit": "1", "x": [1]} rest"#, found.clone()),
        ("/v3/kv/range", r#"{"key": "Zm9v", "rangeEnd": "/w==", "limit": 1, "sort_order": "DESCEND"}"#, found),
        // What is as it is without being set is left out.
        ("/v3/kv/range", r#"{"key": "bm9uZQ=="}"#, json!({"header": "2"})),
        ("/v3/lease/grant", r#"{"TTL": "60", "ID": 77}"#, json!({"header": "2", "ID": "77", "TTL": "60"})),
        ("/v3/kv/lease/leases", "", json!({"header": "2", "leases": [{"ID": "77"}]})),
    ] {
        assert_eq!(served.post(path, body).await, (200, answer), "{path} {body}");
    }
    let txn = r#"{"compare": [{"key": "Zm9v", "target": "VERSION", "result": "EQUAL", "version": "1"}],
        "success": [{"request_delete_range": {"key": "Zm9v"}}], "failure": [{"request_range": {"key": "Zm9v"}}]}"#;
    let (status, answer) = served.post("/v3/kv/txn", txn).await;
    assert_eq!((status, &answer["header"], &answer["succeeded"]), (200, &json!("3"), &json!(true)));
    assert_eq!(answer["responses"][0]["response_delete_range"]["deleted"], "1");
    served.close().await;
}

#[tokio::test]
async fn refusals_have_the_words_of_grpc_and_a_status_of_http() {
    let served = Served::new().await;
    for (path, body, status, code, message) in [
        ("/v3/kv/range", "", 400, 3, "etcdserver: key is not provided"),
        ("/v3/kv/range", " \n", 400, 3, "etcdserver: key is not provided"),
        (
            "/v3/kv/range",
            r#"{"key": "YQ==", "revision": 9}"#,
            400,
            11,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        ("/v3/lease/revoke", r#"{"ID": "7"}"#, 404, 5, "etcdserver: requested lease not found"),
        ("/v3/auth/enable", "{}", 400, 9, "etcdserver: root user does not exist"),
        ("/v3/kv/nothing", "{}", 404, 5, "Not Found"),
    ] {
        assert_eq!(served.post(path, body).await, (status, json!({"code": code, "message": message})), "{path} {body}");
    }
    for malformed in [r#"{"key": "Z"}"#, r#"{"key": 7}"#, r#"{"key": "#, "[]"] {
        let (status, answer) = served.post("/v3/kv/range", malformed).await;
        assert_eq!((status, &answer["code"]), (400, &json!(3)), "{malformed}");
    }
    let response = served.ask(Request::get("/v3/kv/range").body(Body::empty()).unwrap()).await;
    assert_eq!(response.status(), StatusCode::NOT_IMPLEMENTED);
    served.close().await;
}

#[tokio::test]
async fn a_watch_is_a_line_for_each_answer_as_it_comes() {
    let served = Served::new().await;
    let create = r#"{"create_request": {"key": "YQ==", "start_revision": "2", "prev_kv": true}}"#;
    let response = served.ask(Request::post("/v3/watch").body(Body::from(create)).unwrap()).await;
    let mut lines = response.into_body();
    let mut next = async || {
        let line = quorate_env::Clock::real().timeout(PATIENCE, lines.frame()).await.unwrap().unwrap().unwrap();
        let line = line.into_data().unwrap();
        assert!(line.ends_with(b"\n"));
        plain(serde_json::from_slice(&line).unwrap())
    };
    assert_eq!(next().await, json!({"result": {"header": "1", "created": true}}));
    served.post("/v3/kv/put", r#"{"key": "YQ==", "value": "MQ=="}"#).await;
    let pair = json!({"key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "MQ=="});
    assert_eq!(next().await, json!({"result": {"header": "2", "events": [{"kv": pair}]}}));
    served.post("/v3/kv/deleterange", r#"{"key": "YQ=="}"#).await;
    let deleted = json!({"type": "DELETE", "kv": {"key": "YQ==", "mod_revision": "3"}, "prev_kv": pair});
    assert_eq!(next().await, json!({"result": {"header": "3", "events": [deleted]}}));
    served.close().await;
}

#[tokio::test]
async fn a_stream_takes_all_requests_of_its_body() {
    let served = Served::new().await;
    served.post("/v3/lease/grant", r#"{"TTL": 60, "ID": 77}"#).await;
    let lines = served.lines("/v3/lease/keepalive", "{\"ID\": \"77\"}\n{\"ID\": 78}").await;
    let lines: Vec<Value> = lines.into_iter().map(plain).collect();
    let gone = json!({"result": {"header": "1", "ID": "78"}});
    assert_eq!(lines, [json!({"result": {"header": "1", "ID": "77", "TTL": "60"}}), gone]);
    served.close().await;
}

#[tokio::test]
async fn a_snapshot_comes_in_pieces() {
    let served = Served::new().await;
    let long = BASE64_STANDARD.encode(vec![b'x'; 1 << 20]);
    for key in ["YQ==", "Yg=="] {
        served.post("/v3/kv/put", &json!({"key": key, "value": long}).to_string()).await;
    }
    let lines = served.lines("/v3/maintenance/snapshot", "{}").await;
    let mut file = Vec::new();
    for line in &lines {
        file.extend(BASE64_STANDARD.decode(line["result"]["blob"].as_str().unwrap()).unwrap());
    }
    assert!(lines.len() > 1 && lines.last().unwrap()["result"]["remaining_bytes"].is_null());
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("saved"), file).unwrap();
    let summary = quorate_raft_store::backup::inspect(&directory.path().join("saved")).unwrap();
    assert_eq!((summary.keys, summary.revision.0), (2, 3));
    served.close().await;
}

#[tokio::test]
async fn tokens_come_in_the_header_that_http_has_for_them() {
    let served = Served::new().await;
    for (path, body) in [
        ("user/add", r#"{"name": "root", "password": "secret"}"#),
        ("user/grant", r#"{"user": "root", "role": "root"}"#),
        ("enable", "{}"),
    ] {
        assert_eq!(served.post(&format!("/v3/auth/{path}"), body).await.0, 200, "{path}");
    }
    let nobody = json!({"code": 3, "message": "etcdserver: user name is empty"});
    assert_eq!(served.post("/v3/kv/range", r#"{"key": "YQ=="}"#).await, (400, nobody.clone()));
    // A stream says so under `error`, whether it has begun or not.
    assert_eq!(served.post("/v3/maintenance/snapshot", "{}").await, (400, json!({"error": nobody})));
    let (_, answer) = served.post("/v3/auth/authenticate", r#"{"name": "root", "password": "secret"}"#).await;
    for name in ["authorization", "grpc-metadata-token"] {
        let request = Request::post("/v3/kv/range").header(name, answer["token"].as_str().unwrap());
        let response = served.ask(request.body(Body::from(r#"{"key": "YQ=="}"#)).unwrap()).await;
        assert_eq!(response.status(), StatusCode::OK, "{name}");
    }
    served.close().await;
}
