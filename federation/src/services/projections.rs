//! The fields of Services, ServiceExports, EndpointSlices and Nodes that multi-cluster services act on.
//!
//! Enumerations are strings and port numbers are wide, so that whatever a member's server accepts decodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use crate::client::Error;
use crate::object::{self, Meta};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServiceSpec {
    pub r#type: String,
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    pub ip_families: Vec<String>,
    pub selector: BTreeMap<String, String>,
    pub ports: Vec<ApiPort>,
    pub session_affinity: String,
    pub session_affinity_config: AffinityConfig,
    pub internal_traffic_policy: String,
    pub traffic_distribution: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServiceStatus {
    pub load_balancer: LoadBalancer,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LoadBalancer {
    pub ingress: Vec<Ingress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Ingress {
    pub ip: String,
    pub hostname: String,
}

#[derive(Default, Deserialize)]
pub(super) struct AffinityConfig {
    #[serde(default, rename = "clientIP")]
    pub client_ip: ClientIpConfig,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClientIpConfig {
    pub timeout_seconds: i64,
}

/// A port of a Service or of an EndpointSlice.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ApiPort {
    pub name: String,
    pub protocol: Option<String>,
    pub app_protocol: Option<String>,
    pub port: Option<i64>,
    pub node_port: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ExportSpec {
    pub exported_labels: BTreeMap<String, String>,
    pub exported_annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Slice {
    pub metadata: Meta,
    pub ports: Vec<ApiPort>,
    pub endpoints: Vec<SliceEndpoint>,
}

impl Slice {
    /// One slice that does not decode fails all, because leaving it out would take its endpoints away.
    pub(super) fn all(slices: &[Arc<Value>]) -> Result<Vec<Self>, Error> {
        slices.iter().map(|slice| object::whole(slice)).collect()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SliceEndpoint {
    pub addresses: Vec<String>,
    pub conditions: EndpointConditions,
    pub hostname: Option<String>,
    pub node_name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EndpointConditions {
    pub ready: Option<bool>,
    pub serving: bool,
    pub terminating: bool,
}

#[derive(Deserialize)]
pub(super) struct NodeSpec {
    #[serde(default, rename = "podCIDRs")]
    pub pod_cidrs: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct NodeStatus {
    #[serde(default)]
    pub addresses: Vec<NodeAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeAddress {
    pub r#type: String,
    pub address: String,
}
