//! What the hub reads from one member: its nodes, and what each ServiceExport offers. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use quorate_api::validate::{label_key, label_value};
use serde_json::{Value, json};

use super::changes::{Condition, named};
use super::model::{Group, Port, Properties, groups_of};
use super::{SPILL_OVER_ANNOTATION, SpillOver, gateway_name, name};
use crate::client::{items, text};

/// On a Node: the address at which other clusters reach it, if that is neither its external nor its internal address.
const ADDRESS_ANNOTATION: &str = "federation.quorate.io/address";
/// Bytes of exported labels, and of exported annotations. Every importing cluster stores those of every export.
const MAX_EXPORTED_BYTES: usize = 8192;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offer {
    pub created: String,
    pub properties: Properties,
    pub pods: Vec<Group>,
    /// The node ports that have been allocated, named as the Service's ports.
    pub node_ports: Vec<Port>,
    /// Settings of the export that are invalid, and were left out.
    pub invalid: Vec<String>,
}

/// What a ServiceExport offers, or its condition `Valid` if it is not valid.
pub(super) fn offer(export: &Value, services: &[Arc<Value>], slices: &[Arc<Value>]) -> Result<Offer, Condition> {
    let invalid = |reason, message: &str| Err(Condition::new("Valid", false, reason, message));
    let Some(service) = named(services, name(export)) else {
        return invalid("NoService", &format!("There is no Service named {}. Create it.", name(export)));
    };
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        return invalid("InvalidServiceType", "An ExternalName Service cannot be exported. Create it in each cluster.");
    }
    if spec["ipFamilies"] == json!(["IPv6"]) {
        return invalid("IPFamilyNotSupported", "Only IPv4 is routed between clusters. Add it to spec.ipFamilies.");
    }
    let mut invalid = Vec::new();
    let mut spill_over_below = export["metadata"]["annotations"][SPILL_OVER_ANNOTATION].as_str();
    if let Some(Err(error)) = spill_over_below.map(str::parse::<SpillOver>) {
        invalid.push(format!("Annotation {SPILL_OVER_ANNOTATION} is ignored: {error}."));
        spill_over_below = None;
    }
    let properties = Properties {
        headless: spec["clusterIP"] == "None",
        ports: Port::list(items(spec, "/ports"), "port"),
        session_affinity: text(spec, "/sessionAffinity").to_owned(),
        affinity_seconds: spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"].as_u64().unwrap_or(0),
        internal_traffic_policy: text(spec, "/internalTrafficPolicy").to_owned(),
        traffic_distribution: text(spec, "/trafficDistribution").to_owned(),
        labels: exported(export, "exportedLabels", &mut invalid),
        annotations: exported(export, "exportedAnnotations", &mut invalid),
        spill_over_below: spill_over_below.unwrap_or_default().to_owned(),
    };
    let gateway = named(services, &gateway_name(name(export)));
    Ok(Offer {
        created: text(export, "/metadata/creationTimestamp").to_owned(),
        properties,
        pods: groups_of(name(export), slices),
        node_ports: gateway.map(|gateway| Port::list(items(gateway, "/spec/ports"), "nodePort")).unwrap_or_default(),
        invalid,
    })
}

fn exported(export: &Value, field: &str, invalid: &mut Vec<String>) -> BTreeMap<String, String> {
    let (mut kept, mut bytes) = (BTreeMap::new(), 0);
    for (key, value) in export["spec"][field].as_object().into_iter().flatten() {
        let value = value.as_str().unwrap_or_default();
        bytes += key.len() + value.len();
        if bytes > MAX_EXPORTED_BYTES {
            invalid.push(format!("spec.{field} is ignored: shorten it to {MAX_EXPORTED_BYTES} bytes."));
            return BTreeMap::new();
        }
        if !label_key(key).is_empty() || (field == "exportedLabels" && !label_value(value).is_empty()) {
            invalid.push(format!("spec.{field} is ignored: the entry {key:?} has an invalid key or value."));
            return BTreeMap::new();
        }
        kept.insert(key.clone(), value.to_owned());
    }
    kept
}

/// The addresses of a cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Nodes {
    /// Where other clusters reach the ready nodes, sorted.
    pub gateways: Vec<Ipv4Addr>,
    /// Where its requests and probes come from: all nodes, and the control plane.
    pub sources: Vec<Ipv4Net>,
    pub pod_ranges: Vec<Ipv4Net>,
}

/// The fields of a Node that [`Nodes::of`] reads. Its heartbeats do not change them.
pub(super) fn project_node(node: &Value) -> Value {
    let addresses = items(node, "/status/addresses");
    let of_type = |kind: &'static str| addresses.iter().filter(move |it| it["type"] == kind).map(|it| &it["address"]);
    let chosen = std::iter::once(&node["metadata"]["annotations"][ADDRESS_ANNOTATION]);
    let addresses: Vec<&Value> = chosen.chain(of_type("ExternalIP")).chain(of_type("InternalIP")).collect();
    let ready = items(node, "/status/conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True");
    json!({ "addresses": addresses, "ready": ready, "podRanges": node["spec"]["podCIDRs"] })
}

impl Nodes {
    /// From projected Nodes, and the EndpointSlices of the `kubernetes` Service.
    pub(super) fn of(nodes: &[Arc<Value>], control_plane: &[Arc<Value>]) -> Self {
        let is_usable = |address: &Ipv4Addr| {
            !(address.is_loopback() || address.is_unspecified() || address.is_link_local() || address.is_multicast())
        };
        let (mut gateways, mut sources, mut pod_ranges) = (Vec::new(), Vec::new(), Vec::new());
        for node in nodes {
            let addresses = items(node, "/addresses").iter().filter_map(|it| it.as_str()?.parse().ok());
            let addresses: Vec<Ipv4Addr> = addresses.filter(is_usable).collect();
            gateways.extend(addresses.first().copied().filter(|_| node["ready"] == true));
            sources.extend(addresses);
            pod_ranges.extend(items(node, "/podRanges").iter().filter_map(|it| it.as_str()?.parse::<Ipv4Net>().ok()));
        }
        let servers = groups_of("kubernetes", control_plane).into_iter().flat_map(|group| group.endpoints);
        sources.extend(servers.map(|server| server.address).filter(is_usable));
        gateways.sort_unstable();
        gateways.dedup();
        let sources: Vec<Ipv4Net> = sources.into_iter().map(Ipv4Net::from).collect();
        Self { gateways, sources: Ipv4Net::aggregate(&sources), pod_ranges: Ipv4Net::aggregate(&pod_ranges) }
    }

    pub(super) fn overlap(&self, other: &Self) -> bool {
        self.pod_ranges.iter().any(|a| other.pod_ranges.iter().any(|b| a.contains(b) || b.contains(a)))
    }
}
