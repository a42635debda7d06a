//! What the hub writes into a member about its WireGuard tunnels, and what that lets the member reach. Pure.
//!
//! The nodes read the record and set up the tunnels themselves. Exports are planned from the record as the member has
//! stored it, so an endpoint never reaches a node before the tunnel that protects it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use quorate_api::quorate::network::{
    WIREGUARD_KEYS_ANNOTATION, WIREGUARD_NETWORKS_ANNOTATION, WIREGUARD_PEERS_ANNOTATION,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::model::{Group, ipv4};
use crate::client::{items, text};
use crate::watcher::Key;

const MAX_NETWORKS: usize = 32;
const NODE_CONDITION: &str = "WireGuardReady";
/// Two keys in base64, and a comma.
const MAX_KEYS_BYTES: usize = 89;
const MAX_REASON_CHARS: usize = 64;
const MAX_MESSAGE_CHARS: usize = 600;

/// The EndpointSlice that carries the record. Nodes watch that kind anyway, and get it in order with the endpoints.
pub(super) fn key() -> Key {
    ("kube-system".to_owned(), "quorate-wireguard-peers".to_owned())
}

/// What a Node says about its WireGuard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Published {
    pub keys: String,
    pub networks: Vec<Ipv4Net>,
    /// The status, reason and message of its condition.
    pub condition: Option<(bool, String, String)>,
}

impl Published {
    pub(super) fn of(node: &Value) -> Self {
        let keys =
            node["metadata"]["annotations"][WIREGUARD_KEYS_ANNOTATION].as_str().filter(|it| it.len() <= MAX_KEYS_BYTES);
        let condition = items(node, "/status/conditions").iter().find(|it| it["type"] == NODE_CONDITION).map(|it| {
            let cut = |field, most| text(it, field).chars().take(most).collect();
            (it["status"] == "True", cut("/reason", MAX_REASON_CHARS), cut("/message", MAX_MESSAGE_CHARS))
        });
        let networks = node["metadata"]["annotations"][WIREGUARD_NETWORKS_ANNOTATION].as_str().unwrap_or_default();
        let networks = networks.split(',').take(MAX_NETWORKS).filter_map(|it| it.parse().ok()).collect();
        Self { keys: keys.unwrap_or_default().to_owned(), networks, condition }
    }
}

/// A node, as one end of tunnels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub name: String,
    pub endpoint: Option<Ipv4Addr>,
    pub pods: Option<Ipv4Net>,
    pub is_ready: bool,
    pub published: Published,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TunnelRecord {
    /// The member's own nodes, by name.
    pub nodes: BTreeMap<String, Own>,
    pub peers: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Own {
    /// Its address in the tunnel.
    pub address: Ipv4Addr,
    /// The keys of a rotation, once every other cluster has stored them. Only then does the node switch.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub acknowledged: String,
    /// Its networks that another cluster uses for its pods. The node opens them again at once if they were routed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contested: Vec<Ipv4Net>,
}

/// A node of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peer {
    pub cluster: String,
    pub node: String,
    /// Its address in the tunnel.
    pub address: Ipv4Addr,
    /// Absent if only that node can open the tunnel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Ipv4Addr>,
    pub keys: String,
    /// Present if the pods of the two clusters reach each other by their own addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Ipv4Net>,
    pub ready: bool,
    /// Its pods are meant to be reached outside the tunnel as soon as encryption is turned off.
    #[serde(default, rename = "sharesNetwork", skip_serializing_if = "std::ops::Not::not")]
    pub shares_network: bool,
}

impl TunnelRecord {
    /// A missing or damaged record has no peers.
    pub(super) fn of(slice: Option<&Value>) -> Self {
        let annotation = slice.and_then(|slice| slice["metadata"]["annotations"][WIREGUARD_PEERS_ANNOTATION].as_str());
        annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(super) fn tunnel_to(&self, cluster: &str) -> Tunnel<'_> {
        Tunnel(self.peers.iter().filter(|peer| peer.cluster == cluster).collect())
    }
}

/// The nodes of one other cluster.
#[derive(Debug)]
pub(super) struct Tunnel<'a>(pub Vec<&'a Peer>);

impl Tunnel<'_> {
    pub(super) fn has_keys(&self) -> bool {
        self.0.iter().any(|peer| !peer.keys.is_empty())
    }

    pub(super) fn routes_pods(&self) -> bool {
        self.0.iter().any(|peer| peer.pods.is_some())
    }

    /// The tunnel addresses of the ready nodes whose endpoint is among these gateways. Both lists are sorted.
    pub(super) fn gateways(&self, outer: &[IpAddr]) -> Vec<IpAddr> {
        let is_gateway = |peer: &&&Peer| {
            !peer.keys.is_empty() && peer.endpoint.is_some_and(|it| outer.binary_search(&it.into()).is_ok())
        };
        let addresses: BTreeSet<IpAddr> = self.0.iter().filter(is_gateway).map(|peer| peer.address.into()).collect();
        addresses.into_iter().collect()
    }

    /// All that is behind the tunnel, which is also where that cluster's connections come from.
    pub(super) fn ranges(&self) -> Vec<Ipv4Net> {
        self.0.iter().flat_map(|peer| peer.pods.into_iter().chain([peer.address.into()])).collect()
    }

    pub(super) fn sources(&self) -> Vec<String> {
        self.ranges().iter().map(ToString::to_string).collect()
    }

    /// Drops the endpoints to which a node would connect in clear text.
    pub(super) fn restrict(&self, groups: &mut Vec<Group>) {
        let ranges = Ipv4Net::aggregate(&self.ranges());
        let is_inside = |address: Ipv4Addr| ranges.iter().any(|range| range.contains(&address));
        for group in groups.iter_mut() {
            group.endpoints.retain(|endpoint| ipv4(endpoint.address).is_some_and(is_inside));
        }
        groups.retain(|group| !group.endpoints.is_empty());
    }
}
