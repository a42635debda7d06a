//! What the federation's hub writes into this cluster about its tunnels to other clusters.
//!
//! The record is an annotation of an EndpointSlice, since nodes watch those anyway: it arrives before the remote
//! endpoints that depend on it, and in the same first list. Only administrators can write to its namespace.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_api::quorate::network::WIREGUARD_PEERS_ANNOTATION;
use serde::Deserialize;
use serde_json::Value;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "quorate-wireguard-peers";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// This cluster's nodes, by name.
    pub(super) nodes: BTreeMap<String, Own>,
    pub(super) peers: Vec<Remote>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Own {
    /// Its address in the tunnel.
    pub(super) address: Ipv4Addr,
    /// Its keys, once all other clusters have them.
    #[serde(default)]
    pub(super) acknowledged: String,
    /// Networks of the machine that another cluster uses for its pods. That cluster is reached through node ports.
    #[serde(default)]
    pub(super) contested: Vec<Ipv4Net>,
}

/// A node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Remote {
    pub(super) cluster: String,
    pub(super) node: String,
    /// Its address in the tunnel.
    pub(super) address: Ipv4Addr,
    /// Absent if only that node can open the tunnel.
    pub(super) endpoint: Option<Ipv4Addr>,
    #[serde(default)]
    pub(super) keys: String,
    /// Present if pods reach each other by their own addresses.
    pub(super) pods: Option<Ipv4Net>,
    #[serde(default)]
    pub(super) ready: bool,
    /// Its pods are meant to be reached outside the tunnel as soon as encryption is turned off.
    #[serde(default, rename = "sharesNetwork")]
    pub(super) shares_network: bool,
}

impl Record {
    pub(crate) fn is_in(slice: &Value) -> bool {
        slice["metadata"]["namespace"] == NAMESPACE && slice["metadata"]["name"] == NAME
    }

    pub(crate) fn of(slice: &Value) -> Result<Self, serde_json::Error> {
        serde_json::from_str(slice["metadata"]["annotations"][WIREGUARD_PEERS_ANNOTATION].as_str().unwrap_or_default())
    }

    /// Where the addresses of other clusters are.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = Ipv4Net> {
        self.peers.iter().filter_map(|peer| Some(peer.pods?.trunc())).chain([super::TUNNEL_ADDRESSES])
    }
}
