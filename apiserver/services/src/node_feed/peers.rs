//! What `peerfeed` shows: the bound pods that a NetworkPolicy may select, in the form of `podpeers`.
//!
//! A pod that was shown once stays until it is deleted, because a node may still have the policy that selected it.

use std::collections::{BTreeMap, BTreeSet};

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
#[derive(Clone, Debug)]
struct Reach {
    namespaces: LabelSelector,
    pods: LabelSelector,
}

impl Reach {
    /// Selectors have no order of their own.
    fn key(&self) -> String {
        format!("{self:?}")
    }

    fn includes(&self, namespace: Option<&Labels>) -> bool {
        namespace.is_none_or(|labels| self.namespaces.matches(labels))
    }
}

struct Unselected {
    labels: Labels,
    object: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Peers {
    /// By namespace and name.
    policies: BTreeMap<String, BTreeMap<String, Vec<Reach>>>,
    /// Those of all policies, each once, with the number of its uses.
    reaches: BTreeMap<String, (Reach, usize)>,
    namespaces: BTreeMap<String, Labels>,
    /// By namespace and key in the store.
    unselected: BTreeMap<String, BTreeMap<Bytes, Unselected>>,
    /// Since the last frame: the namespaces whose labels or policies have changed.
    changed_namespaces: BTreeSet<String>,
    /// Since the last frame: the keys of the reaches that no policy had before.
    new_reaches: BTreeSet<String>,
}

impl Projection for Peers {
    const SOURCES: &'static [(&'static str, &'static str)] =
        &[("networking.k8s.io", "networkpolicies"), ("", "namespaces"), ("", PODS)];

    fn apply(&mut self, source: &'static str, key: &[u8], name: &str, object: Option<&Stored>, content: &mut Content) {
        match source {
            PODS => return self.apply_pod(key, name, object, content),
            "namespaces" => match object.map(labels) {
                Some(labels) if self.namespaces.get(name) == Some(&labels) => return,
                Some(labels) => {
                    self.namespaces.insert(name.to_owned(), labels);
                    self.changed_namespaces.insert(name.to_owned());
                }
                None => return drop(self.namespaces.remove(name)),
            },
            _ => self.apply_policy(name, object.map(|stored| stored.body_as().unwrap_or_default())),
        }
        // Nodes wait for the frame that reflects a policy, also if it selects no further pod.
        (content.is_due, content.is_urgent) = (true, true);
    }

    fn settle(&mut self, content: &mut Content) {
        for namespace in self.take_affected() {
            let Some(mut pods) = self.unselected.remove(&namespace) else { continue };
            for (key, pod) in pods.extract_if(.., |_, pod| self.selects(&namespace, &pod.labels)) {
                content.put(PODS, &key, &pod.object);
            }
            if !pods.is_empty() {
                self.unselected.insert(namespace, pods);
            }
        }
    }
}

impl Peers {
    /// The namespaces in which the changes since the last frame may select further pods.
    fn take_affected(&mut self) -> BTreeSet<String> {
        let mut affected = std::mem::take(&mut self.changed_namespaces);

        for key in std::mem::take(&mut self.new_reaches) {
            let Some((reach, _)) = self.reaches.get(&key) else { continue };
            let included = self.unselected.iter().filter(|(name, _)| reach.includes(self.namespaces.get(*name)));
            let selected = included.filter(|(_, pods)| pods.values().any(|pod| reach.pods.matches(&pod.labels)));
            affected.extend(selected.map(|(name, _)| name.clone()));
        }
        affected
    }

    fn apply_policy(&mut self, name: &str, policy: Option<Value>) {
        let (namespace, name) = name.split_once('/').unwrap_or_default();
        let new = policy.map(|policy| reaches(&policy["spec"]));
        for reach in new.iter().flatten() {
            let (_, uses) = self.reaches.entry(reach.key()).or_insert_with_key(|key| {
                self.new_reaches.insert(key.clone());
                (reach.clone(), 0)
            });
            *uses += 1;
        }

        let own = self.policies.entry(namespace.to_owned()).or_default();
        let old = match new {
            Some(new) => own.insert(name.to_owned(), new),
            None => own.remove(name),
        };
        if own.is_empty() {
            self.policies.remove(namespace);
        }
        self.changed_namespaces.insert(namespace.to_owned());

        for key in old.iter().flatten().map(Reach::key) {
            let Some((_, uses)) = self.reaches.get_mut(&key) else { continue };
            *uses -= 1;
            if *uses == 0 {
                self.reaches.remove(&key);
            }
        }
    }

    fn apply_pod(&mut self, key: &[u8], name: &str, pod: Option<&Stored>, content: &mut Content) {
        let (namespace, _) = name.split_once('/').unwrap_or_default();
        if let Some(pods) = self.unselected.get_mut(namespace)
            && pods.remove(key).is_some()
            && pods.is_empty()
        {
            self.unselected.remove(namespace);
        }

        let Some(pod) = pod.filter(|pod| pod.field("spec.nodeName") != Some("")) else {
            return content.delete(PODS, key, name);
        };
        let object = match podpeers::for_feed(pod.body()) {
            Ok(object) => object,
            Err(error) => return tracing::error!(%error, pod = name, "the nodes' feed keeps a pod's last version"),
        };
        let labels = labels(pod);
        if content.has(key) || self.selects(namespace, &labels) {
            content.put(PODS, key, &object);
        } else {
            let pods = self.unselected.entry(namespace.to_owned()).or_default();
            pods.insert(Bytes::copy_from_slice(key), Unselected { labels, object });
        }
    }

    fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        let own = self.namespaces.get(namespace);
        let reaches = |(reach, _): &(Reach, usize)| reach.pods.matches(labels) && reach.includes(own);
        self.policies.contains_key(namespace) || self.reaches.values().any(reaches)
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
        let mut peers = Peers::default();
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

    #[test]
    fn a_policy_rechecks_only_the_namespaces_in_which_it_selects_more() {
        let mut peers = Peers::default();
        for name in (0..100).map(|number| number.to_string()) {
            let pod = Unselected { labels: Labels::new(), object: name.clone().into_bytes() };
            peers.namespaces.insert(name.clone(), Labels::from([("name".to_owned(), name.clone())]));
            peers.unselected.insert(name.clone(), [(Bytes::from(name), pod)].into());
        }
        let peer = json!({"namespaceSelector": {"matchLabels": {"name": "7"}}});
        let policy = json!({"spec": {"ingress": [{"from": [peer]}]}});

        for (name, expected) in [("1/first", &["1", "7"][..]), ("2/same", &["2"])] {
            peers.apply_policy(name, Some(policy.clone()));
            assert_eq!(Vec::from_iter(peers.take_affected()), expected);
        }
        for (name, is_selected) in [("1/first", true), ("2/same", false)] {
            peers.apply_policy(name, None);
            assert_eq!(peers.selects("7", &Labels::new()), is_selected);
        }

        let mut content = Content::default();
        peers.apply_policy("3/again", Some(policy));
        peers.settle(&mut content);
        assert_eq!((content.all(), peers.unselected.len()), (vec!["+pods 3\n".into(), "+pods 7\n".into()], 98));
    }
}
