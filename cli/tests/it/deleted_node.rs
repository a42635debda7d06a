//! A Node that is deleted while its machine is down, or whose machine is reset.

use serde_json::json;

use crate::api;
use crate::process::{Running, free_address, quorate, refusal, said};

#[tokio::test]
async fn an_agent_returns_with_the_token_that_it_joined_with_and_exits_without_one() {
    let (home, address) = (tempfile::tempdir().unwrap(), free_address());
    let run = |words: &str| {
        let mut command = quorate(words);
        command.current_dir(home.path());
        command
    };
    let node = |more: &str| {
        let flags = "--name n1 --data-dir n1 --runtime simulated --node-address 127.0.0.1";
        run(&format!("node {flags} --join {address} --balancer-listen {}{more}", free_address()))
    };
    let member = Running::start(run(&format!("server --name m1 --data-dir m1 --listen {address} --kubeconfig kc")));
    member.says("ready");
    let token = format!(" --token {}", said(run("token create --kubeconfig kc")).trim());
    Running::start(node(&token)).says("node agent started");

    let client = api::client(&home.path().join("kc")).await;
    let send = |method: &str, path: &str, body: serde_json::Value| {
        let request = http::Request::builder().method(method).uri(path).header("content-type", "application/json");
        client.request_status::<serde_json::Value>(request.body(body.to_string().into_bytes()).unwrap())
    };
    let taints = json!([{"key": "quorate.io/revoke", "effect": "NoSchedule"}]);
    // The agent may have ended before it registered.
    drop(send("DELETE", "/api/v1/nodes/n1", json!({})).await);
    api::create(&client, "/api/v1/nodes", &json!({"metadata": {"name": "n1"}, "spec": {"taints": taints}})).await;
    send("DELETE", "/api/v1/nodes/n1", json!({})).await.unwrap();

    let refused = refusal(node(""));
    assert!(refused.ends_with("was deleted after its certificate was issued; join it with a new token"), "{refused}");
    Running::start(node(&token)).says("node agent started");
    Running::start(node("")).says("node agent started");
}

#[tokio::test]
async fn after_a_reset_the_node_of_up_does_not_wait_for_its_former_self() {
    let (home, address) = (tempfile::tempdir().unwrap(), free_address());
    let up = || {
        let flags = "--name n1 --data-dir data --runtime simulated --node-address 127.0.0.1 --kubeconfig kc";
        let mut command = quorate(&format!("up {flags} --listen {address}"));
        command.current_dir(home.path());
        Running::start(command)
    };
    let first = up();
    first.says("node agent started");

    let client = api::client(&home.path().join("kc")).await;
    let ready = json!({"status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "conditions": [{"type": "Ready", "status": "True"}],
    }});
    let request =
        http::Request::patch("/api/v1/nodes/n1/status").header("content-type", "application/merge-patch+json");
    client.request::<serde_json::Value>(request.body(ready.to_string().into_bytes()).unwrap()).await.unwrap();
    drop(first);
    std::fs::remove_file(home.path().join("data/node/membership.json")).unwrap();

    let second = up();
    let waited = loop {
        let line = second.says("");
        if line.contains("waits for its name") || line.contains("node agent started") {
            break line.contains("waits for its name");
        }
    };
    assert!(!waited);
}
