//! What the owner task knows of Services, slices and nodes beyond the catalog, which DNS shares: source ranges, health
//! check ports, topology hints and node labels.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, ObjectReference};

use super::catalog::{Catalog, Change, Group, Service, ServiceKey, SliceSource};
use super::feed::Event;
use crate::events::{Level, Recorder};
use crate::proxy::exposure::{Exposure, NODE_PORT_RANGES};
use crate::proxy::topology::{Hints, SliceHints};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// With the value `always`, pod traffic to and from the node is encapsulated even on a shared link.
const VXLAN_LABEL: &str = "quorate.io/vxlan";
const SCALE_DOWN_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

#[derive(Debug)]
pub(super) enum Detail {
    Service(ServiceKey, Exposure),
    Slice(ServiceKey, SliceHints),
    Node(String, NodeLabels),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeLabels {
    zone: Option<String>,
    forces_vxlan: bool,
    is_leaving: bool,
}

impl NodeLabels {
    pub(super) fn of(node: &Node) -> Self {
        let label = |key: &str| node.metadata.labels.as_ref()?.get(key);
        let forces_vxlan = label(VXLAN_LABEL).is_some_and(|value| value == "always");
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_leaving =
            node.metadata.deletion_timestamp.is_some() || taints.any(|taint| taint.key == SCALE_DOWN_TAINT);
        Self { zone: label(ZONE_LABEL).cloned(), forces_vxlan, is_leaving }
    }
}

#[derive(Debug, Default)]
pub(super) struct Changed {
    pub(super) services: BTreeSet<ServiceKey>,
    pub(super) nodes: bool,
}

#[derive(Debug, Default)]
pub(super) struct Details {
    exposures: BTreeMap<ServiceKey, Exposure>,
    /// By the key of the slice.
    slices: BTreeMap<ServiceKey, SliceHints>,
    /// The keys in `slices`, by Service.
    hinted: BTreeMap<ServiceKey, BTreeSet<ServiceKey>>,
    nodes: BTreeMap<String, NodeLabels>,
    events: Option<Recorder>,
}

impl Details {
    pub(super) fn new(events: Option<Recorder>) -> Self {
        Self { events, ..Self::default() }
    }

    /// Replaces the details of the objects that `event` is about.
    pub(super) fn apply(&mut self, event: &Event, details: Vec<Detail>, own_node: &str) -> Changed {
        let zone = self.zone(own_node).map(str::to_owned);
        let mut old = self.take_replaced(event);
        let mut changed = Changed::default();
        for detail in details {
            match detail {
                Detail::Service(key, exposure) => {
                    if old.exposures.remove(&key).as_ref() != Some(&exposure) {
                        self.report(&key, &exposure);
                        changed.services.insert(key.clone());
                    }
                    self.exposures.insert(key, exposure);
                }
                Detail::Slice(key, hints) => {
                    changed.services.insert(hints.service.clone());
                    self.hinted.entry(hints.service.clone()).or_default().insert(key.clone());
                    self.slices.insert(key, hints);
                }
                Detail::Node(name, labels) => {
                    changed.nodes |= old.nodes.get(&name) != Some(&labels);
                    self.nodes.insert(name, labels);
                }
            }
        }
        changed.services.extend(old.exposures.into_keys().chain(old.slices.into_values().map(|hints| hints.service)));
        if self.zone(own_node) != zone.as_deref() {
            changed.services.extend(self.hinted.keys().cloned());
        }
        changed
    }

    pub(super) fn is_leaving(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_leaving)
    }

    fn take_replaced(&mut self, event: &Event) -> Self {
        let mut old = Self::default();
        match event {
            Event::Catalog(Change::Services(_)) => old.exposures = std::mem::take(&mut self.exposures),
            Event::Catalog(Change::Service(service)) => old.exposures.extend(self.exposures.remove_entry(&service.key)),
            Event::Catalog(Change::ServiceGone(key)) => old.exposures.extend(self.exposures.remove_entry(key)),
            Event::Catalog(Change::Slices(SliceSource::EndpointSlice, _)) => {
                old.slices = std::mem::take(&mut self.slices);
            }
            Event::Catalog(Change::Slice(SliceSource::EndpointSlice, slice)) => {
                old.slices.extend(self.slices.remove_entry(&slice.key));
            }
            Event::Catalog(Change::SliceGone(SliceSource::EndpointSlice, key)) => {
                old.slices.extend(self.slices.remove_entry(key));
            }
            Event::Nodes(_) => old.nodes = std::mem::take(&mut self.nodes),
            Event::Node(node) => old.nodes.extend(self.nodes.remove_entry(&node.name)),
            Event::NodeGone(name) => old.nodes.extend(self.nodes.remove_entry(name)),
            Event::Catalog(_) | Event::Listed(_) => {}
        }
        for (key, hints) in &old.slices {
            if self.hinted.get_mut(&hints.service).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.hinted.remove(&hints.service);
            }
        }
        old
    }

    fn report(&self, key: &ServiceKey, exposure: &Exposure) {
        let (Some(events), Some(invalid)) = (&self.events, &exposure.invalid_range) else { return };
        let service = ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Service".into()),
            namespace: Some(key.namespace.clone()),
            name: Some(key.name.clone()),
            uid: exposure.uid.clone(),
            ..ObjectReference::default()
        };
        let message = format!(
            "invalid range {invalid:?} in the annotation {NODE_PORT_RANGES} admits no client \
             (example: 192.0.2.0/24,198.51.100.7/32)"
        );
        events.record(service, Level::Warning, "InvalidSourceRange", message);
    }

    pub(super) fn exposure(&self, service: &ServiceKey) -> Option<&Exposure> {
        self.exposures.get(service)
    }

    /// The Service, unless it is another proxy's.
    pub(super) fn proxied_service<'a>(&self, catalog: &'a Catalog, key: &ServiceKey) -> Option<&'a Service> {
        catalog.service(key).filter(|_| self.exposure(key).is_none_or(|exposure| !exposure.has_other_proxy))
    }

    /// The endpoints of a Service, without those of slices that are labelled as headless.
    pub(super) fn proxied_groups<'a>(&self, catalog: &'a Catalog, key: &ServiceKey) -> Vec<&'a Group> {
        let is_headless = |slice: &ServiceKey| self.slices.get(slice).is_some_and(|hints| hints.is_headless);
        catalog.slices_of(key).filter(|slice| !is_headless(&slice.key)).flat_map(|slice| &slice.groups).collect()
    }

    pub(super) fn hints(&self, service: &ServiceKey, own_node: &str) -> Hints {
        let slices = self.hinted.get(service).into_iter().flatten().filter_map(|key| self.slices.get(key));
        Hints::seen_from(slices, own_node, self.zone(own_node))
    }

    pub(super) fn forces_vxlan(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|labels| labels.forces_vxlan)
    }

    fn zone(&self, node: &str) -> Option<&str> {
        self.nodes.get(node)?.zone.as_deref()
    }
}
