//! The nodes: each is cordoned and drained if its pods would stop, gets its order, and is uncordoned.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use quorate_reflector::client::{Client, Resource, items, text};
use serde_json::{Value, json};

use super::members::{Members, POLL, RESTART_LIMIT};
use super::{Upgrade, drain};
use crate::run::upgrade::node::{ORDER_ANNOTATION, STATE_ANNOTATION};
use crate::run::upgrade::{Order, State};

const NODES: Resource = Resource::new("v1", "nodes", "Node");
/// On a Node that an upgrade has cordoned. One that was cordoned before stays so.
const CORDONED_ANNOTATION: &str = "upgrade.quorate.io/cordoned";

pub(super) struct Node {
    pub(super) state: State,
    is_ready: bool,
    is_unschedulable: bool,
    is_cordoned_by_us: bool,
    has_order: bool,
}

impl Node {
    fn of(node: &Value) -> Self {
        let annotations = &node["metadata"]["annotations"];
        Self {
            state: serde_json::from_str(annotations[STATE_ANNOTATION].as_str().unwrap_or_default()).unwrap_or_default(),
            is_ready: items(node, "/status/conditions")
                .iter()
                .any(|own| own["type"] == "Ready" && own["status"] == "True"),
            is_unschedulable: node["spec"]["unschedulable"] == true,
            is_cordoned_by_us: annotations[CORDONED_ANNOTATION].is_string(),
            has_order: annotations[ORDER_ANNOTATION].is_string(),
        }
    }

    /// Also if an interrupted run has left its marks.
    pub(super) fn is_open(&self, sha256: &str) -> bool {
        self.state.is_allowed
            && (self.state.sha256.as_deref() != Some(sha256) || self.is_cordoned_by_us || self.has_order)
    }
}

pub(super) async fn list(client: &Client) -> anyhow::Result<BTreeMap<String, Node>> {
    let nodes = client.list(&NODES, "", "").await.context("listing the nodes")?;
    Ok(nodes.items.iter().map(|node| (text(node, "/metadata/name").to_owned(), Node::of(node))).collect())
}

async fn get(client: &Client, name: &str) -> anyhow::Result<Node> {
    Ok(Node::of(&client.get(&NODES.path("", name)).await?.context("its Node was deleted")?))
}

pub(super) async fn replace(name: &str, members: &Members, order: &Order, flags: &Upgrade) -> anyhow::Result<()> {
    let (client, path) = (members.any(), NODES.path("", name));
    let node = get(client, name).await?;
    let upgrade = async {
        if node.state.sha256.as_ref() == Some(&order.sha256) {
            return Ok(());
        }
        if !node.is_ready && !node.has_order {
            bail!("it is not Ready; repair it, or leave it out with --machines");
        }
        if !node.state.keeps_pods {
            if !node.is_unschedulable {
                let cordon = json!({"metadata": {"annotations": {CORDONED_ANNOTATION: "true"}}, "spec": {"unschedulable": true}});
                client.patch(&path, &cordon).await?;
            }
            drain::run(client, name, flags).await?;
        }
        members.write("permit", &[("node", name), ("sha256", &order.sha256)]).await?;
        client
            .patch(&path, &json!({"metadata": {"annotations": {ORDER_ANNOTATION: serde_json::to_string(order)?}}}))
            .await?;
        await_outcome(client, name, order, flags).await
    };
    let outcome = upgrade.await;
    let mut restore = json!({"metadata": {"annotations": {ORDER_ANNOTATION: null, CORDONED_ANNOTATION: null}}});
    let restored = async {
        if get(client, name).await?.is_cordoned_by_us {
            restore["spec"] = json!({"unschedulable": null});
        }
        client.patch(&path, &restore).await.map(drop).context("it is still cordoned")
    };
    let restored = restored.await;
    outcome.and(restored)
}

async fn await_outcome(client: &Client, name: &str, order: &Order, flags: &Upgrade) -> anyhow::Result<()> {
    let clock = &client.env().clock;
    let deadline = clock.now() + flags.timeout + RESTART_LIMIT;
    while clock.now() < deadline {
        clock.sleep(POLL).await;
        let Ok(node) = get(client, name).await else { continue };
        if let Some(failure) = node.state.failure.filter(|failure| failure.attempt == order.attempt) {
            bail!("it runs its old binary: {}", failure.message);
        }
        if node.is_ready && node.state.sha256.as_ref() == Some(&order.sha256) {
            return Ok(());
        }
    }
    bail!("it has not come back with the new binary; see its log")
}
