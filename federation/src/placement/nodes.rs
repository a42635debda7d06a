//! Estimates how many pods of one kind fit a cluster, node by node.
//!
//! It knows requests, node selectors, required node affinity and taints. What only the member's scheduler knows, such as
//! anti-affinity and preemption, shows later as pods that are unschedulable.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::placement::{self, Toleration, chooses_node};
use quorate_api::requests::{self, PODS, Resources};
use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Taint {
    pub key: String,
    pub value: String,
    pub effect: String,
}

/// What pods select a node by.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Only those that keep pods away.
    pub taints: Vec<Taint>,
}

/// A node that is ready and not cordoned.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub traits: Arc<Traits>,
    pub free: Resources,
}

/// What one pod needs of a node.
#[derive(Debug)]
pub(crate) struct Demand {
    requests: Resources,
    spec: Map<String, Value>,
}

impl Demand {
    /// `spec` is a pod's, with its requests defaulted.
    pub(crate) fn of(spec: Value) -> Option<Self> {
        let mut pod = Map::from_iter([("spec".to_owned(), spec)]);
        let mut requests = requests::pod_requests(&pod).ok()?;
        requests.set(PODS, 1);

        let Value::Object(spec) = pod.remove("spec")? else { return None };
        Some(Self { requests, spec })
    }

    pub(crate) fn fitting(&self, nodes: &[Node]) -> u32 {
        nodes.iter().map(|node| self.fitting_on(node)).fold(0, u32::saturating_add)
    }

    /// Takes the resources of as many of these pods as fit.
    pub(crate) fn reserve(&self, nodes: &mut [Node], mut pods: u32) {
        for node in nodes {
            let taken = self.fitting_on(node).min(pods);
            pods -= taken;
            for (name, each) in self.requests.iter().filter(|(_, each)| *each > 0 && taken > 0) {
                node.free.set(name, node.free.get(name) - each * i64::from(taken));
            }
        }
    }

    fn fitting_on(&self, node: &Node) -> u32 {
        let Traits { name, labels, taints } = &*node.traits;
        if !chooses_node(&self.spec, name, labels) || !taints.iter().all(|taint| self.tolerates(taint)) {
            return 0;
        }

        let counts = self.requests.iter().filter(|(_, each)| *each > 0).map(|(name, each)| node.free.get(name) / each);
        counts.min().unwrap_or_default().max(0).try_into().unwrap_or(u32::MAX)
    }

    fn tolerates(&self, Taint { key, value, effect }: &Taint) -> bool {
        // The admission plugin ExtendedResourceToleration adds this toleration, which is how clouds reserve GPU nodes.
        let is_implied = effect == "NoSchedule" && key.contains('/') && self.requests.get(key) > 0;
        let mut tolerations = self.spec.get("tolerations").and_then(Value::as_array).into_iter().flatten();
        is_implied || tolerations.any(|it| Toleration::from_json(it).tolerates(placement::Taint { key, value, effect }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_fit_single_nodes_that_accept_them() {
        let node = |pool: &str, taint: Option<&str>, gpus: u32| {
            let taint = taint.map(|key| Taint { key: key.into(), effect: "NoSchedule".into(), ..Taint::default() });
            let labels = [("pool".to_owned(), pool.to_owned())].into();
            let traits = Traits { labels, taints: taint.into_iter().collect(), ..Traits::default() };
            let free = json!({"cpu": "3", "pods": "9", "example.com/gpu": gpus.to_string()});
            Node { traits: Arc::new(traits), free: Resources::from_json(Some(&free)).unwrap() }
        };
        let nodes = [node("a", None, 0), node("b", None, 0), node("c", Some("example.com/gpu"), 4)];
        let cases = [
            (json!({"cpu": "2"}), json!({}), 2),
            (json!({"cpu": "4"}), json!({}), 0),
            (json!({}), json!({"nodeSelector": {"pool": "b"}}), 9),
            (json!({"cpu": "2"}), json!({"tolerations": [{"operator": "Exists"}]}), 3),
            (json!({"example.com/gpu": "2"}), json!({}), 2),
        ];

        for (requests, mut spec, expected) in cases {
            spec["containers"] = json!([{"resources": {"requests": requests}}]);
            assert_eq!(Demand::of(spec.clone()).unwrap().fitting(&nodes), expected, "{spec}");
        }
    }
}
