//! A fleet beside real nodes, and against a server that leaves a request unanswered, in simulated time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kube::client::Body;
use quorate_env::{Env, Scope};
use quorate_node::fleet::{Access, run_agents};
use serde_json::{Value, json};

use crate::api::Api;
use crate::{config, phase, pod};

const START: &str = "2026-06-01T00:00:00Z";

/// Runs the node `n1` for two minutes, or until it fails.
async fn simulate(client: kube::Client, env: &Env) -> Option<String> {
    let root = tempfile::tempdir().unwrap();
    let fleet = run_agents(vec![config(root.path())], Access::Shared, env.clone(), Scope::root("test"), client);

    env.clock.timeout(Duration::from_mins(2), fleet).await.ok().map(|ended| ended.unwrap_err().to_string())
}

#[tokio::test(start_paused = true)]
async fn a_real_node_is_simulated_only_if_its_agent_does_not_run() {
    for agent_runs in [true, false] {
        let (api, env) = (Api::new(), Env::simulated(START.parse().unwrap(), 1));
        let renew = |at: &str| {
            let metadata = json!({"namespace": "kube-node-lease", "name": "n1"});
            api.put("leases", json!({"metadata": metadata, "spec": {"renewTime": at}}));
        };
        let os_image = || api.all("nodes")[0]["status"]["nodeInfo"]["osImage"].clone();
        let status = json!({"nodeInfo": {"osImage": "Debian"}});
        api.put("nodes", json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.0.0/24"}, "status": status}));
        renew("2026-06-01T00:00:00.000000Z");

        let agent = async {
            env.clock.sleep(Duration::from_secs(10)).await;
            if agent_runs {
                renew("2026-06-01T00:00:10.000000Z");
            }
        };
        let (refusal, ()) = tokio::join!(simulate(api.client(), &env), agent);

        assert_eq!(refusal.map(|why| why.starts_with("a real agent runs as node \"n1\"")), agent_runs.then_some(true));
        assert_eq!(os_image(), Value::from(if agent_runs { "Debian" } else { "Simulated" }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_a_config_map_without_an_answer_is_repeated() {
    let (api, env) = (Api::new(), Env::simulated(START.parse().unwrap(), 1));
    let (inner, is_first) = (api.client(), AtomicBool::new(true));
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let hangs = request.uri().path().ends_with("/configmaps/settings") && is_first.swap(false, Ordering::Relaxed);
        let inner = inner.clone();
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            inner.send(request).await
        }
    });
    let volumes = json!([{"name": "v", "configMap": {"name": "settings"}}]);
    let web = pod("web", json!({"containers": [{"name": "c", "image": "nginx:1"}], "volumes": volumes}));
    api.put("configmaps", json!({"metadata": {"namespace": web["metadata"]["namespace"], "name": "settings"}}));
    api.put("pods", web);

    assert_eq!(simulate(kube::Client::new(service, "default"), &env).await, None);
    assert_eq!(phase(&api.all("pods")[0]), "Running");
}
