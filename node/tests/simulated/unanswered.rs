//! A status write that is applied, although its answer is a timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kube::client::Body;
use quorate_env::{Env, Scope};
use quorate_node::config::ServerConfig;
use quorate_node::{Config, run_agent};
use serde_json::json;
use tokio::sync::Notify;

use crate::api::Api;
use crate::{config, https, pod, server};

const TIMED_OUT: usize = 3;

#[tokio::test]
async fn a_nodes_own_write_is_not_counted_as_another_clients() {
    let (api, scope, root) = (Api::new(), Scope::root("test"), tempfile::tempdir().unwrap());
    let (inner, writes, answered) = (api.client(), AtomicUsize::new(0), Arc::new(Notify::new()));
    let told = Arc::clone(&answered);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let is_status = request.uri().path().ends_with("/pods/web/status");
        let times_out = is_status && writes.fetch_add(1, Ordering::Relaxed) < TIMED_OUT;
        if is_status && !times_out {
            told.notify_one();
        }
        let inner = inner.clone();
        async move {
            let answer = inner.send(request).await;
            if times_out { Ok(http::Response::builder().status(504).body(Body::empty()).unwrap()) } else { answer }
        }
    });
    let certificates = https::Certificates::new("127.0.0.1");
    let listening = ServerConfig {
        listen: "127.0.0.1:0".parse().ok(),
        or_any_port: true,
        tls: Some(certificates.tls.clone()),
        ..ServerConfig::default()
    };
    let settings = Config { server: listening, ..config(root.path()) };
    let agent = run_agent(settings, Env::real(), scope.clone(), kube::Client::new(service, "default"));
    let story = async {
        api.put("pods", pod("web", json!({"containers": [{"name": "c", "image": "nginx:1"}]})));
        Env::real().clock.timeout(std::time::Duration::from_mins(1), answered.notified()).await.unwrap();
        let (_, metrics) = certificates.get(server(&api, "n1").await, "/metrics").await;
        assert!(metrics.contains("\nquorate_node_pod_status_repairs_total 0\n"), "{metrics}");
        scope.cancel();
    };
    let (ended, ()) = tokio::join!(agent, story);
    ended.unwrap();
}
