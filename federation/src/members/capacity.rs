//! A member's nodes and free resources. Only a few numbers are kept for each node and pod, and an idle member costs nothing.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_api::requests::{self, CPU, MEMORY, PODS};
use serde::Deserialize;
use serde_json::{Value, json};

use super::link::Link;
use super::report::Observed;
use super::{Member, Members};
use crate::client::{Client, Resource, text};
use crate::cluster::FENCING_LABEL;
use crate::object::{self, Meta};
use crate::watcher::{self, Event, Key, Source};

/// Millicores, bytes and pods.
type Amounts = [i64; 3];

#[derive(Debug, PartialEq, Eq)]
struct Node {
    is_ready: bool,
    is_schedulable: bool,
    fences: bool,
    allocatable: Amounts,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    unschedulable: bool,
    taints: Vec<Taint>,
}

#[derive(Deserialize)]
struct Taint {
    #[serde(default)]
    effect: String,
}

#[derive(Debug, PartialEq, Eq)]
struct Pod {
    node: String,
    requests: Amounts,
}

/// Each map is `None` until its first list has arrived.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    /// A node is `None` if it does not decode.
    nodes: Option<BTreeMap<Key, Option<Node>>>,
    pods: Option<BTreeMap<Key, Pod>>,
}

/// Keeps `observed.capacity` current until the future is dropped.
pub(super) async fn follow(members: &Members, member: &Client, link: &Link, observed: &Mutex<Observed>) {
    // Waiting spares the watches a back-off right after the join.
    drop(members.subscribe().wait_for(|all| all.get(&link.name).is_some_and(Member::is_reachable)).await);
    let nodes = Source::new(member, Resource::new("v1", "nodes", "Node"));
    let pods = Source::new(member, Resource::new("v1", "pods", "Pod"));
    let mut on_node = |event: Event| {
        if record(&mut observed.lock().capacity.nodes, event, |object| Some(node(object))) {
            link.report_now.notify_one();
        }
    };
    let mut on_pod = |event: Event| {
        if record(&mut observed.lock().capacity.pods, event, pod) {
            link.report_now.notify_one();
        }
    };
    tokio::join!(watcher::run(&nodes, &mut on_node), watcher::run(&pods, &mut on_pod));
}

/// Returns whether anything that counts has changed.
fn record<T: PartialEq>(known: &mut Option<BTreeMap<Key, T>>, event: Event, project: fn(&Value) -> Option<T>) -> bool {
    let (key, new) = match event {
        Event::Listed(objects) => {
            *known = Some(objects.iter().filter_map(|object| Some((watcher::key(object), project(object)?))).collect());
            return true;
        }
        Event::Changed(object) => (watcher::key(&object), project(&object)),
        Event::Deleted(object) => (watcher::key(&object), None),
        Event::Failed(_) => return false,
    };
    let Some(known) = known else { return false };
    let changed = known.get(&key) != new.as_ref();
    match new {
        Some(new) => known.insert(key, new),
        None => known.remove(&key),
    };
    changed
}

fn node(object: &Value) -> Option<Node> {
    let allocatable = requests::Resources::from_json(object.pointer("/status/allocatable")).unwrap_or_default();
    let spec: NodeSpec = object::spec(object).ok()?;
    Some(Node {
        is_ready: object::has_condition(object, "Ready").ok()?,
        is_schedulable: !spec.unschedulable && spec.taints.iter().all(|taint| taint.effect == "PreferNoSchedule"),
        fences: Meta::of(object).ok()?.labels.get(FENCING_LABEL).is_some_and(|value| value == "true"),
        allocatable: [CPU, MEMORY, PODS].map(|name| allocatable.get(name)),
    })
}

/// `None` for a pod that holds nothing of a node.
fn pod(object: &Value) -> Option<Pod> {
    let node = text(object, "/spec/nodeName");
    if node.is_empty() || matches!(text(object, "/status/phase"), "Succeeded" | "Failed") {
        return None;
    }
    let requested = requests::pod_requests(object.as_object()?).unwrap_or_default();
    Some(Pod { node: node.to_owned(), requests: [requested.get(CPU), requested.get(MEMORY), 1] })
}

