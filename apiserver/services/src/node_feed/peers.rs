//! What `peerfeed` shows: the bound pods that a NetworkPolicy may select, in the form of `podpeers`.
//!
//! A pod that was shown once stays until it is deleted, because a node may still have the policy that selected it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::quorate::network::SOURCE_CLUSTER_LABEL;
use quorate_api::selector::LabelSelector;
use quorate_apiserver_storage::Stored;
use serde_json::Value;

use super::follower::Projection;
use super::journal::Content;
use crate::podpeers;

const PODS: &str = "pods";

type Labels = BTreeMap<String, String>;

/// Pods outside a policy's own namespace.
#[derive(Clone, PartialEq)]
struct Reach {
    namespaces: LabelSelector,
    pods: LabelSelector,
}

struct Unselected {
    namespace: String,
    labels: Labels,
    object: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Peers {
    /// By namespace and name.
    policies: BTreeMap<String, BTreeMap<String, Vec<Reach>>>,
    /// Those of all policies, each once.
    reaches: Vec<Reach>,
    namespaces: BTreeMap<String, Labels>,
    unselected: BTreeMap<Bytes, Unselected>,
    /// A policy or a namespace has changed since the unselected pods were last checked.
    may_select_more: bool,
}

impl Projection for Peers {
    const SOURCES: &'static [(&'static str, &'static str)] =
        &[("networking.k8s.io", "networkpolicies"), ("", "namespaces"), ("", PODS)];

    fn apply(&mut self, source: &'static str, key: &[u8], name: &str, object: Option<&Stored>, content: &mut Content) {
        match source {
            PODS => return self.apply_pod(key, name, object, content),
            "namespaces" => match object.map(labels) {
                Some(labels) if self.namespaces.get(name) == Some(&labels) => return,
                Some(labels) => drop(self.namespaces.insert(name.to_owned(), labels)),
                None => return drop(self.namespaces.remove(name)),
            },
            _ => self.apply_policy(name, object.map(|stored| stored.body_as().unwrap_or_default())),
        }
        // Nodes wait for the frame that reflects a policy, also if it selects no further pod.
        (self.may_select_more, content.is_due, content.is_urgent) = (true, true, true);
    }

    fn settle(&mut self, content: &mut Content) {
        if !std::mem::take(&mut self.may_select_more) {
            return;
        }
        self.reaches.clear();
        for reach in self.policies.values().flat_map(BTreeMap::values).flatten() {
            if !self.reaches.contains(reach) {
                self.reaches.push(reach.clone());
            }
        }
        let mut unselected = std::mem::take(&mut self.unselected);
        unselected.retain(|key, pod| {
            let is_selected = self.selects(&pod.namespace, &pod.labels);
            if is_selected {
                content.put(PODS, key, &pod.object);
            }
            !is_selected
        });
        self.unselected = unselected;
    }
}

impl Peers {
    fn apply_policy(&mut self, name: &str, policy: Option<Value>) {
        let (namespace, name) = name.split_once('/').unwrap_or_default();
        let own = self.policies.entry(namespace.to_owned()).or_default();
        match policy {
            Some(policy) => own.insert(name.to_owned(), reaches(&policy["spec"])),
            None => own.remove(name),
        };
        if own.is_empty() {
            self.policies.remove(namespace);
        }
    }

    fn apply_pod(&mut self, key: &[u8], name: &str, pod: Option<&Stored>, content: &mut Content) {
        self.unselected.remove(key);
        let Some(pod) = pod.filter(|pod| pod.field("spec.nodeName") != Some("")) else {
            return content.delete(PODS, key, name);
        };
        let object = match podpeers::for_feed(pod.body()) {
            Ok(object) => object,
            Err(error) => return tracing::error!(%error, pod = name, "the nodes' feed keeps a pod's last version"),
        };
        let (namespace, labels) = (name.split('/').next().unwrap_or_default().to_owned(), labels(pod));
        if content.has(key) || self.selects(&namespace, &labels) {
            content.put(PODS, key, &object);
        } else {
            self.unselected.insert(Bytes::copy_from_slice(key), Unselected { namespace, labels, object });
        }
    }

    fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        let own = self.namespaces.get(namespace);
        let reaches = |reach: &Reach| reach.pods.matches(labels) && own.is_none_or(|own| reach.namespaces.matches(own));
        self.policies.contains_key(namespace) || self.reaches.iter().any(reaches)
    }
}

fn labels(stored: &Stored) -> Labels {
    stored.labels().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// In doubt it selects too much: nodes evaluate the policy themselves.
fn reaches(spec: &Value) -> Vec<Reach> {
    let selector = |value: &Value| {
        let read = LabelSelector::from_json(Some(value)).ok().filter(|_| !value.is_null());
        let names_cluster =
            |read: &LabelSelector| read.requirements().iter().any(|own| own.key() == SOURCE_CLUSTER_LABEL);
        read.filter(|read| !names_cluster(read)).unwrap_or_else(LabelSelector::everything)
    };
    let peers =
        |direction: &str, field: &'static str| items(&spec[direction]).flat_map(move |rule| items(&rule[field]));
    let elsewhere =
        peers("ingress", "from").chain(peers("egress", "to")).filter(|peer| !peer["namespaceSelector"].is_null());
    let mut all: Vec<Reach> = elsewhere
        .map(|peer| Reach { namespaces: selector(&peer["namespaceSelector"]), pods: selector(&peer["podSelector"]) })
        .collect();
    // A named port means what its destination says, which may then be any pod.
    let names_port_anywhere = |rule: &Value| {
        items(&rule["ports"]).any(|port| port["port"].is_string())
            && (items(&rule["to"]).next().is_none() || items(&rule["to"]).any(|peer| !peer["ipBlock"].is_null()))
    };
    if items(&spec["egress"]).any(names_port_anywhere) {
        all.push(Reach { namespaces: LabelSelector::everything(), pods: LabelSelector::everything() });
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn selected(spec: &Value) -> [bool; 4] {
        let label = |key: &str, value: &str| Labels::from([(key.to_owned(), value.to_owned())]);
        let mut peers = Peers { may_select_more: true, ..Peers::default() };
        peers.namespaces.extend(["own", "a", "b"].map(|name| (name.to_owned(), label("name", name))));
        peers.apply_policy("own/policy", Some(json!({"spec": spec})));
        peers.settle(&mut Content::default());
        [("own", "db"), ("a", "web"), ("a", "db"), ("b", "web")]
            .map(|(namespace, app)| peers.selects(namespace, &label("app", app)))
    }

    #[test]
    fn a_policy_selects_its_namespace_and_its_peers() {
        let from = |peer: Value| json!({"ingress": [{"from": [peer]}]});
        let (a, web) = (json!({"matchLabels": {"name": "a"}}), json!({"matchLabels": {"app": "web"}}));
        assert_eq!(selected(&from(json!({"podSelector": web}))), [true, false, false, false]);
        assert_eq!(selected(&from(json!({"namespaceSelector": a}))), [true, true, true, false]);
        assert_eq!(selected(&from(json!({"namespaceSelector": {}, "podSelector": web}))), [true, true, false, true]);
        assert_eq!(
            selected(&from(json!({"namespaceSelector": {"matchLabels": {SOURCE_CLUSTER_LABEL: "eu"}}}))),
            [true; 4]
        );
        assert_eq!(selected(&json!({"egress": [{"ports": [{"port": 53}]}]})), [true, false, false, false]);
        assert_eq!(selected(&json!({"egress": [{"ports": [{"port": "dns"}]}]})), [true; 4]);
    }
}
