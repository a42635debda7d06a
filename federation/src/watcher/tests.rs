use std::convert::Infallible;

use kube::client::Body;
use parking_lot::Mutex;
use quorate_env::Env;
use serde_json::json;

use super::*;

const PODS: Resource = Resource::new("v1", "pods", "Pod");
const LIST: (u16, &str) = (200, r#"{"metadata": {"resourceVersion": "7"}, "items": [{}]}"#);

/// The requests and events of the first seconds. The server gives these answers, and then none.
async fn transcript(answers: &[(u16, &str)], seconds: u64) -> String {
    let log = Arc::new(Mutex::new(Vec::new()));
    let requests = Arc::clone(&log);
    let mut answers: Vec<_> = answers.iter().rev().map(|(code, body)| (*code, body.as_bytes().to_vec())).collect();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        requests
            .lock()
            .push(if request.uri().to_string().contains("watch=true") { "watch" } else { "list" }.to_owned());
        let answer = answers.pop();
        async move {
            let Some((code, body)) = answer else { return std::future::pending().await };
            Ok::<_, Infallible>(http::Response::builder().status(code).body(Body::from(body)).unwrap())
        }
    });
    let rest = crate::client::api_client(kube::Client::new(service, "default"), Env::real());

    let mut sink = |event| {
        if let Event::Failed(error) = event {
            log.lock().push(error.code().map_or("timeout".to_owned(), |code| code.to_string()));
        }
    };
    let source = Source::new(&rest, PODS);
    rest.env().clock.timeout(Duration::from_secs(seconds), run(&source, &mut sink)).await.unwrap_err();
    log.lock().join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_unless_it_is_refused_or_invalid() {
    let oversized = " ".repeat(17 << 20);
    for (answer, expected) in [
        ((200, ""), "watch"),
        ((429, ""), "watch"),
        ((504, ""), "504 list"),
        ((200, "{\"type\": \"ERROR\", \"object\": {\"code\": 410}}\n"), "410 list"),
        ((200, "<html>\n"), "500 list"),
        ((200, &oversized), "413 list"),
    ] {
        assert_eq!(transcript(&[LIST, answer], 10).await, format!("list watch {expected}"));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_have_a_deadline_and_watches_that_end_at_once_back_off() {
    assert_eq!(transcript(&[], 20).await, "list timeout list");
    assert_eq!(transcript(&[LIST], 20).await, "list watch timeout watch");

    let answers = [vec![LIST], vec![(200, ""); 100]].concat();
    assert!((3..30).contains(&transcript(&answers, 10).await.matches("watch").count()));
}

#[tokio::test(start_paused = true)]
async fn a_list_fails_if_it_never_ends_or_an_object_does_not_decode() {
    let endless = vec![(200, r#"{"metadata": {"continue": "more"}}"#); 10_000];
    assert!(transcript(&endless, 10).await.ends_with("list 413 list"));
    assert_eq!(transcript(&[(200, &LIST.1.replace("{}", "1"))], 10).await, "list 500 list");
}

#[tokio::test(start_paused = true)]
async fn a_page_waits_for_its_permit_without_timing_out() {
    let rest = crate::mock::server(|_, _, _| (200, serde_json::from_str(LIST.1).unwrap()));
    let pace = Arc::new(Semaphore::new(0));
    let source = Source { streamed: true, pace: Some(Arc::clone(&pace)), ..Source::new(&rest, PODS) };
    let clock = &rest.env().clock;
    let started = clock.now();

    let mut seen = Vec::new();
    let mut sink = |event| seen.push((matches!(event, Event::Changed(_)), clock.now() - started >= WATCH_TIMEOUT));
    let release = async {
        clock.sleep(WATCH_TIMEOUT).await;
        pace.add_permits(1);
        clock.sleep(RETRY.max).await;
        assert_eq!(pace.available_permits(), 1);
    };
    tokio::select! {
        () = run(&source, &mut sink) => {}
        () = release => {}
    }
    assert_eq!(seen, [(true, true), (false, true)]);
}

#[tokio::test(start_paused = true)]
async fn a_cache_holds_the_selected_objects_and_is_not_synced_while_it_is_refused() {
    let scope = Scope::root("test");
    let rest = crate::mock::server(|_, path, _| match path {
        "/api/v1/namespaces/shop/pods?&labelSelector=a&limit=200" => {
            let pod = json!({"metadata": {"namespace": "shop", "name": "a"}});
            (200, json!({"metadata": {"resourceVersion": "1"}, "items": [pod]}))
        }
        _ => (403, json!({"message": "no"})),
    });
    let selected = Source::new(&rest, PODS).namespace("shop").labels("a").cache(&scope, |_| {});
    let refused = Source::new(&rest, PODS).cache(&scope, |_| {});

    let clock = &rest.env().clock;
    clock.timeout(Duration::from_secs(1), selected.synced()).await.unwrap();
    assert!(selected.is_synced() && selected.get("shop", "a").is_some());
    assert_eq!(selected.all().len(), 1);

    clock.timeout(Duration::from_secs(1), refused.synced()).await.unwrap_err();
    assert!(!refused.is_synced());
    scope.cancel();
}
