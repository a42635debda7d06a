//! Pods as policies see them, and the selections of pods that become sets in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use quorate_api::selector::{LabelSelector, Operator};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::catalog::Protocol;
use crate::proxy::family::Family;

pub(crate) type Labels = BTreeMap<String, String>;
/// Namespace and name.
pub(crate) type Key = (String, String);
pub(crate) type PortName = (Protocol, String);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pod {
    pub(crate) labels: Labels,
    /// From the status, at most one of each family. Empty for a pod of this node, whose sandbox has the address first,
    /// and for a pod that has ended, whose address may be another's by now.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) ports: Vec<(PortName, u16)>,
}

impl Pod {
    /// `None` for a pod in the host's network: its traffic counts as its node's.
    pub(crate) fn of(object: &Value, own_node: &str) -> Option<Self> {
        let (spec, status) = (&object["spec"], &object["status"]);
        if spec["hostNetwork"] == true {
            return None;
        }
        let has_ended = status["phase"] == "Succeeded" || status["phase"] == "Failed";
        let texts = || items(&status["podIPs"]).map(|entry| &entry["ip"]).chain([&status["podIP"]]);
        let first = |family: Family| texts().filter_map(|text| text.as_str()?.parse().ok()).find(|it| family.has(*it));
        let is_remote = !has_ended && spec["nodeName"] != own_node;
        let sidecars = items(&spec["initContainers"]).filter(|container| container["restartPolicy"] == "Always");
        let ports = items(&spec["containers"]).chain(sidecars).flat_map(|container| items(&container["ports"]));
        let named = ports.filter_map(|port| {
            let name = (Protocol::parse(port["protocol"].as_str())?, port["name"].as_str()?.to_owned());
            Some((name, port["containerPort"].as_u64()?.try_into().ok()?))
        });
        Some(Self {
            labels: labels_of(object),
            addresses: Family::BOTH.into_iter().filter(|_| is_remote).filter_map(first).collect(),
            ports: named.collect(),
        })
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn labels_of(object: &Value) -> Labels {
    let labels = object["metadata"]["labels"].as_object().into_iter().flatten();
    labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// A name for the kernel that derives from `content`. With 128 bits, no tenant can make it collide with another's.
pub(crate) fn content_name(prefix: &str, content: &str) -> String {
    let number = Sha256::digest(content).iter().take(16).fold(0u128, |number, byte| number << 8 | u128::from(*byte));
    format!("{prefix}_{number:032x}")
}

#[derive(Debug, Clone)]
pub(crate) enum Namespaces {
    Named(String),
    Matching(LabelSelector),
}

/// One entry of `from` or `to` that names pods.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) namespaces: Namespaces,
    pub(crate) pods: LabelSelector,
}

/// A member of a set: an address, or for named ports an address with a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Element {
    pub(crate) address: IpAddr,
    pub(crate) port: Option<(Protocol, u16)>,
}

/// A pod with everything that decides whether a selection holds it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) namespace: &'a str,
    /// `None` until the namespace has been seen.
    pub(crate) namespace_labels: Option<&'a Labels>,
    pub(crate) pod: &'a Pod,
    pub(crate) address: IpAddr,
}

/// Positions of peers by a label that they require, so that a pod is compared with few of 10,000 peers.
#[derive(Debug, Default)]
struct Index(BTreeMap<String, BTreeMap<String, Vec<usize>>>);

impl Index {
    /// False if the selector requires no label to have one of a list of values.
    fn add(&mut self, selector: &LabelSelector, position: usize) -> bool {
        let mut requirements = selector.requirements().iter();
        let Some(required) = requirements.find(|one| matches!(one.operator(), Operator::Equals | Operator::In)) else {
            return false;
        };
        let by_value = self.0.entry(required.key().to_owned()).or_default();
        for value in required.values() {
            by_value.entry(value.clone()).or_default().push(position);
        }
        true
    }

    fn find<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = &'a usize> {
        labels.iter().filter_map(|(key, value)| self.0.get(key)?.get(value)).flatten()
    }
}

/// The pods that match any of a list of peers; with port names, those ports of them.
#[derive(Debug)]
pub(crate) struct Selection {
    /// The name of its set.
    pub(crate) name: String,
    pub(crate) port_names: BTreeSet<PortName>,
    /// The namespace that holds all of its pods, if there is one.
    pub(crate) only_in: Option<String>,
    peers: Vec<Peer>,
    by_pod_label: Index,
    by_namespace_label: Index,
    unindexed: Vec<usize>,
}

impl Selection {
    pub(crate) fn new(peers: Vec<Peer>, port_names: BTreeSet<PortName>) -> Self {
        let (mut by_pod_label, mut by_namespace_label, mut unindexed) = (Index::default(), Index::default(), vec![]);
        let mut scopes = BTreeSet::new();
        for (position, peer) in peers.iter().enumerate() {
            let (scope, selector) = match &peer.namespaces {
                Namespaces::Named(name) => (Some(name), None),
                Namespaces::Matching(selector) => (None, Some(selector)),
            };
            scopes.insert(scope);
            if !by_pod_label.add(&peer.pods, position)
                && !selector.is_some_and(|selector| by_namespace_label.add(selector, position))
            {
                unindexed.push(position);
            }
        }
        let only_in = scopes.first().copied().flatten().filter(|_| scopes.len() == 1).cloned();
        let name = content_name("pods", &format!("{peers:?} {port_names:?}"));
        Self { name, port_names, only_in, peers, by_pod_label, by_namespace_label, unindexed }
    }

    /// What the pod contributes to the set.
    pub(crate) fn elements(&self, candidate: Candidate<'_>) -> Vec<Element> {
        let address = candidate.address;
        if !self.holds(candidate) {
            return Vec::new();
        }
        if self.port_names.is_empty() {
            return vec![Element { address, port: None }];
        }
        let named = candidate.pod.ports.iter().filter(|(name, _)| self.port_names.contains(name));
        named.map(|((protocol, _), number)| Element { address, port: Some((*protocol, *number)) }).collect()
    }

    fn holds(&self, Candidate { namespace, namespace_labels, pod, .. }: Candidate<'_>) -> bool {
        if self.only_in.as_ref().is_some_and(|only| only != namespace) {
            return false;
        }
        let by_namespace = namespace_labels.into_iter().flat_map(|labels| self.by_namespace_label.find(labels));
        let positions = self.unindexed.iter().chain(self.by_pod_label.find(&pod.labels)).chain(by_namespace);
        positions.filter_map(|position| self.peers.get(*position)).any(|peer| {
            let in_scope = match &peer.namespaces {
                Namespaces::Named(name) => name == namespace,
                Namespaces::Matching(selector) => {
                    selector.is_everything() || namespace_labels.is_some_and(|labels| selector.matches(labels))
                }
            };
            in_scope && peer.pods.matches(&pod.labels)
        })
    }
}
