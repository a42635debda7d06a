//! What the cluster gives a node that joins it: its part of the address plan, and its serving certificate.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use tokio::sync::watch;

/// The cluster's address plan as the node needs it.
#[derive(Clone, Debug)]
pub struct ClusterNetwork {
    /// Addresses of this node's pods. When absent, the agent waits for `spec.podCIDR` of its Node object.
    pub pod_cidr: Option<IpNet>,
    pub service_cidr: IpNet,
    /// The cluster IP of DNS.
    pub dns: IpAddr,
    /// For example `cluster.local`.
    pub domain: String,
}

impl Default for ClusterNetwork {
    /// For a node whose pods have no resolver and no proxy.
    fn default() -> Self {
        Self {
            pod_cidr: None,
            service_cidr: IpNet::default(),
            dns: Ipv4Addr::UNSPECIFIED.into(),
            domain: "cluster.local".to_owned(),
        }
    }
}

/// The node's serving certificate, which may be renewed, and the authority whose client certificates are let in.
#[derive(Clone)]
pub struct ServerTls {
    /// Changes only together with `leaf`, and before it.
    pub ca_pem: watch::Receiver<String>,
    pub leaf: watch::Receiver<Leaf>,
}

/// A certificate and its key.
#[derive(Clone)]
pub struct Leaf {
    pub cert_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for Leaf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Leaf")
    }
}

impl ServerTls {
    /// A certificate that stays the same.
    pub fn fixed(ca_pem: String, leaf: Leaf) -> Self {
        Self { ca_pem: watch::Sender::new(ca_pem).subscribe(), leaf: watch::Sender::new(leaf).subscribe() }
    }
}

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServerTls")
    }
}
