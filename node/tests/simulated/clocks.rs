//! A wall clock that is set while pods run.

use std::time::Duration;

use quorate_env::{Env, Scope};
use quorate_node::run_agent;
use quorate_node::runtime::SimulatedRuntime;
use serde_json::{Value, json};

use crate::api::Api;
use crate::{config, phase, pod};

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// The pod before the clock is set by `step` milliseconds, and five simulated minutes later.
async fn after_step(step: i64, web: Value) -> (Value, Value) {
    let (api, env) = (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1));
    let mut settings = config("/nonexistent".as_ref());
    settings.runtime.simulated_machine = Some(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
    let mut agent = run_agent(settings, env.clone(), Scope::root("test"), api.client());
    api.put("pods", web);
    env.clock.timeout(Duration::from_secs(15), &mut agent).await.unwrap_err();
    let before = api.get("pods", "default", "web").unwrap();
    env.clock.set_offset(step);
    env.clock.timeout(Duration::from_mins(5), &mut agent).await.unwrap_err();
    (before, api.get("pods", "default", "web").unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_forward_ends_no_pod() {
    let web = pod("web", json!({"activeDeadlineSeconds": 3600, "containers": [{"name": "c", "image": "nginx:1"}]}));
    let (before, after) = after_step(YEAR_MS, web).await;
    assert_eq!([phase(&before), phase(&after)], ["Running"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_delays_no_restart() {
    let mut web = pod("web", json!({"containers": [{"name": "c", "image": "nginx:1"}]}));
    web["metadata"]["annotations"] = json!({"simulated.quorate.io/exit-code": "7"});
    let (before, after) = after_step(-YEAR_MS, web).await;
    let restarts = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap();
    assert!(restarts(&after) > restarts(&before), "{:#}", after["status"]);
}
