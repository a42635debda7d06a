//! The bodies of [`JOIN_PATH`](super::routes::JOIN_PATH). Readers ignore unknown fields.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// What a node sends: its name, and requests for its two certificates.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRequest {
    pub node: String,
    pub client_csr: String,
    pub serving_csr: String,
}

/// The answer to a [`NodeRequest`]: certificates in PEM, and the cluster's network settings.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeAnswer {
    pub ca: String,
    pub client_cert: String,
    pub serving_cert: String,
    /// The API addresses of the members that are alive.
    pub members: Vec<String>,
    #[serde(default)]
    pub pod_cidr: Option<IpNet>,
    pub cluster_dns: IpAddr,
    pub cluster_domain: String,
    pub service_cidr: IpNet,
}

/// What a new member sends.
#[expect(missing_debug_implementations, reason = "the invitation is a secret")]
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRequest {
    pub member: String,
    pub peer_address: String,
    pub invitation: String,
}
