//! What the hub reads from one member: its nodes, and what each ServiceExport offers. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use quorate_api::validate::{label_key, label_value};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::changes::{Condition, named};
use super::model::{Group, Port, Properties, groups_of};
use super::projections::{ExportSpec, NodeSpec, NodeStatus, ServiceSpec, Slice};
use super::{PROBE_ANNOTATION, SPILL_OVER_ANNOTATION, SpillOver, gateway_name};
use crate::client::Error;
use crate::object::{self, Meta};
use crate::placement::FALLBACK_ANNOTATION;

/// On a Node: the address at which other clusters reach it, if that is neither its external nor its internal address.
const ADDRESS_ANNOTATION: &str = "federation.quorate.io/address";
/// Bytes of exported labels, and of exported annotations. Every importing cluster stores those of every export.
const MAX_EXPORTED_BYTES: usize = 8192;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offer {
    pub created: String,
    pub properties: Properties,
    pub pods: Vec<Group>,
    pub has_selector: bool,
    pub unprobed: bool,
    pub falls_back: bool,
    /// The node ports that have been allocated, named as the Service's ports.
    pub node_ports: Vec<Port>,
    /// Settings of the export that are invalid, and were left out.
    pub invalid: Vec<String>,
}

/// What a ServiceExport offers, or its condition `Valid` if it is not valid. Fails if an object does not decode.
pub(super) fn offer(
    export: &Value,
    services: &[Arc<Value>],
    slices: &[Arc<Value>],
) -> Result<Result<Offer, Condition>, Error> {
    let invalid = |reason, message: &str| Ok(Err(Condition::new("Valid", false, reason, message)));
    let (meta, settings) = (Meta::of(export)?, object::spec::<ExportSpec>(export)?);
    let Some(service) = named(services, &meta.name) else {
        return invalid("NoService", &format!("There is no Service named {}. Create it.", meta.name));
    };
    let spec: ServiceSpec = object::spec(service)?;
    if spec.r#type == "ExternalName" {
        return invalid("InvalidServiceType", "An ExternalName Service cannot be exported. Create it in each cluster.");
    }
    if spec.ip_families == ["IPv6"] {
        return invalid("IPFamilyNotSupported", "Only IPv4 is routed between clusters. Add it to spec.ipFamilies.");
    }
    let mut invalid = Vec::new();
    let mut spill_over_below = meta.annotations.get(SPILL_OVER_ANNOTATION).map(String::as_str);
    if let Some(Err(error)) = spill_over_below.map(str::parse::<SpillOver>) {
        invalid.push(format!("Annotation {SPILL_OVER_ANNOTATION} is ignored: {error}."));
        spill_over_below = None;
    }
    let probe = meta.annotation(PROBE_ANNOTATION);
    if !matches!(probe, "" | "true" | "false") {
        invalid.push(format!("Annotation {PROBE_ANNOTATION} is ignored: give \"true\" or \"false\", not {probe:?}."));
    }
    let properties = Properties {
        headless: spec.cluster_ip == "None",
        ports: Port::list(&spec.ports, |it| it.port),
        session_affinity: spec.session_affinity,
        affinity_seconds: spec.session_affinity_config.client_ip.timeout_seconds.try_into().unwrap_or(0),
        internal_traffic_policy: spec.internal_traffic_policy,
        traffic_distribution: spec.traffic_distribution,
        labels: exported(settings.exported_labels, "exportedLabels", &mut invalid),
        annotations: exported(settings.exported_annotations, "exportedAnnotations", &mut invalid),
        spill_over_below: spill_over_below.unwrap_or_default().to_owned(),
    };
    let gateway: ServiceSpec = object::spec(named(services, &gateway_name(&meta.name)).unwrap_or(&Value::Null))?;
    Ok(Ok(Offer {
        unprobed: probe == "false",
        falls_back: Meta::of(service)?.annotation(FALLBACK_ANNOTATION) == "true",
        created: meta.creation_timestamp,
        properties,
        pods: groups_of(&meta.name, &Slice::all(slices)?),
        has_selector: !spec.selector.is_empty(),
        node_ports: Port::list(&gateway.ports, |it| it.node_port),
        invalid,
    }))
}

