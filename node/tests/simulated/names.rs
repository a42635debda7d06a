//! Two agents under one name, in simulated time.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::{Env, Scope};
use quorate_node::agent::AgentError;
use quorate_node::runtime::SimulatedRuntime;
use quorate_node::{Config, run_agent};
use serde_json::{Value, json};

use crate::api::Api;
use crate::{config, phase, pod};

type Agent = BoxFuture<'static, Result<(), AgentError>>;

/// On a machine of its own, at 192.0.2.`host`.
fn agent(api: &Api, host: u8, env: &Env, scope: &Scope) -> Agent {
    let mut settings = Config { addresses: vec![[192, 0, 2, host].into()], ..config("/nonexistent".as_ref()) };
    settings.runtime.simulated_machine = Some(SimulatedRuntime::new(env.clone(), "10.244.1.0/24".parse().unwrap()));
    run_agent(settings, env.clone(), scope.clone(), api.client())
}

fn world() -> (Api, Env, Scope) {
    (Api::new(), Env::simulated("2026-06-01T00:00:00Z".parse().unwrap(), 1), Scope::root("test"))
}

fn address(api: &Api) -> Value {
    api.get("nodes", "", "n1").unwrap()["status"]["addresses"][0]["address"].clone()
}

fn holder(api: &Api) -> Value {
    api.get("leases", "kube-node-lease", "n1").unwrap()["metadata"]["annotations"]["quorate.io/agent"].clone()
}

/// Lets agents run, none of which may exit.
async fn run_for(seconds: u64, agents: &mut [&mut Agent], env: &Env) {
    let first = futures::future::select_all(agents.iter_mut());
    let ended = env.clock.timeout(Duration::from_secs(seconds), first).await;
    assert!(ended.is_err(), "{:?}", ended.map(|(outcome, ..)| outcome).ok());
}

#[tokio::test(start_paused = true)]
async fn a_copy_writes_nothing_while_the_first_agent_runs_or_reboots() {
    let (api, env, scope) = world();
    api.put("pods", pod("web", json!({"containers": [{"name": "c", "image": "nginx:1"}]})));
    let (original, rebooted) = (scope.child("original"), scope.child("rebooted"));
    let mut first = agent(&api, 1, &env, &original);
    run_for(30, &mut [&mut first], &env).await;
    let objects = || (api.get("nodes", "", "n1").unwrap(), api.get("pods", "default", "web").unwrap());
    let before = objects();
    assert_eq!(phase(&before.1), "Running");

    let mut copy = agent(&api, 2, &env, &scope);
    run_for(120, &mut [&mut first, &mut copy], &env).await;
    assert_eq!(objects(), before);
    let told = "DuplicateNodeName: another agent, at 192.0.2.1, runs under the same name \"n1\", so this one waits";
    assert_eq!(api.events().iter().filter(|event| event.starts_with(told)).count(), 1, "{:?}", api.events());

    original.cancel();
    first.await.unwrap();
    run_for(120, &mut [&mut copy], &env).await;
    let (earlier, mut first) = (holder(&api), agent(&api, 1, &env, &rebooted));
    run_for(1, &mut [&mut first, &mut copy], &env).await;
    assert_ne!(holder(&api), earlier, "a restart does not wait");
    assert_eq!(address(&api), "192.0.2.1");

    rebooted.cancel();
    first.await.unwrap();
    run_for(400, &mut [&mut copy], &env).await;
    assert_eq!(address(&api), "192.0.2.2");
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_looks_like_a_restart_exits() {
    let (api, env, scope) = world();
    let mut first = agent(&api, 1, &env, &scope.child("first"));
    run_for(15, &mut [&mut first], &env).await;
    let twin = env.clock.timeout(Duration::from_mins(2), agent(&api, 1, &env, &scope.child("twin")));
    let why = tokio::select! {
        ended = &mut first => panic!("{ended:?}"),
        ended = twin => ended.unwrap().unwrap_err().to_string(),
    };
    assert!(why.contains("runs under the same name \"n1\", so this one stops"), "{why}");
    run_for(60, &mut [&mut first], &env).await;
}

#[tokio::test(start_paused = true)]
async fn restores_that_bring_back_an_earlier_run_end_no_agent() {
    let (api, env, scope) = world();
    let before = scope.child("before");
    let mut earlier = agent(&api, 1, &env, &before);
    run_for(15, &mut [&mut earlier], &env).await;
    let backup = api.get("leases", "kube-node-lease", "n1").unwrap();
    before.cancel();
    earlier.await.unwrap();
    let mut present = agent(&api, 1, &env, &scope);
    run_for(15, &mut [&mut present], &env).await;
    let own = holder(&api);
    for _restore in 0..3 {
        api.put("leases", backup.clone());
        run_for(45, &mut [&mut present], &env).await;
        assert_eq!(holder(&api), own);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_brings_back_a_replaced_machine_ends_no_agent() {
    let (api, env, scope) = world();
    let before = scope.child("before");
    let mut replaced = agent(&api, 1, &env, &before);
    run_for(15, &mut [&mut replaced], &env).await;
    let backup = api.get("leases", "kube-node-lease", "n1").unwrap();
    before.cancel();
    replaced.await.unwrap();
    let mut present = agent(&api, 2, &env, &scope);
    run_for(90, &mut [&mut present], &env).await;
    api.put("leases", backup);
    run_for(90, &mut [&mut present], &env).await;
    assert!(holder(&api).as_str().unwrap().contains("192.0.2.2"), "{}", holder(&api));
}
