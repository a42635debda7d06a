//! The released view. It lends out released pods, so it keeps them beside the scheduler's view, which decides.

use std::collections::BTreeMap;

use quorate_api::requests::{PODS, Resources};
use quorate_api::selector::LabelSelector;
use serde_json::Value;

use super::pod::PodInfo;
use crate::node::NodeInfo;
use crate::pod::PodKey;
use crate::view::row::Row;
use crate::view::{Claim, ClusterView, NodeEntry, NodeRef, OwnerKind, Source};

/// A node and what stands on it.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
#[derive(Clone, Debug)]
pub struct NodeState {
    pub node: NodeInfo,
    pub pods: BTreeMap<PodKey, PodInfo>,
    pub requested: Resources,
    pub assumed_requested: Resources,
}

impl NodeState {
    /// What is left for another pod, per resource.
    pub fn free(&self, resource: &str) -> i64 {
        if resource == PODS {
            return self.node.allocatable.get(PODS) - i64::try_from(self.pods.len()).unwrap_or(i64::MAX);
        }
        self.node.allocatable.get(resource) - self.requested.get(resource)
    }

    pub(super) fn take(&mut self, key: &PodKey) -> Option<PodInfo> {
        let pod = self.pods.remove(key)?;
        self.requested.subtract(&pod.requests);
        self.assumed_requested.subtract(&pod.assumed_requests);
        Some(pod)
    }
}

/// A `NodeState` as filters and scores take it. It may be a changed copy of one of the view's, so it has its own row.
pub(super) struct Detached {
    entry: NodeEntry,
    row: Row,
}

impl Detached {
    pub(super) fn new(view: &View, state: &NodeState) -> Self {
        let entry = NodeEntry {
            node: state.node.clone(),
            pods: state.pods.iter().map(|(key, pod)| (key.clone(), pod.successor())).collect(),
            requested: state.requested.clone(),
            assumed_requested: state.assumed_requested.clone(),
        };
        Self { row: view.inner.names.row(&entry), entry }
    }

    pub(super) fn node_ref(&self) -> NodeRef<'_> {
        NodeRef { state: &self.entry, row: &self.row, slot: None }
    }
}

/// All nodes by name, each with its pods.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
#[derive(Clone, Debug, Default)]
pub struct View {
    pub(super) inner: ClusterView,
    nodes: BTreeMap<String, NodeState>,
    /// Exactly the pods that `inner` has placed.
    pods: BTreeMap<PodKey, PodInfo>,
}

impl View {
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeState> {
        self.nodes.values()
    }

    pub fn node(&self, name: &str) -> Option<&NodeState> {
        self.nodes.get(name)
    }

    /// Kept for as long as a node has the image.
    pub fn put_image_size(&mut self, image: &str, bytes: i64) {
        self.inner.put_image_size(image, bytes);
    }

    pub fn put_node(&mut self, node: NodeInfo) {
        let name = node.name.clone();
        self.inner.put_node(node);
        let Some(entry) = self.inner.node(&name) else { return };

        let state = NodeState {
            node: entry.node.clone(),
            pods: entry.pods.keys().map(|key| (key.clone(), self.pods[key].clone())).collect(),
            requested: entry.requested.clone(),
            assumed_requested: entry.assumed_requested.clone(),
        };
        self.nodes.insert(name, state);
    }

    pub fn remove_node(&mut self, name: &str) {
        self.inner.remove_node(name);
        self.nodes.remove(name);
    }

    /// Records what a pod occupies: nothing once it has finished or before it has a node. A pending pod that is
    /// given a node here also takes devices there.
    pub fn put_pod(&mut self, pod: PodInfo) {
        self.remove_pod(&pod.key);
        self.inner.put_pod(pod.successor());
        if self.inner.placed(&pod.key).is_none() {
            return;
        }

        if let Some(state) = self.nodes.get_mut(&pod.node_name) {
            state.requested.add(&pod.requests);
            state.assumed_requested.add(&pod.assumed_requests);
            state.pods.insert(pod.key.clone(), pod.clone());
        }
        self.pods.insert(pod.key.clone(), pod);
    }

    pub fn remove_pod(&mut self, key: &PodKey) -> Option<PodInfo> {
        self.inner.remove_pod(key);
        let pod = self.pods.remove(key)?;
        if let Some(state) = self.nodes.get_mut(&pod.node_name) {
            state.take(key);
        }
        Some(pod)
    }

    /// Everything known of a source, by key; nodes and namespaces have none for a namespace.
    pub fn keys(&self, source: Source) -> Vec<PodKey> {
        self.inner.keys(source)
    }

    /// An occupying pod as last put.
    pub fn placed(&self, key: &PodKey) -> Option<&PodInfo> {
        self.pods.get(key)
    }

    /// The occupying pods that say something about other pods, with their known nodes.
    pub fn affine_pods(&self) -> impl Iterator<Item = (&PodInfo, &NodeInfo)> {
        self.inner.affine_pods().map(|(pod, node)| (&self.pods[&pod.key], node))
    }

    pub fn namespace_labels(&self, namespace: &str) -> &BTreeMap<String, String> {
        self.inner.namespace_labels(namespace)
    }

    /// Returns whether the labels are new.
    pub fn put_namespace(&mut self, name: &str, labels: BTreeMap<String, String>) -> bool {
        self.inner.put_namespace(name, labels)
    }

    pub fn remove_namespace(&mut self, name: &str) {
        self.inner.remove_namespace(name);
    }

    /// A service without a selector selects no pods.
    pub fn put_service(&mut self, key: PodKey, selector: Option<&Value>) {
        self.inner.put_service(key, selector);
    }

    pub fn remove_service(&mut self, key: &PodKey) {
        self.inner.remove_service(key);
    }

    pub fn claim(&self, namespace: &str, name: &str) -> Option<&Claim> {
        self.inner.claim(namespace, name)
    }

    /// Returns whether it differs from what was known.
    pub fn put_claim(&mut self, key: PodKey, claim: Claim) -> bool {
        self.inner.put_claim(key, claim)
    }

    pub fn remove_claim(&mut self, key: &PodKey) {
        self.inner.remove_claim(key);
    }

    /// Whether the claim is bound only once a pod that uses it has got a node.
    pub fn waits_for_pod(&self, claim: &Claim) -> bool {
        self.inner.waits_for_pod(claim)
    }

    /// Returns whether that is new.
    pub fn put_class(&mut self, name: &str, waits: bool) -> bool {
        self.inner.put_class(name, waits)
    }

    /// `spec_selector` is a plain map for replication controllers, a LabelSelector for the others.
    pub fn put_owner(&mut self, kind: OwnerKind, key: PodKey, spec_selector: Option<&Value>) {
        self.inner.put_owner(kind, key, spec_selector);
    }

    pub fn remove_owner(&mut self, kind: OwnerKind, key: &PodKey) {
        self.inner.remove_owner(kind, key);
    }

    /// What pods of the pod's sort have in common: the selectors of the services that select it and of its owner
    /// (upstream's `DefaultSelector`). Selects everything if there are none.
    pub fn default_selector(&self, pod: &PodInfo) -> LabelSelector {
        self.inner.default_selector(&pod.successor())
    }
}
