//! The scheduler's read copy: nodes and the pods that occupy them, bound or assumed to be, and what namespaces, services
//! and owners say of pods.

pub(crate) mod row;
pub(crate) mod selection;
mod services;
pub(crate) mod symbol;
pub(crate) mod tally;

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::object::StringMap;
use quorate_api::requests::{PODS, Resources};
use quorate_api::selector::LabelSelector;
use serde_json::Value;

use self::row::{Names, Row, image_name};
use self::selection::{Selection, Selections};
use self::services::Services;
use self::tally::{Held, Index, Place, Query, Tally};
use crate::constraint::selector;
use crate::devices::Devices;
use crate::node::NodeInfo;
use crate::pod::{Owner, PodInfo, PodKey, string_map};
use crate::preemption_state::PreemptionState;
use crate::storage::{Storage, class_of};

/// On claims: both sides agree on the binding.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();

/// A node and what stands on it.
#[derive(Clone, Debug)]
pub(crate) struct NodeState {
    pub(crate) node: NodeInfo,
    pub(crate) pods: BTreeMap<PodKey, PodInfo>,
    pub(crate) requested: Resources,
    pub(crate) assumed_requested: Resources,
}

impl NodeState {
    fn new(node: NodeInfo) -> Self {
        let (requested, assumed_requested) = (Resources::default(), Resources::default());
        Self { node, pods: BTreeMap::new(), requested, assumed_requested }
    }

    /// What is left for another pod, per resource.
    pub(crate) fn free(&self, resource: &str) -> i64 {
        if resource == PODS {
            return self.node.allocatable.get(PODS).saturating_sub(i64::try_from(self.pods.len()).unwrap_or(i64::MAX));
        }
        self.node.allocatable.get(resource).saturating_sub(self.requested.get(resource))
    }

    pub(crate) fn put(&mut self, pod: PodInfo) {
        self.take(&pod.key);
        self.requested.add(&pod.requests);
        self.assumed_requested.add(&pod.assumed_requests);
        self.pods.insert(pod.key.clone(), pod);
    }

    pub(crate) fn take(&mut self, key: &PodKey) -> Option<PodInfo> {
        let pod = self.pods.remove(key)?;
        subtract(&mut self.requested, &pod.requests, self.pods.values().map(|other| &*other.requests));
        subtract(
            &mut self.assumed_requested,
            &pod.assumed_requests,
            self.pods.values().map(|other| &*other.assumed_requests),
        );
        Some(pod)
    }
}

/// A sum that has saturated no longer knows its parts, so it is added up again from the `rest`.
fn subtract<'a>(sum: &mut Resources, part: &Resources, rest: impl Iterator<Item = &'a Resources>) {
    if sum.iter().all(|(_, amount)| amount < i64::MAX) {
        return sum.subtract(part);
    }
    *sum = Resources::default();
    rest.for_each(|other| sum.add(other));
}

/// A node with its row, as filters and scores take it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeRef<'a> {
    pub(crate) state: &'a NodeState,
    pub(crate) row: &'a Row,
    pub(crate) slot: usize,
}

impl std::ops::Deref for NodeRef<'_> {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        self.state
    }
}

/// All nodes by name, each with its pods.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// Dense, so that a sample can start anywhere.
    slots: Vec<NodeState>,
    /// One for each slot.
    rows: Vec<Row>,
    pub(crate) names: Names,
    selections: Selections,
    /// The slot of each node.
    nodes: BTreeMap<String, usize>,
    index: Index,
    pub(crate) preemption: PreemptionState,
    /// Where each occupying pod stands.
    places: BTreeMap<PodKey, String>,
    /// Pods on nodes that are not known (yet).
    homeless: BTreeMap<String, BTreeMap<PodKey, PodInfo>>,
    /// The labels of each namespace.
    namespaces: BTreeMap<String, BTreeMap<String, String>>,
    services: Services,
    /// Volume claims.
    claims: BTreeMap<PodKey, Claim>,
    /// Storage classes whose claims wait for their first pod.
    waiting_classes: BTreeSet<String>,
    /// The selectors of those who own pods.
    owners: BTreeMap<(OwnerKind, PodKey), LabelSelector>,
    /// What it takes to bind claims to volumes.
    pub(crate) storage: Storage,
    pub(crate) devices: Devices,
}

/// A volume claim as pods see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) bound: bool,
    /// The volume that it was bound to and that is no more.
    pub(crate) lost: Option<String>,
    pub(crate) deleting: bool,
    pub(crate) class: Option<String>,
}

