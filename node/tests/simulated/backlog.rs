//! A fleet with more requests than seats, against a slow server, in simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kube::client::Body;
use quorate_env::{Env, Scope};
use quorate_node::Config;
use quorate_node::fleet::{Access, run_agents};
use serde_json::json;

use crate::api::Api;
use crate::{config, phase, pod};

const NODES: usize = 4;
const PODS: usize = 400;
/// One write fits into a status write's time limit, and two in a row do not.
const LATENCY: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn no_status_write_is_abandoned_because_it_waited_for_a_seat() {
    let (api, env) = (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1));
    let (inner, clock, unanswered) = (api.client(), env.clock.clone(), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&unanswered);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (inner, clock, counter) = (inner.clone(), clock.clone(), Arc::clone(&counter));
        async move {
            if request.method() == http::Method::PATCH && request.uri().path().contains("/pods/") {
                counter.fetch_add(1, Ordering::Relaxed);
                clock.sleep(LATENCY).await;
                counter.fetch_sub(1, Ordering::Relaxed);
            }
            inner.send(request).await
        }
    });
    let root = tempfile::tempdir().unwrap();
    let nodes = (0..NODES).map(|node| Config { name: format!("n{node}"), ..config(root.path()) });
    let client = kube::Client::new(service, "default");
    let fleet = run_agents(nodes.collect(), Access::Impersonated, env.clone(), Scope::root("test"), client);
    for index in 0..PODS {
        let mut pod = pod(&format!("p{index}"), json!({"containers": [{"name": "c", "image": "nginx:1"}]}));
        pod["spec"]["nodeName"] = json!(format!("n{}", index % NODES));
        api.put("pods", pod);
    }
    env.clock.timeout(Duration::from_mins(1), fleet).await.unwrap_err();
    let running = api.all("pods").iter().filter(|pod| phase(pod) == "Running").count();
    assert_eq!((running, unanswered.load(Ordering::Relaxed)), (PODS, 0));
}
