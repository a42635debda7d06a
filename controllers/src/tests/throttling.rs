//! An API server that sheds load.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::json;

use super::leader::Leader;
use super::template;
use crate::testing::Fake;

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_retry_after_even_if_the_key_is_woken() {
    let (fake, refusals, attempts) = (Fake::default(), Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
    let (upstream, seen) = (fake.client(), Arc::clone(&attempts));
    let service = tower::service_fn(move |request: Request<Body>| {
        let creates_pod = request.method() == Method::POST && request.uri().path().ends_with("/pods");
        seen.lock().unwrap().extend(creates_pod.then(|| quorate_env::Clock::real().now()));
        let (upstream, is_shed) = (upstream.clone(), creates_pod && refusals.fetch_add(1, Ordering::Relaxed) < 2);
        async move {
            let refusal = Response::builder().status(429).header("Retry-After", "20");
            if is_shed { Ok(refusal.body(Body::from(b"busy".to_vec())).unwrap()) } else { upstream.send(request).await }
        }
    });
    let leader = Leader::start_with("2026-01-01T00:00:00Z", kube::Client::new(service, "default"), fake);
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template("nginx:1")});
    leader.create("apps", "replicasets", json!({"metadata": {"name": "web"}, "spec": spec}));
    for round in 0..60 {
        leader.wait(1).await;
        leader.patch("apps", "replicasets", "web", &json!({"metadata": {"labels": {"round": format!("r{round}")}}}));
    }
    let gaps: Vec<Duration> = attempts.lock().unwrap().windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(gaps.len() == 2 && gaps.iter().all(|gap| (20..=25).contains(&gap.as_secs())), "{gaps:?}");
    assert_eq!(leader.list("pods").len(), 1);
}
