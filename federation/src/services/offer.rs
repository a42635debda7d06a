//! What the hub reads from one member: its nodes, and what each ServiceExport offers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_api::quorate::node;
use quorate_api::validate::{label_key, label_value};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::changes::{Condition, named};
use super::firewall::Agent;
use super::model::{Entry, Family, Group, Port, Properties, State, count, groups_of, ipv4};
use super::projections::{ExportSpec, NodeSpec, NodeStatus, ServiceSpec, ServiceStatus, Slice};
use super::settings::parse_backends;
use super::tunnel_record::{End, Published};
use super::{
    BACKENDS_ANNOTATION, HOST_ANNOTATION, PRESERVE_SOURCE_ANNOTATION, PROBE_ANNOTATION, ROUTING_ANNOTATION,
    SPILL_OVER_ANNOTATION, WEIGHTS_ANNOTATION, gateway_name, validate_annotation,
};
use crate::client::Error;
use crate::object::{self, Meta};
use crate::placement::FALLBACK_ANNOTATION;

/// On a Node: the address at which other clusters reach it, if that is neither its external nor its internal address.
const ADDRESS_ANNOTATION: &str = "federation.quorate.io/address";
/// Bytes of exported labels, and of exported annotations. Every importing cluster stores those of every export.
const MAX_EXPORTED_BYTES: usize = 8192;
/// Addresses of one load balancer that a global name resolves to, in each family.
const MAX_ENTRY_ADDRESSES: usize = 8;
const MAX_ENTRY_HOSTNAMES: usize = 4;
/// An error quotes the value, which can be longer than a condition's message may be.
const MAX_ERROR_CHARS: usize = 400;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offer {
    pub created: String,
    pub properties: Properties,
    pub pods: Vec<Group>,
    pub has_selector: bool,
    pub unprobed: bool,
    pub falls_back: bool,
    pub preserves_source: bool,
    /// Its part of a global name.
    pub entry: Option<Entry>,
    /// The node ports that are open, named as the Service's ports.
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
    let family = Family::of_service(&spec);
    if family == Family::IPv6 && spec.cluster_ip == "None" {
        let message = "IPv6 travels between clusters only through node ports, which a headless service lacks. Add IPv4 \
                       to spec.ipFamilies.";
        return invalid("IPFamilyNotSupported", message);
    }
    let mut invalid = Vec::new();
    let annotations = valid_annotations(&meta, spec.cluster_ip == "None", &mut invalid);
    let setting = |key| annotations.get(key).copied().unwrap_or_default();
    let properties = Properties {
        headless: spec.cluster_ip == "None",
        family,
        ports: Port::list(&spec.ports, |it| it.port),
        session_affinity: spec.session_affinity,
        affinity_seconds: spec.session_affinity_config.client_ip.timeout_seconds.try_into().unwrap_or(0),
        internal_traffic_policy: spec.internal_traffic_policy,
        traffic_distribution: spec.traffic_distribution,
        labels: exported(settings.exported_labels, "exportedLabels", &mut invalid),
        annotations: exported(settings.exported_annotations, "exportedAnnotations", &mut invalid),
        spill_over_below: setting(SPILL_OVER_ANNOTATION).to_owned(),
        weights: setting(WEIGHTS_ANNOTATION).to_owned(),
        backends: parse_backends(setting(BACKENDS_ANNOTATION)).unwrap_or_default(),
    };
    let (pods, unprobed) = (groups_of(&meta.name, family, &Slice::all(slices)?), setting(PROBE_ANNOTATION) == "false");
    let entry = match setting(HOST_ANNOTATION) {
        "" => None,
        host => Some(Entry {
            host: host.to_owned(),
            created: meta.creation_timestamp.clone(),
            routing: setting(ROUTING_ANNOTATION).parse().unwrap_or_default(),
            weights: properties.weights.clone(),
            ports: properties.ports.clone(),
            unprobed,
            has_ready_pods: count(&pods, State::Ready) > 0,
            ..load_balancer(service)?
        }),
    };
    let gateway: ServiceSpec = object::spec(named(services, &gateway_name(&meta.name)).unwrap_or(&Value::Null))?;
    Ok(Ok(Offer {
        unprobed,
        preserves_source: setting(PRESERVE_SOURCE_ANNOTATION) == "true",
        entry,
        falls_back: Meta::of(service)?.annotation(FALLBACK_ANNOTATION) == "true",
        created: meta.creation_timestamp.clone(),
        properties,
        pods,
        has_selector: !spec.selector.is_empty(),
        node_ports: Port::list(&gateway.ports, |it| it.node_port),
        invalid,
    }))
}