/// The controllers whose pods are spread by their selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OwnerKind {
    ReplicationController,
    ReplicaSet,
    StatefulSet,
}

/// What the view is fed from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Nodes,
    Pods,
    Namespaces,
    Services,
    Claims,
    Classes,
    Owners(OwnerKind),
}

impl Claim {
    pub(crate) fn from_json(claim: &Value) -> Self {
        let text = |pointer: &str| claim.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        let (phase, volume) = (text("/status/phase"), text("/spec/volumeName"));
        let completed = claim.pointer("/metadata/annotations").and_then(|own| own.get(BIND_COMPLETED)).is_some();
        Self {
            bound: volume.is_some() && (completed || phase == Some("Bound")),
            lost: (phase == Some("Lost")).then(|| volume.unwrap_or_default().to_owned()),
            deleting: claim.pointer("/metadata/deletionTimestamp").is_some(),
            class: Some(class_of(claim)).filter(|class| !class.is_empty()),
        }
    }
}

impl Source {
    pub(crate) const ALL: [Self; 9] = [
        Self::Nodes,
        Self::Pods,
        Self::Namespaces,
        Self::Services,
        Self::Claims,
        Self::Classes,
        Self::Owners(OwnerKind::ReplicationController),
        Self::Owners(OwnerKind::ReplicaSet),
        Self::Owners(OwnerKind::StatefulSet),
    ];
}

impl OwnerKind {
    fn of(owner: &Owner) -> Option<Self> {
        match (owner.api_version.as_str(), owner.kind.as_str()) {
            ("v1", "ReplicationController") => Some(Self::ReplicationController),
            ("apps/v1", "ReplicaSet") => Some(Self::ReplicaSet),
            ("apps/v1", "StatefulSet") => Some(Self::StatefulSet),
            _ => None,
        }
    }
}

impl View {
    pub(crate) fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeState> {
        self.nodes.values().map(|slot| &self.slots[*slot])
    }

    pub(crate) fn slots(&self) -> &[NodeState] {
        &self.slots
    }

    pub(crate) fn node(&self, name: &str) -> Option<&NodeState> {
        self.nodes.get(name).map(|slot| &self.slots[*slot])
    }

