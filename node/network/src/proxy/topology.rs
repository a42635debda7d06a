//! Topology hints of EndpointSlices: which endpoints this node should prefer. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::maps::Backend;
use crate::catalog::EndpointHints;

/// For each endpoint of a Service that has hints of a kind: whether they name this node, or its zone.
#[derive(Debug, Default)]
pub(crate) struct Hints {
    node: BTreeMap<IpAddr, bool>,
    zone: BTreeMap<IpAddr, bool>,
}

impl Hints {
    pub(crate) fn seen_from<'a>(
        endpoints: impl Iterator<Item = &'a EndpointHints>,
        node: &str,
        zone: Option<&str>,
    ) -> Self {
        let mut hints = Self::default();
        for endpoint in endpoints {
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
            address: [10, 0, 0, last].into(),
            nodes: vec![node.into()],
            zones: vec![zone.into()],
        };
        let endpoints = [endpoint(1, "a1", "a"), endpoint(2, "a2", "a"), endpoint(3, "b1", "b")];
        let chosen = |node, zone, ready: &[u8]| -> Vec<u8> {
            let mut ready = ready.iter().map(|last| Backend { address: [10, 0, 0, *last].into(), port: 80 }).collect();
            Hints::seen_from(endpoints.iter(), node, zone).narrow(&mut ready);
            ready.iter().map(|backend| backend.address.to_string()["10.0.0.".len()..].parse().unwrap()).collect()
        };
        assert_eq!(chosen("a1", Some("a"), &[1, 2, 3]), [1]);
        assert_eq!(chosen("a3", Some("a"), &[1, 2, 3]), [1, 2]);
        assert_eq!(chosen("a1", Some("a"), &[2, 3]), [2]);
        assert_eq!(chosen("c1", Some("c"), &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(chosen("c1", None, &[1, 2, 3]), [1, 2, 3]);
        assert_eq!(chosen("a1", Some("a"), &[1, 3, 4]), [1, 3, 4], "one endpoint has no hints");
    }
}