/// The annotations that take effect. Why the others do not is added to `invalid`.
fn valid_annotations<'a>(meta: &'a Meta, is_headless: bool, invalid: &mut Vec<String>) -> BTreeMap<&'a str, &'a str> {
    let mut valid = BTreeMap::new();
    for (key, value) in &meta.annotations {
        let checked = match key.as_str() {
            WEIGHTS_ANNOTATION | BACKENDS_ANNOTATION if is_headless => {
                Err("clients of a headless service choose their pod; remove it".into())
            }
            ROUTING_ANNOTATION if !meta.annotations.contains_key(HOST_ANNOTATION) => {
                Err(format!("set {HOST_ANNOTATION} too"))
            }
            _ => validate_annotation(key, value),
        };
        match checked {
            Ok(()) => drop(valid.insert(key.as_str(), value.as_str())),
            Err(error) => invalid.push(format!("Annotation {key} is ignored: {error:.MAX_ERROR_CHARS$}.")),
        }
    }
    valid
}

/// Only the status counts: `spec.externalIPs` would let a tenant point the name, and its probes, at any address.
fn load_balancer(service: &Value) -> Result<Entry, Error> {
    let ingress = object::status::<ServiceStatus>(service)?.load_balancer.ingress;
    let named = ingress.iter().filter(|it| it.ip.is_empty() && !it.hostname.is_empty());
    let hostnames = named.map(|it| it.hostname.clone()).take(MAX_ENTRY_HOSTNAMES).collect();

    let mut entry = Entry { hostnames, ..Entry::default() };
    entry.add_addresses(usable_addresses(ingress.iter().filter_map(|it| it.ip.parse().ok())));
    Ok(entry)
}

/// The addresses of one load balancer that a global name may resolve to.
pub(super) fn usable_addresses(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let usable: Vec<_> = addresses.filter(|address| is_usable(*address)).collect();
    let of = |family| usable.iter().copied().filter(move |it| Family::of(*it) == family).take(MAX_ENTRY_ADDRESSES);
    of(Family::IPv4).chain(of(Family::IPv6)).collect()
}

fn is_usable(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_loopback() || address.is_unspecified() || address.is_multicast())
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
    /// Where other clusters reach the ready nodes, by name: at most one address of each family.
    gateways: BTreeMap<String, Vec<IpAddr>>,
    /// Of the ready nodes, by name.
    pub agents: BTreeMap<String, Agent>,
    /// Where its requests and probes come from: all nodes, and the control plane.
    pub sources: Vec<Ipv4Net>,
    ipv6_sources: Vec<Ipv6Net>,
    pub pod_ranges: Vec<Ipv4Net>,
    /// Each node, for tunnels.
    pub ends: Vec<End>,
}

/// The fields of a Node that [`Nodes::of`] reads. Its heartbeats do not change them.
#[derive(Serialize, Deserialize)]
struct Node {
    name: String,
    /// In order of preference.
    addresses: Vec<IpAddr>,
    is_ready: bool,
    agent: Agent,
    pod_ranges: Vec<String>,
    wireguard: Published,
}

