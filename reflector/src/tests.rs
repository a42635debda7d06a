use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::client::Body;
use kube::{Api, ResourceExt};
use quorate_env::Env;
use serde_json::{Value, json};

use super::*;

fn config_maps(client: &kube::Client) -> Watch {
    Watch::new(Api::<ConfigMap>::all(client.clone()), &Env::real())
}

fn describe(result: Result<Event<ConfigMap>, Failure>) -> String {
    let named = result.and_then(|event| event.try_map(|object| Ok(object.name_any())));
    named.map_or_else(|_| "error".to_owned(), |event| format!("{event:?}").replace('"', ""))
}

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
    let items = config_maps(&kube::Client::new(server, "default")).results().take(count).map(describe).collect().await;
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

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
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

#[tokio::test(start_paused = true)]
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
    assert_eq!(
        config_maps(client.kube()).retry(Retry::every(Duration::ZERO)).results::<Value>().take(8).count().await,
        8
    );
    assert_eq!(seen().iter().map(|seen| seen.at.as_secs()).collect::<Vec<_>>(), [0, 7, 7, 12, 15, 15]);
}

#[tokio::test(start_paused = true)]
async fn lists_that_expire_before_their_watches_get_rarer() {
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([]));
    let (_, expired) = watch(&[("ERROR", json!({"code": 410}))]);
    let (client, seen) = client::tests::served(&[(200, "", listed.as_str()), (200, "", expired.as_str())].repeat(4));
    let retry = Retry { jitter: 0.0, ..Retry::between(Duration::from_secs(1), Duration::from_secs(30)) };

    assert_eq!(config_maps(client.kube()).retry(retry).results::<Value>().take(12).count().await, 12);

    let lists: Vec<u64> = seen().iter().step_by(2).map(|seen| seen.at.as_secs()).collect();
    assert_eq!(lists, [0, 1, 3, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_list_between_two_expiries_does_not_reset_the_back_off() {
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([]));
    let (_, expired) = watch(&[("ERROR", json!({"code": 410}))]);
    let listed = (200, "", listed.as_str());
    let expired = (200, "", expired.as_str());
    let (client, seen) = client::tests::served(&[listed, expired, (500, "", "{}"), listed, expired, listed]);
    let retry = Retry { jitter: 0.0, ..Retry::between(Duration::from_secs(1), Duration::from_secs(30)) };

    let results = config_maps(client.kube()).retry(retry).results::<Value>();
    results.filter(|result| std::future::ready(matches!(result, Ok(Event::InitDone)))).take(3).count().await;

    assert_eq!(seen().iter().map(|seen| seen.at.as_secs()).collect::<Vec<_>>(), [0, 0, 1, 3, 3, 7]);
}

#[tokio::test(start_paused = true)]
async fn progress_counts_an_event_once_the_next_is_asked_for() {
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([object("a", 1)]));
    let modified = format!("{{\"type\":\"MODIFIED\",\"object\":{}}}\n", object("a", 4));
    let watched = modified + &watch(&[("BOOKMARK", object("", 9)), ("DELETED", object("a", 10))]).1;
    let (client, _) = client::tests::served(&[(404, "", ""), (200, "", &listed), (200, "", &watched)]);
    let progress = Progress::default();
    let events = config_maps(client.kube()).progress(&progress).results::<Value>();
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
        let watch = config_maps(&kube::Client::new(server, "default")).timeout(Duration::from_secs(1800));
        let clock = quorate_env::Clock::real();
        let start = clock.now();
        let events: Vec<_> = watch.results().map(describe).take(3).collect().await;
        assert_eq!(events[2], "Apply(a)");
        assert_eq!((clock.now() - start).as_secs(), seconds);
    }
}

/// The seconds at which a watch with these delays sends its first requests.
async fn request_times(retry: Retry, answers: &[(u16, &str, &str)]) -> Vec<u64> {
    let (client, seen) = client::tests::served(answers);
    let failures = config_maps(client.kube()).retry(retry).results::<Value>();
    let count = answers.iter().filter(|(code, ..)| *code != 200).count();
    failures.filter(|result| std::future::ready(result.is_err())).take(count).count().await;
    seen().iter().map(|seen| seen.at.as_secs()).collect()
}

#[tokio::test(start_paused = true)]
async fn delays_double_to_their_cap_and_start_over_after_a_list() {
    let seconds = Duration::from_secs;
    let retry = Retry { jitter: 0.0, ..Retry::between(seconds(1), seconds(4)) };
    let (_, listed) = list(json!({"resourceVersion": "3"}), json!([]));
    let failed = (503, "", "");
    let answers = [failed, failed, failed, failed, (200, "", &listed), failed, failed, failed];

    assert_eq!(request_times(retry, &answers).await, [0, 1, 3, 7, 11, 11, 12, 14]);
    assert_eq!(request_times(Retry { list_max: seconds(1), ..retry }, &answers).await, [0, 1, 2, 3, 4, 4, 5, 7]);
    assert_eq!(request_times(Retry { refused: Some(seconds(10)), ..retry }, &[(404, "", ""), failed]).await, [0, 10]);
}

#[tokio::test]
async fn a_cache_takes_a_list_only_when_it_is_complete_and_keeps_its_index() {
    let cache = Cache::<&str>::indexed(|key, group| (key.0.clone(), (*group).to_owned()));
    let follow = |events: Vec<Event<(&'static str, &'static str)>>| {
        let entry = |(name, group): (&str, _)| ((String::new(), name.to_owned()), Some(group));
        cache.clone().follow(futures::stream::iter(events).boxed(), entry, drop)
    };
    let groups = || cache.groups().iter().map(|key| format!("{}{}", key.1, cache.group(key).len())).collect::<Vec<_>>();

    follow(vec![Event::Init, Event::InitApply(("a", "x"))]).await;
    assert!(cache.snapshot().is_none() && cache.is_empty());

    let failed_list = [Event::Init, Event::InitApply(("gone", "z"))];
    let list = [Event::Init, Event::InitApply(("a", "x")), Event::InitApply(("b", "x")), Event::InitDone];
    follow([&failed_list[..], &list, &failed_list].concat()).await;
    assert_eq!(groups(), ["x2"]);

    follow(vec![Event::Apply(("a", "y")), Event::Delete(("b", "x"))]).await;
    assert_eq!(groups(), ["y1"]);
    assert_eq!(cache.within(""), Some(vec![Arc::new("y")]));
}