    pub(crate) fn at(&self, slot: usize) -> NodeRef<'_> {
        NodeRef { state: &self.slots[slot], row: &self.rows[slot], slot }
    }

    pub(crate) fn node_ref(&self, name: &str) -> Option<NodeRef<'_>> {
        self.nodes.get(name).map(|slot| self.at(*slot))
    }

    /// In the order of their names.
    pub(crate) fn node_refs(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.nodes.values().map(|slot| self.at(*slot))
    }

    pub(crate) fn selection(&self, pod: &PodInfo) -> Option<Selection> {
        self.selections.of(pod, self.slots.len())
    }

    /// Kept for as long as a node has the image.
    pub(crate) fn put_image_size(&mut self, image: &str, bytes: i64) {
        self.names.images.set(&image_name(image), bytes);
    }

    pub(crate) fn tally(&self, query: Query) -> Tally {
        self.index.tally(self, query)
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = &Held> {
        self.index.held()
    }

    pub(crate) fn put_node(&mut self, node: NodeInfo) {
        // Before the old node's strings are released, so that those that stay keep their symbols.
        self.names.count(&node, 1);
        let Some(slot) = self.nodes.get(&node.name).copied() else {
            let mut state = NodeState::new(node);
            for pod in self.homeless.remove(&state.node.name).unwrap_or_default().into_values() {
                state.put(pod);
            }
            self.nodes.insert(state.node.name.clone(), self.slots.len());
            self.rows.push(self.names.row(&state));
            self.slots.push(state);
            return self.count_node(self.slots.len() - 1, 1);
        };
        let old = &self.slots[slot].node;
        let moves_pods = old.labels != node.labels || old.taints != node.taints;
        if moves_pods {
            self.count_node(slot, -1);
        }
        let old = std::mem::replace(&mut self.slots[slot].node, node);
        self.names.count(&old, -1);
        self.rows[slot] = self.names.row(&self.slots[slot]);
        if moves_pods {
            self.count_node(slot, 1);
        }
    }

    pub(crate) fn remove_node(&mut self, name: &str) {
        let Some(slot) = self.nodes.remove(name) else { return };
        let last = self.slots.len() - 1;
        self.count_node(slot, -1);
        if slot < last {
            self.count_node(last, -1);
        }
        let state = self.slots.swap_remove(slot);
        self.rows.swap_remove(slot);
        self.names.count(&state.node, -1);
        if slot < last {
            self.nodes.insert(self.slots[slot].node.name.clone(), slot);
            self.count_node(slot, 1);
        }
        if !state.pods.is_empty() {
            self.homeless.insert(name.to_owned(), state.pods);
        }
    }

    /// Counts a node and its pods in (1) or out (-1).
    fn count_node(&mut self, slot: usize, delta: i64) {
        self.selections = Selections::default();
        let state = &self.slots[slot];
        let place = Place { slot, node: &state.node, symbols: &self.names.labels };
        self.index.count_node(place, delta);
        for pod in state.pods.values() {
            self.index.count(pod, place, self.namespaces.get(pod.namespace()).unwrap_or(&NO_LABELS), delta);
        }
    }

    /// Records what a pod occupies: nothing once it has finished or before it has a node. A pending pod that is
    /// given a node here also takes devices there.
    pub(crate) fn put_pod(&mut self, pod: PodInfo) {
        self.take_pod(&pod.key);
        let occupies = !pod.node_name.is_empty() && !pod.finished;
        if occupies && pod.devices.is_some() {
            let nominees = self.preemption.nominees(&pod.node_name);
            let nominees: Vec<_> = nominees.filter(|own| own.priority >= pod.priority && own.key != pod.key).collect();
            let node = self.nodes.get(&pod.node_name).map(|slot| &self.slots[*slot].node);
            self.devices.put_pod(&pod, node, &nominees);
        } else {
            self.devices.remove_pod(&pod.key);
        }
        if !occupies {
            return;
        }
        self.places.insert(pod.key.clone(), pod.node_name.clone());
        match self.nodes.get(&pod.node_name) {
            Some(slot) => {
                let (state, labels) = (&mut self.slots[*slot], self.namespaces.get(pod.namespace()));
                let place = Place { slot: *slot, node: &state.node, symbols: &self.names.labels };
                self.index.count(&pod, place, labels.unwrap_or(&NO_LABELS), 1);
                state.put(pod);
                self.rows[*slot].recount(state);
            }
            None => {
                self.homeless.entry(pod.node_name.clone()).or_default().insert(pod.key.clone(), pod);
            }
        }
    }

    pub(crate) fn remove_pod(&mut self, key: &PodKey) -> Option<PodInfo> {
        self.devices.remove_pod(key);
        self.take_pod(key)
    }

    fn take_pod(&mut self, key: &PodKey) -> Option<PodInfo> {
        let place = self.places.remove(key)?;
        match self.nodes.get(&place) {
            Some(slot) => {
                let (state, labels) = (&mut self.slots[*slot], self.namespaces.get(&key.0));
                let pod = state.take(key)?;
                self.rows[*slot].recount(state);
                let place = Place { slot: *slot, node: &state.node, symbols: &self.names.labels };
                self.index.count(&pod, place, labels.unwrap_or(&NO_LABELS), -1);
                Some(pod)
            }
            None => self.homeless.get_mut(&place).and_then(|pods| pods.remove(key)),
        }
    }

    /// Everything known of a source, by key; nodes and namespaces have none for a namespace.
    pub(crate) fn keys(&self, source: Source) -> Vec<PodKey> {
        let cluster = |name: &String| (String::new(), name.clone());
        match source {
            Source::Nodes => self.nodes.keys().map(cluster).collect(),
            Source::Pods => self.places.keys().cloned().collect(),
            Source::Namespaces => self.namespaces.keys().map(cluster).collect(),
            Source::Services => self.services.keys().cloned().collect(),
            Source::Claims => self.claims.keys().cloned().collect(),
            Source::Classes => self.waiting_classes.iter().map(cluster).collect(),
            Source::Owners(kind) => {
                self.owners.keys().filter(|(own, _)| *own == kind).map(|(_, key)| key.clone()).collect()
            }
        }
    }

    /// An occupying pod as last put.
    pub(crate) fn placed(&self, key: &PodKey) -> Option<&PodInfo> {
        let place = self.places.get(key)?;
        match self.node(place) {
            Some(state) => state.pods.get(key),
            None => self.homeless.get(place)?.get(key),
        }
    }

    pub(crate) fn namespace_labels(&self, namespace: &str) -> &BTreeMap<String, String> {
        self.namespaces.get(namespace).unwrap_or(&NO_LABELS)
    }

    /// Returns whether the labels are new.
    pub(crate) fn put_namespace(&mut self, name: &str, labels: BTreeMap<String, String>) -> bool {
        let old = self.namespaces.insert(name.to_owned(), labels);
        let is_new = old.as_ref() != self.namespaces.get(name);
        if is_new {
            self.index.forget_terms();
        }
        is_new
    }

    pub(crate) fn remove_namespace(&mut self, name: &str) {
        self.namespaces.remove(name);
        self.index.forget_terms();
    }

    /// A service without a selector selects no pods.
    pub(crate) fn put_service(&mut self, key: PodKey, selector: Option<&Value>) {
        self.services.put(key, string_map(selector));
    }

    pub(crate) fn remove_service(&mut self, key: &PodKey) {
        self.services.remove(key);
    }

    pub(crate) fn claim(&self, namespace: &str, name: &str) -> Option<&Claim> {
        self.claims.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// Returns whether it differs from what was known.
    pub(crate) fn put_claim(&mut self, key: PodKey, claim: Claim) -> bool {
        let old = self.claims.insert(key.clone(), claim);
        old.as_ref() != self.claims.get(&key)
    }

    pub(crate) fn remove_claim(&mut self, key: &PodKey) {
        self.claims.remove(key);
    }

    /// Whether the claim is bound only once a pod that uses it has got a node.
    pub(crate) fn waits_for_pod(&self, claim: &Claim) -> bool {
        claim.class.as_ref().is_some_and(|class| self.waiting_classes.contains(class))
    }

    /// Returns whether that is new.
    pub(crate) fn put_class(&mut self, name: &str, waits: bool) -> bool {
        if waits { self.waiting_classes.insert(name.to_owned()) } else { self.waiting_classes.remove(name) }
    }

    /// `spec_selector` is a plain map for replication controllers, a LabelSelector for the others.
    pub(crate) fn put_owner(&mut self, kind: OwnerKind, key: PodKey, spec_selector: Option<&Value>) {
        let selector = match kind {
            OwnerKind::ReplicationController => LabelSelector::from_map(StringMap::new(spec_selector)),
            OwnerKind::ReplicaSet | OwnerKind::StatefulSet => selector(spec_selector),
        };
        self.owners.insert((kind, key), selector);
    }

    pub(crate) fn remove_owner(&mut self, kind: OwnerKind, key: &PodKey) {
        self.owners.remove(&(kind, key.clone()));
    }

    /// What pods of the pod's sort have in common: the selectors of the services that select it and of its owner
    /// (upstream's `DefaultSelector`). Selects everything if there are none.
    pub(crate) fn default_selector(&self, pod: &PodInfo) -> LabelSelector {
        let labels = self.services.selecting(pod.namespace(), &pod.labels).flatten();
        let labels: serde_json::Map<String, Value> =
            labels.map(|(key, value)| (key.clone(), Value::from(value.as_str()))).collect();
        let mut requirements = LabelSelector::from_map(StringMap::of(&labels)).requirements().to_vec();
        let owner = pod.controller.as_ref().and_then(|owner| {
            let key = (pod.namespace().to_owned(), owner.name.clone());
            self.owners.get(&(OwnerKind::of(owner)?, key))
        });
        requirements.extend(owner.into_iter().flat_map(|own| own.requirements().iter().cloned()));
        LabelSelector::new(requirements)
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::requests::CPU;
    use serde_json::json;

    use super::*;

    fn node(name: &str) -> NodeInfo {
        NodeInfo::from_json(&json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "4", "pods": "2"}}}))
            .unwrap()
    }

    fn pod(name: &str, node: &str, phase: &str) -> PodInfo {
        let containers = [json!({"resources": {"requests": {"cpu": "1"}}})];
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": containers}, "status": {"phase": phase}});
        PodInfo::from_json(&pod).unwrap()
    }

    #[test]
    fn pods_occupy_their_node_until_they_end() {
        let mut view = View::default();
        view.put_pod(pod("early", "n", "Running"));
        view.put_node(node("n"));
        view.put_pod(pod("late", "n", "Pending"));
        let free = |view: &View| (view.node("n").unwrap().free(CPU), view.node("n").unwrap().free(PODS));
        assert_eq!(free(&view), (2000, 0));
        view.put_pod(pod("late", "n", "Succeeded"));
        assert_eq!(free(&view), (3000, 1));
        view.remove_node("n");
        view.put_node(node("n"));
        assert_eq!(free(&view), (3000, 1));
        view.remove_pod(&(String::new(), "early".to_owned()));
        assert_eq!(free(&view), (4000, 2));
    }
}
