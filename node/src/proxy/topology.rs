//! Topology hints of EndpointSlices: which endpoints this node should prefer. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

use super::element::Backend;
use crate::network::catalog::ServiceKey;

const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

/// The hints of one slice.
#[derive(Debug)]
pub(crate) struct SliceHints {
    pub(crate) service: ServiceKey,
    endpoints: Vec<EndpointHints>,
    /// It is for DNS alone.
    pub(crate) is_headless: bool,
}

#[derive(Debug)]
struct EndpointHints {
    address: Ipv4Addr,
    nodes: Vec<String>,
    zones: Vec<String>,
}

impl SliceHints {
    /// `None` if it is not headless and no endpoint has hints.
    pub(crate) fn of(slice: &EndpointSlice, service: &ServiceKey) -> Option<Self> {
        let endpoints: Vec<EndpointHints> = slice.endpoints.iter().flatten().filter_map(EndpointHints::of).collect();
        let is_headless = slice.metadata.labels.iter().any(|labels| labels.contains_key(HEADLESS_LABEL));
        (is_headless || !endpoints.is_empty()).then(|| Self { service: service.clone(), endpoints, is_headless })
    }
}

impl EndpointHints {
    fn of(endpoint: &Endpoint) -> Option<Self> {
        let hints = endpoint.hints.as_ref()?;
        Some(Self {
            address: endpoint.addresses.first()?.parse().ok()?,
            nodes: hints.for_nodes.iter().flatten().map(|node| node.name.clone()).collect(),
            zones: hints.for_zones.iter().flatten().map(|zone| zone.name.clone()).collect(),
        })
    }
}

/// For each endpoint of a Service that has hints of a kind: whether they name this node, or its zone.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    node: BTreeMap<Ipv4Addr, bool>,
    zone: BTreeMap<Ipv4Addr, bool>,
}

impl Hints {
    pub(crate) fn seen_from<'a>(slices: impl Iterator<Item = &'a SliceHints>, node: &str, zone: Option<&str>) -> Self {
        let mut hints = Self::default();
        for endpoint in slices.flat_map(|slice| &slice.endpoints) {
            if !endpoint.nodes.is_empty() {
                hints.node.insert(endpoint.address, endpoint.nodes.iter().any(|name| name == node));
            }
            if !endpoint.zones.is_empty() {
                hints.zone.insert(endpoint.address, endpoint.zones.iter().any(|name| Some(name.as_str()) == zone));
            }
        }
        hints
    }

    /// Keeps the ready endpoints that are meant for this node, or else for its zone. As in kube-proxy, hints of a kind
    /// count only if every endpoint has one and at least one endpoint would remain.
    pub(super) fn narrow(&self, ready: &mut BTreeSet<Backend>) {
        for hints in [&self.node, &self.zone] {
            let is_ours = |backend: &Backend| hints.get(&backend.address) == Some(&true);
            if ready.iter().all(|backend| hints.contains_key(&backend.address)) && ready.iter().any(is_ours) {
                ready.retain(is_ours);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_is_preferred_then_its_zone_then_every_endpoint() {
        let endpoint = |last, node: &str, zone: &str| EndpointHints {
            address: Ipv4Addr::new(10, 0, 0, last),
            nodes: vec![node.into()],
            zones: vec![zone.into()],
        };
        let endpoints = vec![endpoint(1, "a1", "a"), endpoint(2, "a2", "a"), endpoint(3, "b1", "b")];
        let slices = [SliceHints { service: ServiceKey::new("default", "web"), endpoints, is_headless: false }];
        let chosen = |node, zone, ready: &[u8]| -> Vec<u8> {
            let mut ready =
                ready.iter().map(|last| Backend { address: Ipv4Addr::new(10, 0, 0, *last), port: 80 }).collect();
            Hints::seen_from(slices.iter(), node, zone).narrow(&mut ready);
            ready.iter().map(|backend| backend.address.octets()[3]).collect()
        };
        assert_eq!(chosen("a1", Some("a"), &[1, 2, 3]), [1]);
        assert_eq!(chosen("a3", Some("a"), &[1, 2, 3]), [1, 2]);
        assert_eq!(chosen("a1", Some("a"), &[2, 3]), [2]);
        assert_eq!(chosen("c1", Some("c"), &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(chosen("c1", None, &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(chosen("a1", Some("a"), &[1, 3, 4]), [1, 3, 4], "one endpoint has no hints");
    }
}
