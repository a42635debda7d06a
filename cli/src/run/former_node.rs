//! The Node that `quorate up` has left behind before a reset.

use std::net::IpAddr;

use quorate_api::condition;
use quorate_reflector::client::{Client, Error, Request, items};
use serde_json::json;

/// Marks the Node as not ready if it was this machine's. Otherwise it would show Ready, and keep its name from the node
/// that joins in its place, until its grace period ends. The Node itself stays, with its labels, taints and pods.
pub(crate) async fn mark_not_ready(client: &Client, name: &str, address: IpAddr) -> Result<(), Error> {
    let path = format!("/api/v1/nodes/{name}");
    let Some(node) = client.get(&path).await? else { return Ok(()) };

    let is_own = items(&node, "/status/addresses").iter().any(|own| own["address"] == address.to_string());
    let is_ready =
        items(&node, "/status/conditions").iter().any(|own| own["type"] == "Ready" && own["status"] == "True");
    if !is_own || !is_ready {
        return Ok(());
    }

    let not_ready = condition::new("Ready", "False", "KubeletNotReady", "the node is joining again", client.now());
    let patch = json!({"status": {"conditions": [not_ready]}});

    client.request(&Request::strategic_patch(&format!("{path}/status"), &patch)).await.map(drop)
}