impl Node {
    fn of(node: &Value) -> Result<Self, Error> {
        let (meta, status) = (Meta::of(node)?, object::status::<NodeStatus>(node)?);
        let of_type = |kind| status.addresses.iter().filter(move |it| it.r#type == kind).map(|it| &it.address);
        let chosen = meta.annotations.get(ADDRESS_ANNOTATION).into_iter();
        let external = chosen.chain(of_type("ExternalIP")).filter_map(|address| address.parse().ok());
        let published = meta.annotations.get(node::ADDRESSES_ANNOTATION).map(String::as_str);
        let internal = node::addresses(published, of_type("InternalIP").map(String::as_str));
        Ok(Self {
            name: meta.name.clone(),
            addresses: external.chain(internal).collect(),
            is_ready: object::has_condition(node, "Ready")?,
            agent: Agent::of(node, published.is_some()),
            pod_ranges: object::spec::<NodeSpec>(node)?.pod_cidrs,
            wireguard: Published::of(node),
        })
    }
}

/// Validates the address at which other clusters reach a Node.
pub fn validate_node_annotation(key: &str, value: &str) -> Result<(), String> {
    if key == ADDRESS_ANNOTATION && value.parse::<IpAddr>().is_err() {
        return Err("expected an IP address".to_owned());
    }
    Ok(())
}

/// A [`Node`] as a mirror stores it; null if it does not decode.
pub(super) fn project_node(node: &Value) -> Value {
    json!(Node::of(node).ok())
}

impl Nodes {
    /// From projected Nodes, and the EndpointSlices of the `kubernetes` Service. `None` if any does not decode.
    pub(super) fn of(nodes: &[Arc<Value>], control_plane: &[Arc<Value>]) -> Option<Self> {
        let (mut gateways, mut ends) = (BTreeMap::new(), Vec::new());
        let mut agents = BTreeMap::new();
        let (mut all, mut pod_ranges) = (Vec::new(), Vec::new());
        for node in nodes {
            let node = Node::deserialize(&**node).ok()?;
            let addresses: Vec<IpAddr> = node.addresses.into_iter().filter(|it| is_usable(*it)).collect();
            let endpoint = addresses.iter().copied().find_map(ipv4);
            ends.push(End {
                name: node.name.clone(),
                endpoint,
                pods: node.pod_ranges.iter().find_map(|it| it.parse().ok()),
                is_ready: node.is_ready,
                published: node.wireguard,
            });
            if node.is_ready {
                let ipv6 = addresses.iter().copied().find(IpAddr::is_ipv6);
                agents.insert(node.name.clone(), node.agent);
                gateways.insert(node.name, endpoint.map(IpAddr::V4).into_iter().chain(ipv6).collect());
            }
            all.extend(addresses);
            pod_ranges.extend(node.pod_ranges.iter().filter_map(|it| it.parse::<Ipv4Net>().ok()));
        }
        let slices = Slice::all(control_plane).ok()?;
        let servers =
            [Family::IPv4, Family::IPv6].into_iter().flat_map(|family| groups_of("kubernetes", family, &slices));
        all.extend(servers.flat_map(|it| it.endpoints).map(|server| server.address).filter(|it| is_usable(*it)));
        let (mut sources, mut ipv6_sources) = (Vec::new(), Vec::new());
        for address in all {
            match address {
                IpAddr::V4(address) => sources.push(Ipv4Net::from(address)),
                IpAddr::V6(address) => ipv6_sources.push(Ipv6Net::from(address)),
            }
        }
        let (sources, ipv6_sources) = (Ipv4Net::aggregate(&sources), Ipv6Net::aggregate(&ipv6_sources));
        Some(Self { gateways, agents, sources, ipv6_sources, pod_ranges: Ipv4Net::aggregate(&pod_ranges), ends })
    }

    /// Whether the cluster can have no IPv4 Services: its nodes and members have only IPv6, and so have its pods.
    pub(super) fn is_ipv6_only(&self) -> bool {
        self.pod_ranges.is_empty() && self.sources.is_empty() && !self.ipv6_sources.is_empty()
    }

    /// The addresses of all ready nodes, sorted.
    pub(super) fn gateways(&self, family: Family) -> Vec<IpAddr> {
        sorted(self.gateways.values(), family)
    }

    /// The gateways that lead to the pods of an offer, sorted. Passing a connection on to another node would hide its
    /// source, so an offer that preserves it is served only where its ready pods run.
    pub(super) fn gateways_of(&self, offer: &Offer) -> Vec<IpAddr> {
        if !offer.preserves_source || count(&offer.pods, State::Ready) == 0 {
            return self.gateways(offer.properties.family);
        }
        let ready = offer.pods.iter().flat_map(|group| &group.endpoints).filter(|it| it.state == State::Ready);
        sorted(ready.filter_map(|it| self.gateways.get(it.node.as_ref()?)), offer.properties.family)
    }

    pub(super) fn sources_in(&self, family: Family) -> Vec<String> {
        match family {
            Family::IPv4 => self.sources.iter().map(ToString::to_string).collect(),
            Family::IPv6 => self.ipv6_sources.iter().map(ToString::to_string).collect(),
        }
    }

    pub(super) fn overlap(&self, other: &Self) -> bool {
        self.pod_ranges.iter().any(|a| other.pod_ranges.iter().any(|b| a.contains(b) || b.contains(a)))
    }
}

fn sorted<'a>(nodes: impl Iterator<Item = &'a Vec<IpAddr>>, family: Family) -> Vec<IpAddr> {
    let distinct: BTreeSet<IpAddr> = nodes.flatten().copied().filter(|it| Family::of(*it) == family).collect();
    distinct.into_iter().collect()
}
