//! Whether a node can run the pods of a volume. It is pure, and covers the scheduler's common rules; a move that another rule
//! stops is undone.

use std::collections::BTreeMap;

use quorate_api::placement::{Taint, Toleration, chooses_node, node_term_matches};
use quorate_api::requests::{Resources, pod_requests};
use quorate_api::selector::LabelSelector;
use quorate_reflector::client::{items, text};
use serde::Deserialize;
use serde_json::Value;

use super::{claim_of, is_finished, is_lost, name, uses};

fn labels(object: &Value) -> BTreeMap<String, String> {
    BTreeMap::deserialize(&object["metadata"]["labels"]).unwrap_or_default()
}

pub(super) fn hard_taints(node: &Value) -> impl Iterator<Item = Taint<'_>> {
    let taints = items(node, "/spec/taints").iter().filter(|taint| taint["effect"] != "PreferNoSchedule");
    taints.map(|taint| Taint { key: text(taint, "/key"), value: text(taint, "/value"), effect: text(taint, "/effect") })
}

/// What keeps the pods off the node, whatever else runs there. `staying` are the volumes that no command moves.
pub(super) fn excludes(node: &Value, pods: &[&Value], staying: &[Value]) -> Option<String> {
    if is_lost(Some(node)) || node["spec"]["unschedulable"] == true {
        return Some("is cordoned or out of service".to_owned());
    }

    let labels = labels(node);
    let is_unreachable = |volume: &Value| {
        let terms = items(volume, "/spec/nodeAffinity/required/nodeSelectorTerms");
        !terms.is_empty() && !terms.iter().any(|term| node_term_matches(term, name(node), &labels))
    };
    pods.iter().find_map(|pod| {
        if !chooses_node(pod["spec"].as_object()?, name(node), &labels) {
            return Some(format!("does not match the node selector or affinity of pod {}", name(pod)));
        }
        if let Some(volume) = staying.iter().find(|volume| uses(pod, volume) && is_unreachable(volume)) {
            return Some(format!("cannot mount claim {}, which pod {} also uses", claim_of(volume), name(pod)));
        }

        let tolerations = items(pod, "/spec/tolerations");
        let taint = hard_taints(node)
            .find(|taint| !tolerations.iter().any(|own| Toleration::from_json(own).tolerates(*taint)))?;
        Some(format!("has the taint {}, which pod {} does not tolerate", taint.key, name(pod)))
    })
}

/// What a pod occupies on its node.
pub(super) fn requests(pod: &Value) -> Resources {
    let own = pod.as_object().filter(|_| !is_finished(pod) && !text(pod, "/spec/nodeName").is_empty());
    own.and_then(|pod| pod_requests(pod).ok()).unwrap_or_default()
}

/// `taken` is what the node's present pods request.
pub(super) fn lacks_resources(node: &Value, pods: &[&Value], taken: Option<&Resources>) -> Option<String> {
    let mut free = Resources::from_json(node.pointer("/status/allocatable")).unwrap_or_default();
    free.subtract(&taken.cloned().unwrap_or_default());

    pods.iter().filter(|pod| pod["spec"]["nodeName"] != name(node)).find_map(|pod| {
        let wanted = requests(pod);
        free.subtract(&wanted);
        let (resource, _) = wanted.iter().find(|(resource, amount)| *amount > 0 && free.get(resource) < 0)?;
        Some(format!("has too little free {resource} for pod {}", name(pod)))
    })
}

/// The required anti-affinity of the pods, against `all` pods of their own namespace.
pub(super) fn has_rival(node: &Value, pods: &[&Value], all: &[Value], nodes: &[Value]) -> Option<String> {
    let is_rival = |pod: &Value, term: &Value, other: &Value| {
        let domain = |node: &Value| node["metadata"]["labels"].get(text(term, "/topologyKey")).cloned();
        let is_local = items(term, "/namespaces").is_empty() && term["namespaceSelector"].is_null();

        is_local
            && other["metadata"]["namespace"] == pod["metadata"]["namespace"]
            && LabelSelector::from_json(term.get("labelSelector")).is_ok_and(|own| own.matches(&labels(other)))
            && domain(node).is_some()
            && nodes.iter().any(|own| other["spec"]["nodeName"] == name(own) && domain(own) == domain(node))
    };

    pods.iter().find_map(|pod| {
        let terms = items(pod, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
        let mut others = all.iter().filter(|other| !is_finished(other));
        let rival =
            others.find(|other| terms.iter().any(|term| is_rival(pod, term, other)) && !pods.contains(other))?;
        Some(format!("is too close to pod {} for the anti-affinity of pod {}", name(rival), name(pod)))
    })
}
