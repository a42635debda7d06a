//! How a Service limits and monitors traffic from outside: source ranges and the health check port.

use std::net::Ipv6Addr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{ObjectReference, Service};
use quorate_api::quorate::network::{NODE_PORT_RANGES_ANNOTATION, PROXY_NAME, PROXY_NAME_LABEL};

use super::{ServiceKey, convert};

/// The older form of `spec.loadBalancerSourceRanges`; the field takes precedence.
const LOAD_BALANCER_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// How much of an invalid range an event quotes.
const MAX_QUOTED_CHARS: usize = 64;

/// `None` in place of ranges admits every client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Exposure {
    pub(crate) uid: Option<String>,
    pub(crate) load_balancer_ranges: Option<Vec<IpNet>>,
    pub(crate) node_port_ranges: Option<Vec<IpNet>>,
    /// The first entry of [`NODE_PORT_RANGES_ANNOTATION`] that is no range.
    pub(crate) invalid_range: Option<String>,
    pub(crate) health_check_port: Option<u16>,
    pub(crate) proxy: Proxy,
    /// The IPv6 counterparts of the Service's `external_ips` and `ingress_ips`.
    pub(crate) external_ipv6: Vec<Ipv6Addr>,
    pub(crate) ingress_ipv6: Vec<Ipv6Addr>,
}

/// The proxy that implements a Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Proxy {
    /// Whichever serves the node.
    #[default]
    Any,
    /// Ours, also on a node that another serves.
    Ours,
    Other,
}

impl Proxy {
    fn of(service: &Service) -> Self {
        match service.metadata.labels.as_ref().and_then(|labels| labels.get(PROXY_NAME_LABEL)) {
            None => Self::Any,
            Some(name) if name == PROXY_NAME => Self::Ours,
            Some(_) => Self::Other,
        }
    }
}

impl Exposure {
    /// `None` for the many Services that use none of this.
    pub(crate) fn of(service: &Service) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let annotation = |key: &str| service.metadata.annotations.as_ref()?.get(key).map(|text| entries(text));
        let field: Vec<&str> = spec.load_balancer_source_ranges.iter().flatten().map(|text| text.trim()).collect();
        let load_balancer = if field.is_empty() { annotation(LOAD_BALANCER_RANGES).unwrap_or_default() } else { field };
        let node_ports = annotation(NODE_PORT_RANGES_ANNOTATION);
        let invalid = node_ports.as_deref().and_then(first_invalid);
        let exposure = Self {
            uid: None,
            load_balancer_ranges: (!load_balancer.is_empty()).then(|| ranges(&load_balancer)),
            invalid_range: invalid,
            node_port_ranges: node_ports.as_deref().map(ranges),
            health_check_port: spec.health_check_node_port.and_then(|port| port.try_into().ok()).filter(|p| *p != 0),
            proxy: Proxy::of(service),
            external_ipv6: convert::addresses(spec.external_ips.as_ref()),
            ingress_ipv6: convert::ingress_ips(service),
        };
        (exposure != Self::default()).then(|| Self { uid: service.metadata.uid.clone(), ..exposure })
    }

    /// The subject and message of the event about an invalid range.
    pub(crate) fn warning(&self, key: &ServiceKey) -> Option<(ObjectReference, String)> {
        let message = format!(
            "invalid range {:?} in the annotation {NODE_PORT_RANGES_ANNOTATION} admits no client \
             (example: 192.0.2.0/24,198.51.100.7/32)",
            self.invalid_range.as_ref()?
        );
        let service = ObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Service".into()),
            namespace: Some(key.namespace.clone()),
            name: Some(key.name.clone()),
            uid: self.uid.clone(),
            ..ObjectReference::default()
        };
        Some((service, message))
    }
}

/// Validates a Service's source ranges for its node ports.
pub fn validate_service_annotation(key: &str, value: &str) -> Result<(), String> {
    if key == NODE_PORT_RANGES_ANNOTATION
        && let Some(range) = first_invalid(&entries(value))
    {
        return Err(format!("invalid range {range:?} (example: 192.0.2.0/24,198.51.100.7/32)"));
    }
    Ok(())
}

fn first_invalid(entries: &[&str]) -> Option<String> {
    let invalid = entries.iter().find(|text| text.parse::<IpNet>().is_err())?;
    Some(invalid.chars().take(MAX_QUOTED_CHARS).collect())
}

fn entries(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

/// The ranges among `entries`, merged: nftables refuses intervals that overlap.
fn ranges(entries: &[&str]) -> Vec<IpNet> {
    let mut parsed: Vec<IpNet> = entries.iter().filter_map(|text| text.parse().ok()).collect();
    parsed.sort_by_key(|range| (range.network(), range.prefix_len()));
    let mut outermost: Vec<IpNet> = Vec::new();
    for range in parsed {
        if !outermost.last().is_some_and(|last| last.contains(&range)) {
            outermost.push(range.trunc());
        }
    }
    outermost
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn exposure(annotations: Value, spec: Value) -> Option<Exposure> {
        Exposure::of(&serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap())
    }

    #[test]
    fn ranges_are_trimmed_and_merged_and_invalid_ones_admit_no_client() {
        assert_eq!(exposure(json!({}), json!({"loadBalancerSourceRanges": []})), None);
        let found = exposure(
            json!({NODE_PORT_RANGES_ANNOTATION: "10.1.2.3/32, 10.0.0.9/8,} accept {", LOAD_BALANCER_RANGES: "0.0.0.0/0"}),
            json!({"loadBalancerSourceRanges": [" 192.0.2.0/24 ", "fd00::/8"], "healthCheckNodePort": 30001}),
        );
        let wanted = Exposure {
            uid: None,
            load_balancer_ranges: Some(vec!["192.0.2.0/24".parse().unwrap(), "fd00::/8".parse().unwrap()]),
            node_port_ranges: Some(vec!["10.0.0.0/8".parse().unwrap()]),
            invalid_range: Some("} accept {".into()),
            health_check_port: Some(30001),
            ..Exposure::default()
        };
        assert_eq!(found, Some(wanted));
        assert_eq!(
            exposure(json!({NODE_PORT_RANGES_ANNOTATION: ""}), json!({})).unwrap().node_port_ranges,
            Some(Vec::new())
        );
    }
}
