use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::ConfigMap;

use super::*;

const PODS: Resource = Resource::new("v1", "pods", "Pod");
/// In place of a status: the server never answers.
const SILENT: u16 = 0;

/// A request as the server saw it.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) line: String,
    pub(crate) body: Value,
    pub(crate) at: Duration,
}

/// A client whose server gives these answers (status, Retry-After, body) in turn and then `200 {}`, and its log.
pub(crate) fn served(answers: &[(u16, &str, &str)]) -> (Client, impl Fn() -> Vec<Seen> + use<>) {
    let env = Env::simulated("2026-01-01T00:00:00.25Z".parse().unwrap(), 1);
    let owned = |&(code, header, body): &(u16, &str, &str)| (code, header.to_owned(), body.to_owned());
    let mut answers: VecDeque<_> = answers.iter().map(owned).collect();
    let log = Arc::new(Mutex::new(Vec::new()));
    let (seen, clock, start) = (Arc::clone(&log), env.clock.clone(), env.clock.now());
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let (code, header, body) = answers.pop_front().unwrap_or((200, String::new(), "{}".to_owned()));
        let (seen, at) = (Arc::clone(&seen), clock.now() - start);
        async move {
            let line = format!("{} {}", request.method(), request.uri());
            let sent = serde_json::from_slice(&request.into_body().collect_bytes().await.unwrap()).unwrap_or_default();
            seen.lock().unwrap().push(Seen { line, body: sent, at });
            if code == SILENT {
                std::future::pending::<()>().await;
            }
            http::Response::builder().status(code).header("retry-after", header).body(Body::from(body.into_bytes()))
        }
    });
    (Client::new(kube::Client::new(server, "default"), env), move || log.lock().unwrap().clone())
}

#[tokio::test(start_paused = true)]
async fn an_error_is_returned_once_the_server_wants_the_next_request() {
    let details = r#"{"message": "later", "details": {"retryAfterSeconds": 7}}"#;
    for (code, header, body, seconds) in [
        (429, "10", "Too many requests", 10),
        (429, "", details, 7),
        (429, "Wed, 21 Oct 2015 07:28:00 GMT", "", 1),
        (429, "99999999999", "", 60),
        (503, "2", "", 2),
        (503, "", "", 0),
        (403, "10", "", 0),
    ] {
        let (client, seen) = served(&[(code, header, body); 2]);
        let (began, least) = (client.env.clock.now(), Duration::from_secs(seconds));
        assert_eq!(client.attempt(&Request::get("/a")).await.unwrap_err().delay(), least);
        assert_eq!(client.env.clock.now(), began);
        assert_eq!(client.get("/a").await.unwrap_err().code(), Some(code));
        let waited = client.env.clock.now() - began;
        assert!((least..=least.mul_f64(1.21)).contains(&waited), "{code} {header}: {waited:?}");
        assert_eq!(seen().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_answer_times_out_and_is_not_repeated() {
    let (client, seen) = served(&[(SILENT, "", ""); 2]);
    let client = client.repeating().with_timeout(Duration::from_secs(15));
    let error = client.create("/a", &json!({})).await.unwrap_err();
    assert!(error.is_no_answer() && error.is_transient() && !error.is_refused(), "{error:?}");
    assert_eq!((error.to_string().as_str(), seen().len()), ("deadline of 15s exceeded", 1));
    let error = client.open(&Request::get("/a").timeout(Duration::from_secs(2))).await.unwrap_err();
    assert_eq!(error.message(), "deadline of 2s exceeded");
}

#[tokio::test(start_paused = true)]
async fn a_command_repeats_only_after_a_429_and_only_for_a_while() {
    for (code, refusals, expected) in [(429, 3, None), (429, 100, Some(429)), (503, 1, Some(503))] {
        let (client, _) = served(&vec![(code, "", ""); refusals]);
        assert_eq!(client.repeating().create("/a", &json!({})).await.err().and_then(|error| error.code()), expected);
    }
}

#[tokio::test]
async fn names_selectors_and_tokens_are_escaped_and_pages_followed() {
    let first = r#"{"metadata": {"continue": "a+b="}, "items": [{"n": 1}, 7]}"#;
    let last = r#"{"metadata": {"resourceVersion": "9"}, "items": [{"n": 2}]}"#;
    let (client, seen) = served(&[(200, "", first), (200, "", last), (404, "", ""), (404, "", "")]);
    let list = client.clone().with_page_size(2).list(&PODS, "", "a=b").await.unwrap();
    assert_eq!(list.items, [1, 2].map(|n| json!({"apiVersion": "v1", "kind": "Pod", "n": n})));
    assert_eq!(list.resource_version, "9");
    assert_eq!(client.get(&PODS.path("a/b", "c?d")).await, Ok(None));
    assert_eq!(client.delete("/a", Some("u")).await, Ok(()));
    client.apply("/a", "x&y", &json!({})).await.unwrap();
    let expected = [
        "GET /api/v1/pods?limit=2&labelSelector=a%3Db",
        "GET /api/v1/pods?limit=2&labelSelector=a%3Db&continue=a%2Bb%3D",
        "GET /api/v1/namespaces/a%2Fb/pods/c%3Fd",
        "DELETE /a",
        "PATCH /a?force=true&fieldManager=x%26y",
    ];
    assert_eq!(seen().iter().map(|seen| &seen.line).collect::<Vec<_>>(), expected);
}

#[test]
fn an_error_shows_the_status_message_or_the_start_of_the_body() {
    let error = |code, body: &str| Error::response(code, &http::HeaderMap::new(), body.as_bytes());
    assert_eq!(error(409, r#"{"message": "taken", "code": 200}"#).to_string(), "taken");
    assert!(error(409, r#"{"message": "taken", "code": 200}"#).is_conflict());
    assert_eq!(error(502, "bad gateway\n").to_string(), "HTTP 502: bad gateway");
    assert_eq!(error(502, &"x".repeat(999)).message().len(), 200);
    let classes = [404, 408, 429, 500].map(|code| (error(code, "").is_transient(), error(code, "").is_refused()));
    assert_eq!(classes, [(false, true), (false, false), (true, true), (true, false)]);
}

#[tokio::test]
async fn typed_calls_see_the_header_of_a_429() {
    let (client, _) = served(&[(429, "8", "busy"), (429, "8", "busy"), (429, "", ""), (503, "8", "")]);
    let raw = http::Request::get("/a").body(Vec::new()).unwrap();
    let error = typed::request::<Value>(client.kube(), raw).await.unwrap_err();
    let (own, random) = (Duration::from_secs(1), &client.env.random);
    assert!((8..10).contains(&typed::backoff(&error, own, random).as_secs()));
    assert_eq!(typed::backoff(&error, own * 20, random), own * 20);
    let api = kube::Api::<ConfigMap>::default_namespaced(typed::keeping_retry_after(client.kube().clone()));
    for expected in [Some(own * 8), None, None] {
        assert_eq!(typed::retry_after(&api.get("a").await.unwrap_err()), expected);
    }
    api.get("a").await.unwrap();
}

#[tokio::test]
async fn an_empty_name_does_not_delete_the_collection() {
    let (client, seen) = served(&[]);
    let error = client.delete(&Resource::new("v1", "pods", "Pod").path("n", ""), None).await.unwrap_err();
    assert_eq!((error.message(), seen().len()), ("resource name may not be empty", 0));
}
