//! Which nodes of a member cluster serve the node ports of its exports. Pure.
//!
//! kube-proxy would admit any client, so the gateway Service is reserved for Quorate's proxy. A Quorate agent has that,
//! and any other node needs the firewall's pod. Without either, the node's ports stay closed.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::{Resource, text};
use crate::cluster::is_quorate;
use crate::object;

pub(super) const PODS: Resource = Resource::new("v1", "pods", "Pod");
pub(super) const NAMESPACE: &str = "kube-system";
/// As in the firewall's manifest. That of 0.3.0, which only filtered, lacks the label.
pub(super) const SELECTOR: &str = "federation.quorate.io/serves-node-ports=true";

/// The program that runs a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Agent {
    Kubelet,
    Quorate,
    /// Of 0.3.0 or earlier: it enforces the source ranges, but ignores a reserved Service.
    EarlierQuorate,
}

impl Agent {
    /// Agents have published their addresses since the release that brought reserved Services.
    pub(super) fn of(node: &Value, publishes_addresses: bool) -> Self {
        match (is_quorate(text(node, "/status/nodeInfo/kubeletVersion")), publishes_addresses) {
            (false, _) => Self::Kubelet,
            (true, true) => Self::Quorate,
            (true, false) => Self::EarlierQuorate,
        }
    }
}

/// The node of a firewall's pod, if that is ready.
pub(super) fn project_pod(pod: &Value) -> Value {
    let is_ready = object::has_condition(pod, "Ready").is_ok_and(|is_ready| is_ready);
    json!(is_ready.then(|| text(pod, "/spec/nodeName")))
}

/// The nodes on which a firewall runs.
#[derive(Debug, Default)]
pub(super) struct Firewalls(BTreeSet<String>);

impl Firewalls {
    /// From projected pods.
    pub(super) fn of(pods: &[Arc<Value>]) -> Self {
        Self(pods.iter().filter_map(|node| Some(node.as_str()?.to_owned())).collect())
    }

    /// Whether the node would serve a reserved Service.
    pub(super) fn serves(&self, node: &str, agent: Agent) -> bool {
        agent == Agent::Quorate || self.0.contains(node)
    }
}