fn exported(entries: BTreeMap<String, String>, field: &str, invalid: &mut Vec<String>) -> BTreeMap<String, String> {
    let mut bytes = 0;
    for (key, value) in &entries {
        bytes += key.len() + value.len();
        if bytes > MAX_EXPORTED_BYTES {
            invalid.push(format!("spec.{field} is ignored: shorten it to {MAX_EXPORTED_BYTES} bytes."));
            return BTreeMap::new();
        }
        if !label_key(key).is_empty() || (field == "exportedLabels" && !label_value(value).is_empty()) {
            invalid.push(format!("spec.{field} is ignored: the entry {key:?} has an invalid key or value."));
            return BTreeMap::new();
        }
    }
    entries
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
#[derive(Serialize, Deserialize)]
struct Node {
    /// In order of preference.
    addresses: Vec<Ipv4Addr>,
    is_ready: bool,
    pod_ranges: Vec<String>,
}

impl Node {
    fn of(node: &Value) -> Result<Self, Error> {
        let (meta, status) = (Meta::of(node)?, object::status::<NodeStatus>(node)?);
        let of_type = |kind| status.addresses.iter().filter(move |it| it.r#type == kind).map(|it| &it.address);
        let chosen = meta.annotations.get(ADDRESS_ANNOTATION).into_iter();
        let addresses = chosen.chain(of_type("ExternalIP")).chain(of_type("InternalIP"));
        Ok(Self {
            addresses: addresses.filter_map(|address| address.parse().ok()).collect(),
            is_ready: object::has_condition(node, "Ready")?,
            pod_ranges: object::spec::<NodeSpec>(node)?.pod_cidrs,
        })
    }
}

/// A [`Node`] as a mirror stores it; null if it does not decode.
pub(super) fn project_node(node: &Value) -> Value {
    json!(Node::of(node).ok())
}

impl Nodes {
    /// From projected Nodes, and the EndpointSlices of the `kubernetes` Service. `None` if any does not decode.
    pub(super) fn of(nodes: &[Arc<Value>], control_plane: &[Arc<Value>]) -> Option<Self> {
        let is_usable = |address: &Ipv4Addr| {
            !(address.is_loopback() || address.is_unspecified() || address.is_link_local() || address.is_multicast())
        };
        let (mut gateways, mut sources, mut pod_ranges) = (Vec::new(), Vec::new(), Vec::new());
        for node in nodes {
            let node = Node::deserialize(&**node).ok()?;
            let addresses: Vec<Ipv4Addr> = node.addresses.into_iter().filter(is_usable).collect();
            gateways.extend(addresses.first().copied().filter(|_| node.is_ready));
            sources.extend(addresses);
            pod_ranges.extend(node.pod_ranges.iter().filter_map(|it| it.parse::<Ipv4Net>().ok()));
        }
        let servers = groups_of("kubernetes", &Slice::all(control_plane).ok()?).into_iter().flat_map(|it| it.endpoints);
        sources.extend(servers.map(|server| server.address).filter(is_usable));
        gateways.sort_unstable();
        gateways.dedup();
        let sources: Vec<Ipv4Net> = sources.into_iter().map(Ipv4Net::from).collect();
        Some(Self { gateways, sources: Ipv4Net::aggregate(&sources), pod_ranges: Ipv4Net::aggregate(&pod_ranges) })
    }

    pub(super) fn overlap(&self, other: &Self) -> bool {
        self.pod_ranges.iter().any(|a| other.pod_ranges.iter().any(|b| a.contains(b) || b.contains(a)))
    }
}
