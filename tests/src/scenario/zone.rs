//! A zone is gone: its member and every node in it, at the same moment, without a word.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use quorate_demo::cluster::Cluster;
use quorate_demo::kubectl::text;
use quorate_demo::scenario::failover::{judge, restart_stopped, runtime, under_load};
use quorate_demo::scenario::workload::{await_running, create, state};
use quorate_lab::await_until::await_true;
use quorate_lab::lab::Lab;
use quorate_lab::process::{Process, run_words};

const REPLICAS: usize = 4;
/// A node's silence is believed after 40 s; then its pods go, and others come.
const MOVED_DEADLINE: Duration = Duration::from_secs(120);

/// The links of nodes that nobody hears until this is dropped. Whether they stand still, too, nobody else can tell.
struct Silence(Vec<String>);

impl Silence {
    fn of(nodes: &[usize]) -> Result<Self> {
        let silence = Self(nodes.iter().map(|node| Lab::port(*node)).collect());
        silence.set("down")?;
        Ok(silence)
    }

    fn set(&self, state: &str) -> Result<()> {
        self.0.iter().try_for_each(|port| run_words(&["ip", "link", "set", port, state]).map(drop))
    }
}

impl Drop for Silence {
    fn drop(&mut self) {
        // One that stays cut off is missed by the next step, and goes with the cluster.
        self.set("up").ok();
    }
}

pub fn lose(cluster: &mut Cluster) -> Result<()> {
    deploy(cluster)?;
    // The leader's zone, if there are nodes in it.
    let lost = Some(cluster.leader()?).filter(|leader| *leader < cluster.nodes.len()).unwrap_or_default();
    let nodes: Vec<usize> = (lost..cluster.nodes.len()).step_by(cluster.members.len()).collect();
    let mut silence = None;
    let end = |member: &mut Process| {
        silence = Some(Silence::of(&nodes)?);
        member.kill()
    };
    let (history, fault) = runtime()?.block_on(under_load(cluster, lost, "zone", end))?;
    judge(&history, &fault)?;
    await_true("the lost pods to run elsewhere", MOVED_DEADLINE, || {
        let pods = cluster.kubectl.items(&["pods", "-l", "app=zone"])?;
        let is_lost = |node: &str| nodes.iter().any(|lost| cluster.nodes[*lost].name == node);
        let kept = pods.iter().filter(|pod| !is_lost(text(pod, "/spec/nodeName")) && state(pod) == "Running, Ready");
        Ok(kept.count() == REPLICAS)
    })?;

    drop(silence);
    restart_stopped(cluster)?;
    cluster.await_nodes_ready()?;
    // What the zone still ran is gone.
    await_running(&cluster.kubectl, "app=zone", REPLICAS)?;
    cluster.kubectl.run(&["delete", "deployment", "zone"])?;
    cluster.kubectl.run(&["delete", "configmaps", "-l", "history=zone", "--wait=false"]).map(drop)
}

/// Pods in every zone that do not wait long for a node to come back.
fn deploy(cluster: &Cluster) -> Result<()> {
    let toleration =
        |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1});
    let tolerations = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"].map(toleration);
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "zone"},
        "spec": {"replicas": REPLICAS, "selector": {"matchLabels": {"app": "zone"}}, "template": {
            "metadata": {"labels": {"app": "zone"}},
            "spec": {"tolerations": tolerations, "terminationGracePeriodSeconds": 1, "containers": [
                {"name": "pause", "image": "quorate/probe:1", "args": ["pause"]}]}}},
    });
    create(&cluster.kubectl, &cluster.lab.dir, &deployment)?;
    let pods = await_running(&cluster.kubectl, "app=zone", REPLICAS)?;
    let is_used = |node: &str| pods.iter().any(|pod| text(pod, "/spec/nodeName") == node);
    let unused: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).filter(|node| !is_used(node)).collect();
    ensure!(unused.is_empty(), "no pod is on {unused:?}: its loss would show nothing");
    Ok(())
}
