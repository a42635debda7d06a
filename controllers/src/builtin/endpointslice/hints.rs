//! Topology hints: which clients should use each endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::quantity::Quantity;

use super::{Observed, proportion};
use crate::informer::Cache;
use crate::objects::{Endpoint, Hint, Hinted, Hints, Node, Projected};

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// Which hints a Service's endpoints get.
#[derive(Clone, Debug)]
pub(super) enum Mode {
    None,
    SameZone,
    SameNode,
    /// The zone that each ready pod serves.
    Assigned(BTreeMap<String, String>),
}

impl Mode {
    /// The annotations take precedence over the field.
    pub(super) fn of(observed: &Observed, cache: &Cache) -> Self {
        let service = &observed.service;
        if service.has_auto_hints() {
            return assigned(observed, &cache.nodes.all()).map_or(Self::None, Self::Assigned);
        }
        Self::of_distribution(&service.spec.traffic_distribution)
    }

    pub(super) fn of_distribution(distribution: &str) -> Self {
        match distribution {
            "PreferClose" | "PreferSameZone" => Self::SameZone,
            "PreferSameNode" => Self::SameNode,
            _ => Self::None,
        }
    }

    pub(super) fn apply(&self, endpoint: Endpoint) -> Hinted {
        let hints = self.hints(endpoint.pod(), endpoint.node_name.as_deref(), endpoint.zone.as_deref());
        Hinted { endpoint, hints }
    }

    fn hints(&self, pod: Option<&str>, node: Option<&str>, zone: Option<&str>) -> Option<Hints> {
        let (node, zone) = match self {
            Self::None => return None,
            Self::SameZone => (None, zone),
            Self::SameNode => (node, zone),
            Self::Assigned(zones) => (None, zones.get(pod?).map(String::as_str)),
        };
        let hint = |name: Option<&str>| name.map(|name| Hint { name: name.to_owned() }).into_iter().collect();
        Some(Hints { for_nodes: hint(node), for_zones: hint(zone) }).filter(|hints| *hints != Hints::default())
    }
}

/// As upstream, only ready workers count, and all of them must name their zone and CPUs.
fn assigned(observed: &Observed, nodes: &[Arc<Node>]) -> Option<BTreeMap<String, String>> {
    let mut cpus: BTreeMap<&str, i64> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.is_ready() && !node.labels().contains_key(CONTROL_PLANE_LABEL)) {
        let cpu: Quantity = node.status.allocatable.cpu.as_ref()?.as_str()?.parse().ok()?;
        let sum = cpus.entry(node.zone()?).or_default();
        *sum = sum.saturating_add(cpu.milli_value());
    }
    let ready = observed.pods.iter().filter(|pod| pod.is_ready() && !pod.is_deleting());
    let zones = ready.map(|pod| (pod.name(), observed.zones.get(&pod.spec.node_name).map(String::as_str))).collect();
    let assigned = proportion::assign(&zones, &cpus)?;
    Some(assigned.into_iter().map(|(pod, zone)| (pod.to_owned(), zone.to_owned())).collect())
}
