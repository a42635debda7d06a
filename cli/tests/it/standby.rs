//! A follower that becomes the leader acts from the caches that it has kept.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::api::{client, create, get};
use crate::process::{Running, free_address, quorate, said};
use crate::simulated_nodes::await_items;

const NAMES: [&str; 3] = ["a", "b", "c"];
const PODS: &str = "/api/v1/namespaces/default/pods";
const SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";

async fn pod_watches(member: &kube::Client) -> usize {
    let metrics = member.request_text(http::Request::get("/metrics").body(Vec::new()).unwrap()).await.unwrap();
    let open = metrics.lines().find(|line| line.starts_with("apiserver_longrunning") && line.contains("\"pods\""));
    open.map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

#[tokio::test]
async fn a_new_leader_neither_lists_nor_repeats_what_the_old_one_did() {
    let home = tempfile::tempdir().unwrap();
    let (pki, peers) = (home.path().join("pki"), NAMES.map(|_| free_address()));
    let mut authority = quorate("pki create --dir");
    authority.arg(&pki);
    said(authority);
    let all = format!("a={},b={},c={}", peers[0], peers[1], peers[2]);
    let members = [0, 1, 2].map(|number| {
        let (name, peer, api) = (NAMES[number], &peers[number], free_address());
        let mut command =
            quorate(&format!("server --name {name} --listen {api} --listen-peer {peer} --initial-members {all}"));
        command.arg("--pki-dir").arg(&pki).arg("--data-dir").arg(home.path().join(name));
        command.arg("--kubeconfig").arg(home.path().join(format!("{name}.yaml")));
        Running::start(command)
    });
    let mut clients = Vec::new();
    for (member, name) in members.iter().zip(NAMES) {
        member.says(": ready");
        clients.push(client(&home.path().join(format!("{name}.yaml"))).await);
    }
    for member in &clients {
        let clock = quorate_env::Clock::real();
        let watching = async {
            while pod_watches(member).await < 2 {
                clock.sleep(Duration::from_millis(100)).await;
            }
        };
        clock.timeout(Duration::from_secs(60), watching).await.unwrap();
    }
    let leader = get(&clients[0], "/quorate/v1/status").await.unwrap()["leader"].clone();
    let leader = NAMES.iter().position(|name| leader == *name).unwrap();
    let follower = &clients[(leader + 1) % 3];
    let mut nodes = quorate("node --simulated-nodes 1 --name sim --kubeconfig");
    nodes.arg(home.path().join(format!("{}.yaml", NAMES[(leader + 1) % 3])));
    let _nodes = Running::start(nodes);

    let (labels, containers) = (json!({"app": "web"}), json!([{"name": "web", "image": "web:1"}]));
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": 40, "selector": {"matchLabels": labels}, "template": template});
    create(follower, SETS, &json!({"metadata": {"name": "web"}, "spec": spec})).await;
    await_items(follower, PODS, |pods| !pods.is_empty()).await;
    members[leader].signal(Signal::SIGTERM);

    let runs = |pod: &Value| pod["status"]["phase"] == "Running";
    await_items(follower, PODS, |pods| pods.len() == 40 && pods.iter().all(runs)).await;
    let surplus = get(follower, "/api/v1/events?fieldSelector=reason=SuccessfulDelete").await.unwrap();
    assert_eq!(surplus["items"], json!([]));
    let successor = get(follower, "/quorate/v1/status").await.unwrap()["leader"].clone();
    members[NAMES.iter().position(|name| successor == *name).unwrap()].says("is_warm=true");

    let _gone: Value =
        follower.request(http::Request::delete(format!("{SETS}/web")).body(Vec::new()).unwrap()).await.unwrap();
    await_items(follower, PODS, <[Value]>::is_empty).await;
}
