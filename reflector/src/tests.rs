use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::client::Body;

use super::*;

/// The first `count` items of a watcher whose server gives these answers in turn, and the queries that it sent.
async fn observed(answers: Vec<(u16, String)>, count: usize) -> (Vec<String>, Vec<String>) {
    let queries = Arc::new(Mutex::new(Vec::new()));
    let (asked, mut answers) = (Arc::clone(&queries), VecDeque::from(answers));
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let pairs = request.uri().query().unwrap().split('&');
        let kept = pairs.filter(|pair| pair.starts_with("resourceVersion=") || pair.starts_with("continue="));
        asked.lock().unwrap().push(kept.collect::<String>());
        let (code, body) = answers.pop_front().unwrap();
        let response = http::Response::builder().status(code).body(Body::from(body.into_bytes())).unwrap();
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let events = watcher(Api::<ConfigMap>::all(kube::Client::new(server, "default")), Config::default());
    let items = events.take(count).map(|item| item.map_or_else(|_| "error".to_owned(), |event| event.to_string()));
    let items = items.collect().await;
    let queries = queries.lock().unwrap().clone();
    (items, queries)
}

fn object(name: &str, version: u32) -> Value {
    json!({"data": {"items": "[\"}"}, "metadata": {"name": name, "resourceVersion": version.to_string()}})
}

fn undecodable(name: &str, version: u32) -> Value {
    json!({"data": 7, "metadata": {"name": name, "resourceVersion": version.to_string()}})
}

fn list(metadata: Value, items: Value) -> (u16, String) {
    (200, format!("{:#}", json!({"items": items, "metadata": metadata})))
}

fn watch(events: &[(&str, Value)]) -> (u16, String) {
    (200, events.iter().map(|(kind, object)| json!({"type": kind, "object": object}).to_string() + "\n").collect())
}

#[tokio::test]
async fn pages_are_followed_and_a_watch_resumes_after_its_last_complete_event() {
    let (code, events) = watch(&[("ADDED", object("c", 4)), ("BOOKMARK", object("", 9))]);
    let answers = vec![
        list(json!({"continue": "more", "resourceVersion": "3"}), json!([object("a", 1), object("b", 2)])),
        list(json!({"resourceVersion": "3"}), Value::Null),
        (code, events + r#"{"type":"ADDED","object":{"meta"#),
        watch(&[("DELETED", object("a", 10))]),
    ];
    let (items, queries) = observed(answers, 6).await;
    assert_eq!(items, ["Init", "InitApply(a)", "InitApply(b)", "InitDone", "Apply(c)", "Delete(a)"]);
    assert_eq!(queries, ["", "continue=more", "resourceVersion=3", "resourceVersion=9"]);
}

#[tokio::test]
async fn only_gone_causes_a_new_list() {
    let status = |code: u16| json!({"kind": "Status", "status": "Failure", "code": code});
    let answers = vec![
        list(json!({"resourceVersion": "3"}), json!([])),
        watch(&[("ERROR", status(500))]),
        watch(&[("ERROR", status(410))]),
        list(json!({"resourceVersion": "5"}), json!([])),
        (410, status(410).to_string()),
    ];
    let (items, queries) = observed(answers, 8).await;
    assert_eq!(items, ["Init", "InitDone", "error", "error", "Init", "InitDone", "error", "Init"]);
    assert_eq!(queries, ["", "resourceVersion=3", "resourceVersion=3", "", "resourceVersion=5"]);
}

#[tokio::test]
async fn an_undecodable_object_is_skipped_and_its_deletion_delivered() {
    let answers = vec![
        list(json!({"resourceVersion": "3"}), json!([undecodable("a", 1), object("b", 2)])),
        watch(&[("MODIFIED", undecodable("b", 4)), ("ADDED", object("c", 5)), ("DELETED", undecodable("b", 6))]),
    ];
    assert_eq!(observed(answers, 5).await.0, ["Init", "InitApply(b)", "InitDone", "Apply(c)", "Delete(b)"]);
}

#[tokio::test(start_paused = true)]
async fn a_list_and_a_watch_wait_for_the_retry_after_of_a_429() {
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([]));
    let (_, ended) = watch(&[("ERROR", json!({"code": 429, "details": {"retryAfterSeconds": 3}}))]);
    let (client, seen) = client::tests::served(&[
        (429, "7", "busy"),
        (200, "", &listed),
        (429, "5", "busy"),
        (200, "", &ended),
        (503, "9", ""),
        (503, "9", ""),
    ]);
    assert_eq!(watcher(Api::<ConfigMap>::all(client.kube().clone()), Config::default()).take(8).count().await, 8);
    assert_eq!(seen().iter().map(|seen| seen.at.as_secs()).collect::<Vec<_>>(), [0, 7, 7, 12, 15, 15]);
}

#[tokio::test]
async fn progress_counts_an_event_once_the_next_is_asked_for() {
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([object("a", 1)]));
    let modified = format!("{{\"type\":\"MODIFIED\",\"object\":{}}}\n", object("a", 4));
    let watched = modified + &watch(&[("BOOKMARK", object("", 9)), ("DELETED", object("a", 10))]).1;
    let (client, _) = client::tests::served(&[(404, "", ""), (200, "", &listed), (200, "", &watched)]);
    let (progress, api) = (Progress::default(), Api::<ConfigMap>::all(client.kube().clone()));
    let events = progress.watcher(api, Config::default(), |json| serde_json::from_slice::<Value>(json));
    let reached: Vec<u64> = events.take(7).map(|_| progress.revision()).collect().await;
    assert_eq!(reached, [0, u64::MAX, u64::MAX, 0, 0, 3, 9]);
    assert_eq!(progress.revision(), u64::MAX, "a watch that has ended holds up nothing");
}

#[tokio::test(start_paused = true)]
async fn a_silent_watch_is_given_up_after_five_minutes_unless_the_server_has_called_it_quiet() {
    for (header, seconds) in [("other", 295), ("quorate-quiet", 1805)] {
        let whole = |(_, text): (u16, String)| {
            futures::stream::iter([Ok::<_, Infallible>(http_body::Frame::data(bytes::Bytes::from(text)))]).boxed()
        };
        let (listed, added) = (list(json!({"resourceVersion": "3"}), json!([])), watch(&[("ADDED", object("a", 4))]));
        let answers = [whole(listed), futures::stream::pending().boxed(), whole(added)];
        let mut answers = VecDeque::from(answers.map(http_body_util::StreamBody::new));
        let server = tower::service_fn(move |_: http::Request<Body>| {
            std::future::ready(http::Response::builder().header(header, "true").body(answers.pop_front().unwrap()))
        });
        let api = Api::<ConfigMap>::all(kube::Client::new(server, "default"));
        let clock = quorate_env::Clock::real();
        let start = clock.now();
        let events: Vec<_> = watcher(api, Config::default().timeout(1800)).take(3).collect().await;
        assert_eq!(events[2].as_ref().unwrap().to_string(), "Apply(a)");
        assert_eq!((clock.now() - start).as_secs(), seconds);
    }
}
