//! The nodes: each checks the binary, is cordoned and drained if its pods would stop, gets its order, and is uncordoned.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use quorate_reflector::client::{Client, Resource, items, text};
use serde_json::{Value, json};

use super::Options;
use super::drain;
use super::members::{Members, POLL, RESTART_LIMIT};
use crate::upgrade::protocol::{
    Action, Annotations, CORDONED_ANNOTATION, ORDER_ANNOTATION, Order, WORKLOADS_ANNOTATION, Workloads,
};

const NODES: Resource = Resource::new("v1", "nodes", "Node");

pub(super) struct Node {
    pub(super) annotations: Annotations,
    pub(super) kubelet_version: String,
    pub(super) is_ready: bool,
    is_unschedulable: bool,
}

impl Node {
    pub(super) fn of(node: &Value) -> Self {
        let annotations = &node["metadata"]["annotations"];
        let is_ready = |own: &Value| own["type"] == "Ready" && own["status"] == "True";
        Self {
            annotations: Annotations::decode(|key| annotations[key].as_str()),
            kubelet_version: text(node, "/status/nodeInfo/kubeletVersion").to_owned(),
            is_ready: items(node, "/status/conditions").iter().any(is_ready),
            is_unschedulable: node["spec"]["unschedulable"] == true,
        }
    }

    /// An interrupted run has left it cordoned, or with an order.
    pub(super) fn is_marked(&self) -> bool {
        self.annotations.is_cordoned || self.annotations.order.is_some()
    }

    pub(super) fn is_open(&self, sha256: &str) -> bool {
        self.annotations.state.is_allowed && self.annotations.state.sha256.as_deref() != Some(sha256)
    }
}

pub(super) async fn list(client: &Client) -> anyhow::Result<BTreeMap<String, Node>> {
    let nodes = client.list(&NODES, "", "").await.context("listing the nodes")?;
    Ok(nodes.items.iter().map(|node| (text(node, "/metadata/name").to_owned(), Node::of(node))).collect())
}

async fn get(client: &Client, name: &str) -> anyhow::Result<Node> {
    Ok(Node::of(&client.get(&NODES.path("", name)).await?.context("its Node was deleted")?))
}

async fn annotate(client: &Client, name: &str, key: &str, value: Option<String>) -> anyhow::Result<()> {
    client.patch(&NODES.path("", name), &json!({"metadata": {"annotations": {key: value}}})).await?;
    Ok(())
}

/// Withdraws the node's order, and lifts our cordon.
async fn release(client: &Client, name: &str) -> anyhow::Result<()> {
    let mut patch = json!({"metadata": {"annotations": {ORDER_ANNOTATION: null, CORDONED_ANNOTATION: null}}});
    if get(client, name).await?.annotations.is_cordoned {
        patch["spec"] = json!({"unschedulable": null});
    }
    client.patch(&NODES.path("", name), &patch).await.map(drop).context("it is still cordoned")
}

/// After an interruption. Returns the nodes that stay cordoned, since they are restarting.
pub(super) async fn release_all(client: &Client) -> anyhow::Result<Vec<String>> {
    let mut left = Vec::new();
    for (name, node) in list(client).await?.into_iter().filter(|(_, node)| node.is_marked()) {
        let is_restarting = node.annotations.order.is_some_and(|order| !order.only_checks);
        if is_restarting && node.annotations.is_cordoned { left.push(name) } else { release(client, &name).await? }
    }
    Ok(left)
}

/// Completes what an interrupted run has begun, so that no two nodes are disturbed at once.
pub(super) async fn resume(client: &Client, options: &Options) -> anyhow::Result<()> {
    for (name, node) in list(client).await? {
        if node.is_marked() {
            release(client, &name).await.with_context(|| format!("node {name}"))?;
        }
        if let Some(workloads) = node.annotations.workloads.filter(|_| options.concerns(&name)) {
            recover(client, &name, &workloads, options).await.with_context(|| format!("node {name}"))?;
        }
    }
    Ok(())
}

pub(super) async fn forget_workloads(client: &Client, known: &BTreeMap<String, Node>) -> anyhow::Result<()> {
    for (name, _) in known.iter().filter(|(_, node)| node.annotations.workloads.is_some()) {
        annotate(client, name, WORKLOADS_ANNOTATION, None).await?;
    }
    Ok(())
}

async fn recover(client: &Client, name: &str, workloads: &Workloads, options: &Options) -> anyhow::Result<()> {
    drain::await_workloads(client, workloads, options).await?;
    annotate(client, name, WORKLOADS_ANNOTATION, None).await
}

/// Runs `work` while the node is drained, and returns when its workloads have recovered.
pub(super) async fn while_drained(
    client: &Client,
    name: &str,
    options: &Options,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let workloads = drain::workloads(client, name).await?;
    let mut patch = json!({"metadata": {"annotations": {WORKLOADS_ANNOTATION: serde_json::to_string(&workloads)?}}});
    if !get(client, name).await?.is_unschedulable {
        patch["metadata"]["annotations"][CORDONED_ANNOTATION] = "true".into();
        patch["spec"] = json!({"unschedulable": true});
    }
    client.patch(&NODES.path("", name), &patch).await?;
    let outcome = match Box::pin(drain::run(client, name, options)).await {
        Ok(()) => work.await,
        refused => refused,
    };
    outcome.and(release(client, name).await)?;
    recover(client, name, &workloads, options).await
}

pub(super) async fn replace(name: &str, members: &Members, order: &Order, options: &Options) -> anyhow::Result<()> {
    let (client, node) = (members.any(), get(members.any(), name).await?);
    ensure!(node.is_ready, "it is not Ready; repair it, or leave it out with --machines");
    members.write(&Action::Permit { node: name.to_owned(), sha256: order.sha256.clone() }).await?;
    let upgrade = async {
        carry_out(client, name, &Order { only_checks: true, ..order.clone() }, options).await?;
        // An interrupted run's order has taken effect meanwhile.
        if !get(client, name).await?.is_open(&order.sha256) {
            return Ok(());
        }
        let restart = Box::pin(carry_out(client, name, order, options));
        if node.annotations.state.keeps_pods {
            restart.await
        } else {
            while_drained(client, name, options, restart).await
        }
    };
    let outcome = Box::pin(upgrade).await;
    outcome.and(release(client, name).await)
}

async fn carry_out(client: &Client, name: &str, order: &Order, options: &Options) -> anyhow::Result<()> {
    annotate(client, name, ORDER_ANNOTATION, Some(serde_json::to_string(order)?)).await?;
    let clock = &client.env().clock;
    let deadline = clock.now() + options.timeout + RESTART_LIMIT;
    while clock.now() < deadline {
        clock.sleep(POLL).await;
        let Ok(Node { annotations: Annotations { state, .. }, is_ready, .. }) = get(client, name).await else {
            continue;
        };
        if let Some(failure) = state.failure.filter(|failure| failure.attempt == order.attempt) {
            bail!("it runs its old binary: {}", failure.message);
        }
        let is_checked = order.only_checks && state.checked.as_ref() == Some(&order.attempt);
        if is_checked || (is_ready && state.sha256.as_ref() == Some(&order.sha256)) {
            return Ok(());
        }
    }
    bail!("it has not come back with the new binary; see its log")
}
