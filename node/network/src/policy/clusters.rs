//! Peers that name a cluster of the federation. Pure.
//!
//! Such a peer is a `namespaceSelector` that requires [`SOURCE_CLUSTER_LABEL`], so it is a valid NetworkPolicy anywhere. It
//! stands for the cluster's source ranges, which the federation's importer notes on a Service of the policy's namespace.
//! It never selects a local namespace, whose owner could otherwise pose as a cluster by a label.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::quorate::network::{SOURCE_CLUSTER_LABEL, SOURCE_CLUSTERS_ANNOTATION};
use quorate_api::selector::{LabelSelector, Operator};
use serde_json::{Value, json};

use super::selection::{Labels, items};

/// In place of a range, it stands for the pods of this cluster.
const LOCAL_PODS: &str = "local";

const UNSUPPORTED: &str = "a peer that names a source cluster allows nothing in an egress rule or with a podSelector; \
                           use it alone in `from`, or use an ipBlock";
const UNKNOWN: &str = "a peer that names a source cluster matches no known cluster, and allows nothing; check the \
                       name, and export a Service of this namespace with `quorate federation export --preserve-source`";

/// Source ranges by cluster.
pub(crate) type Sources = BTreeMap<String, BTreeSet<String>>;

pub(crate) fn sources_of(service: &Value) -> Option<Sources> {
    serde_json::from_str(service["metadata"]["annotations"][SOURCE_CLUSTERS_ANNOTATION].as_str()?).ok()
}

fn cluster_selector(peer: &Value) -> Option<LabelSelector> {
    let selector = LabelSelector::from_json(Some(peer.get("namespaceSelector")?)).ok()?;
    let mut on_label = selector.requirements().iter().filter(|it| it.key() == SOURCE_CLUSTER_LABEL);
    on_label.any(|it| matches!(it.operator(), Operator::Equals | Operator::In | Operator::Exists)).then_some(selector)
}

pub(super) fn names_any(spec: &Value) -> bool {
    let peers = |direction: &str, field: &'static str| items(&spec[direction]).flat_map(move |it| items(&it[field]));
    peers("ingress", "from").chain(peers("egress", "to")).any(|peer| cluster_selector(peer).is_some())
}

/// Replaces those peers of a policy's spec by `ipBlock`s. Returns why one of them allows nothing.
pub(super) fn resolve(spec: &mut Value, sources: &Sources) -> Option<&'static str> {
    let mut problem = None;
    for (direction, field) in [("ingress", "from"), ("egress", "to")] {
        let rules = spec.get_mut(direction).and_then(Value::as_array_mut).into_iter().flatten();
        for peers in rules.filter_map(|rule| rule.get_mut(field)?.as_array_mut()) {
            let mut ranges = BTreeSet::new();
            for peer in peers.iter_mut() {
                let Some(selector) = cluster_selector(peer) else { continue };
                // An empty peer allows nothing, whereas an empty list would allow everything.
                let pods = std::mem::replace(peer, json!({}))["podSelector"].take();
                let all_pods =
                    pods.is_null() || LabelSelector::from_json(Some(&pods)).is_ok_and(|it| it.is_everything());
                let labels = |cluster: &String| Labels::from([(SOURCE_CLUSTER_LABEL.to_owned(), cluster.clone())]);
                let mut matching = sources.iter().filter(|(cluster, _)| selector.matches(&labels(cluster))).peekable();
                if direction == "egress" || !all_pods {
                    problem = Some(UNSUPPORTED);
                } else if matching.peek().is_none() {
                    problem = problem.or(Some(UNKNOWN));
                } else {
                    ranges.extend(matching.flat_map(|(_, ranges)| ranges));
                }
            }
            peers.extend(ranges.into_iter().map(|range| match range.as_str() {
                LOCAL_PODS => json!({ "namespaceSelector": {} }),
                range => json!({ "ipBlock": { "cidr": range } }),
            }));
        }
    }
    problem
}

#[cfg(test)]
mod tests {
    use super::super::compile::{Direction, Policy};
    use super::*;
    use crate::proxy::family::Family;

    /// The rules for one peer, and the policy's problem.
    fn compiled(peer: &Value) -> (Vec<String>, Option<&'static str>) {
        let sources =
            json!({"eu": ["192.0.2.1/32"], "us": ["198.51.100.0/24", "} accept"], "here": ["local"]}).to_string();
        let sources = sources_of(&json!({"metadata": {"annotations": {SOURCE_CLUSTERS_ANNOTATION: sources}}})).unwrap();
        let mut policy = Policy::of(&json!({"spec": {"ingress": [{"from": [peer]}]}})).unwrap();
        policy.resolve(&sources);
        (
            policy.chains[&Direction::Ingress].rules.iter().flat_map(|rule| rule.spell(&[Family::V4])).collect(),
            policy.problem,
        )
    }

    #[test]
    fn a_cluster_stands_for_its_ranges_and_what_cannot_be_resolved_allows_nothing() {
        let named = |cluster| json!({"namespaceSelector": {"matchLabels": {SOURCE_CLUSTER_LABEL: cluster}}});
        assert_eq!(compiled(&named("eu")), (vec!["ip saddr 192.0.2.1 accept".to_owned()], None));
        assert_eq!(compiled(&named("us")).0, ["ip saddr 198.51.100.0-198.51.100.255 accept"]);
        assert_eq!(compiled(&named("asia")), (vec![], Some(UNKNOWN)));
        let mut some_pods = named("eu");
        some_pods["podSelector"] = json!({"matchLabels": {"app": "web"}});
        assert_eq!(compiled(&some_pods), (vec![], Some(UNSUPPORTED)));
        let any =
            json!({"namespaceSelector": {"matchExpressions": [{"key": SOURCE_CLUSTER_LABEL, "operator": "Exists"}]}});
        assert!(compiled(&any).0.contains(&"ip saddr { 192.0.2.1, 198.51.100.0-198.51.100.255 } accept".to_owned()));
        assert_eq!(compiled(&named("here")), compiled(&json!({"namespaceSelector": {}})));
        assert!(compiled(&json!({"namespaceSelector": {}})).0[0].starts_with("ip saddr @pods_"), "local pods only");
    }
}