impl Capacity {
    /// The fields of a Cluster's status that describe capacity, once pods and all nodes are known.
    pub(super) fn summary(&self) -> Option<Value> {
        let nodes = self.nodes.as_ref()?.iter().map(|(key, node)| Some((key, node.as_ref()?)));
        let (nodes, pods) = (nodes.collect::<Option<BTreeMap<_, _>>>()?, self.pods.as_ref()?);
        let usable = nodes.iter().filter(|(_, node)| node.is_ready && node.is_schedulable);
        let mut free: BTreeMap<&str, Amounts> = usable.map(|(key, node)| (key.1.as_str(), node.allocatable)).collect();
        let allocatable = total(&free);
        for pod in pods.values() {
            for (left, taken) in free.get_mut(pod.node.as_str()).into_iter().flatten().zip(pod.requests) {
                *left = left.saturating_sub(taken).max(0);
            }
        }
        Some(json!({
            "nodes": nodes.len(),
            "readyNodes": nodes.values().filter(|node| node.is_ready).count(),
            "atMostOne": !nodes.is_empty() && nodes.values().all(|node| node.fences),
            "allocatable": allocatable,
            "free": total(&free),
        }))
    }
}

/// Memory is rounded down to mebibytes, to be readable in a column.
fn total(nodes: &BTreeMap<&str, Amounts>) -> Value {
    let [cpu, memory, pods] = [0, 1, 2].map(|at| nodes.values().fold(0_i64, |sum, node| sum.saturating_add(node[at])));
    let cpu = if cpu % 1000 == 0 { (cpu / 1000).to_string() } else { format!("{cpu}m") };
    json!({"cpu": cpu, "memory": format!("{}Mi", memory >> 20), "pods": pods.to_string()})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn a_node(name: &str, ready: &str, spec: Value) -> Value {
        let status = json!({
            "allocatable": {"cpu": "2", "memory": "4Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": ready}],
        });
        json!({"metadata": {"name": name}, "spec": spec, "status": status})
    }

    fn a_pod(name: &str, node: &str, phase: &str) -> Value {
        let containers = json!([{"resources": {"requests": {"cpu": "500m", "memory": "1Gi"}}}]);
        json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": containers}, "status": {"phase": phase}})
    }

    #[test]
    fn free_is_what_running_pods_leave_of_usable_nodes() {
        let mut capacity = Capacity::default();
        let nodes = vec![
            a_node("a", "True", json!({})),
            a_node("down", "Unknown", json!({})),
            a_node("cordoned", "True", json!({"unschedulable": true})),
            a_node("tainted", "True", json!({"taints": [{"key": "k", "effect": "NoSchedule"}]})),
        ];
        record(&mut capacity.nodes, Event::Listed(nodes), |object| Some(node(object)));
        assert_eq!(capacity.summary(), None);
        let pods = vec![a_pod("p", "a", "Pending"), a_pod("done", "a", "Succeeded"), a_pod("q", "down", "Running")];
        record(&mut capacity.pods, Event::Listed(pods), pod);
        let expected = json!({
            "nodes": 4, "readyNodes": 3, "atMostOne": false,
            "allocatable": {"cpu": "2", "memory": "4096Mi", "pods": "110"},
            "free": {"cpu": "1500m", "memory": "3072Mi", "pods": "109"},
        });
        assert_eq!(capacity.summary(), Some(expected));
        assert!(!record(&mut capacity.pods, Event::Changed(a_pod("p", "a", "Running")), pod));
        assert!(record(&mut capacity.pods, Event::Changed(a_pod("p", "a", "Failed")), pod));
        assert_eq!(capacity.summary().unwrap()["free"]["cpu"], "2");
        let undecodable = a_node("a", "True", json!({"taints": "a newer form"}));
        record(&mut capacity.nodes, Event::Changed(undecodable), |object| Some(node(object)));
        assert_eq!(capacity.summary(), None);
    }
}
