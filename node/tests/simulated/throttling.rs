//! An agent whose requests are answered with 429 and Retry-After, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use http::header::RETRY_AFTER;
use kube::client::Body;
use parking_lot::Mutex;
use quorate_env::{Env, Scope};
use quorate_node::run_agent;
use quorate_node::runtime::SimulatedRuntime;
use serde_json::json;

use crate::api::Api;
use crate::{config, pod};

/// The times of the writes to paths with this ending within two minutes. After the first `admitted`, they are answered as
/// kube-apiserver sheds load: in plain text, with the time in the header only.
async fn writes(ending: &'static str, admitted: usize, retry_after: u32) -> Vec<Duration> {
    let (api, env) = (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1));
    let (inner, clock, start, times) =
        (api.client(), env.clock.clone(), env.clock.now(), Arc::new(Mutex::new(Vec::new())));
    let noted = Arc::clone(&times);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let is_shed = request.method() != http::Method::GET && request.uri().path().ends_with(ending) && {
            noted.lock().push(clock.now() - start);
            noted.lock().len() > admitted
        };
        let inner = inner.clone();
        async move {
            let shed = http::Response::builder().status(429).header(RETRY_AFTER, retry_after);
            if is_shed { Ok(shed.body(Body::from(b"later".to_vec())).unwrap()) } else { inner.send(request).await }
        }
    });
    let mut settings = config("/nonexistent".as_ref());
    settings.runtime.simulated_machine = Some(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
    let agent = run_agent(settings, env.clone(), Scope::root("test"), kube::Client::new(service, "default"));
    api.put("pods", pod("web", json!({"containers": [{"name": "c", "image": "nginx:1"}]})));
    env.clock.timeout(Duration::from_mins(2), agent).await.unwrap_err();
    times.lock().clone()
}

fn gaps(times: &[Duration]) -> Vec<u64> {
    times.windows(2).map(|pair| pair[1].saturating_sub(pair[0]).as_secs()).collect()
}

#[tokio::test(start_paused = true)]
async fn statuses_and_the_registration_wait_for_retry_after() {
    for (ending, seconds) in [("/pods/web/status", 30), ("/nodes/n1/status", 30), ("/nodes", 5)] {
        let gaps = gaps(&writes(ending, 0, seconds).await);
        assert!(gaps.len() > 1 && gaps.iter().all(|gap| *gap >= u64::from(seconds)), "{ending}: {gaps:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_waits_for_retry_after_but_not_until_the_lease_expires() {
    let short = writes("/leases/n1", 3, 3).await;
    assert!(gaps(&short[3..7]).iter().all(|gap| *gap >= 3), "{short:?}");
    let long = writes("/leases/n1", 3, 60).await;
    let ages: Vec<u64> = long[3..].iter().map(|at| at.saturating_sub(long[2]).as_secs()).collect();
    assert_eq!(ages[..2], [10, 25], "{ages:?}");
    assert!(ages.iter().filter(|age| (25..40).contains(*age)).count() >= 3, "{ages:?}");
}
