//! The spec of a ClusterSetService: what the hub sends a member about one exported name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::projections::{ApiPort, ServiceSpec, Slice, SliceEndpoint};
use super::settings::Routing;
use super::{SERVICE_LABEL, SLICE_SERVICE_LABEL};

/// The most endpoints that the API allows in one EndpointSlice.
const MAX_GROUP: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    /// The region of the cluster that holds this record.
    pub region: String,
    /// Oldest first, which is the order of precedence in a conflict.
    pub exports: Vec<Export>,
    /// The source ranges that this cluster's node ports admit, by importing cluster.
    pub admitted: BTreeMap<String, Vec<String>>,
    /// The source ranges that this cluster's pods see, by calling cluster, if its export preserves them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, Vec<String>>,
}

impl Record {
    /// The spec of a ClusterSetService. A missing one has no exports; `None` if it does not decode.
    pub(super) fn of(object: Option<&Value>) -> Option<Self> {
        crate::object::spec(object.unwrap_or(&Value::Null)).ok()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Export {
    pub cluster: String,
    pub region: String,
    /// The creation time of the ServiceExport.
    pub created: String,
    pub properties: Properties,
    pub route: Route,
    /// How many pods are ready behind node ports, and how many there are.
    pub ready: usize,
    pub total: usize,
    pub groups: Vec<Group>,
    /// Its endpoints are not to be probed.
    #[serde(skip_serializing_if = "Not::not")]
    pub unprobed: bool,
    /// Of the importing cluster's own export: its Service uses the others' endpoints while it has none.
    #[serde(skip_serializing_if = "Not::not")]
    pub falls_back: bool,
}

/// How the importing cluster reaches an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Route {
    /// It is the importing cluster's own export, whose endpoints the importer reads from their EndpointSlices.
    Local,
    Pods,
    NodePorts,
    #[default]
    None,
}

/// The IP family in which a service is imported. A dual-stack Service is exported as IPv4, which every member has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Family {
    #[default]
    IPv4,
    IPv6,
}

impl Family {
    pub(super) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::IPv4 } else { Self::IPv6 }
    }

    pub(super) fn of_service(spec: &ServiceSpec) -> Self {
        if spec.ip_families == ["IPv6"] { Self::IPv6 } else { Self::IPv4 }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn is_ipv4(&self) -> bool {
        *self == Self::IPv4
    }

    /// Whether an address or a range belongs to it.
    pub(super) fn has(self, text: &str) -> bool {
        text.contains(':') != self.is_ipv4()
    }
}

/// What all exports of a name should agree on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Properties {
    pub headless: bool,
    #[serde(skip_serializing_if = "Family::is_ipv4")]
    pub family: Family,
    pub ports: Vec<Port>,
    pub session_affinity: String,
    /// Zero without session affinity.
    pub affinity_seconds: u64,
    pub internal_traffic_policy: String,
    pub traffic_distribution: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub spill_over_below: String,
    /// As in the annotation; empty for nearest first.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub weights: String,
    /// The clusters that get a Service of their own.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub backends: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Port {
    pub name: String,
    pub protocol: String,
    #[serde(rename = "port")]
    pub number: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
}

impl Port {
    /// The ports of a Service or EndpointSlice for which `number` returns a valid one.
    pub(super) fn list(ports: &[ApiPort], number: fn(&ApiPort) -> Option<i64>) -> Vec<Self> {
        let port = |port: &ApiPort| {
            Some(Self {
                name: port.name.clone(),
                protocol: port.protocol.as_deref().unwrap_or("TCP").to_owned(),
                number: u16::try_from(number(port)?).ok()?,
                app_protocol: port.app_protocol.clone(),
            })
        };
        ports.iter().filter_map(port).collect()
    }

    pub(super) fn has_number_of(&self, other: &Self) -> bool {
        self.number == other.number && self.protocol == other.protocol
    }
}

/// What one cluster contributes to a global name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Entry {
    pub host: String,
    /// The creation time of the ServiceExport.
    pub created: String,
    pub routing: Routing,
    pub weights: String,
    /// Of the Service's load balancer.
    pub addresses: Vec<Ipv4Addr>,
    /// A name server of release 0.2.0 could not decode these among `addresses`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ipv6_addresses: Vec<Ipv6Addr>,
    /// Of a load balancer that reports no address. Each name server looks them up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hostnames: Vec<String>,
    pub ports: Vec<Port>,
    pub unprobed: bool,
    /// A load balancer may accept connections without any pod behind it.
    pub has_ready_pods: bool,
}

impl Entry {
    pub(super) fn all_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = self.addresses.iter().copied().map(IpAddr::V4);
        ipv4.chain(self.ipv6_addresses.iter().copied().map(IpAddr::V6))
    }

    pub(super) fn add_addresses(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        for address in addresses {
            match address {
                IpAddr::V4(address) => self.addresses.push(address),
                IpAddr::V6(address) => self.ipv6_addresses.push(address),
            }
        }
    }
}

/// Endpoints that listen on the same ports. The ports are named as in the exported Service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Group {
    pub ports: Vec<Port>,
    pub endpoints: Vec<Endpoint>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Endpoint {
    pub address: IpAddr,
    pub state: State,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// A node's name means nothing in another cluster, so it is never sent.
    #[serde(skip)]
    pub node: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum State {
    Ready,
    NotReady,
    /// Shutting down, but still serving: proxies use it when nothing is ready.
    Terminating,
}

/// The endpoints of a Service in one family, in an order that does not depend on how they are spread over slices.
pub(super) fn groups_of(service: &str, family: Family, slices: &[Slice]) -> Vec<Group> {
    let mut by_ports: BTreeMap<Vec<Port>, Vec<Endpoint>> = BTreeMap::new();
    let is_own = |slice: &&Slice| slice.metadata.labels.get(SLICE_SERVICE_LABEL).is_some_and(|name| name == service);
    // The endpoints that it falls back on belong to other clusters, and must not be offered back to them.
    let is_derived = |slice: &Slice| slice.metadata.labels.contains_key(SERVICE_LABEL);
    for slice in slices.iter().filter(is_own).filter(|slice| !is_derived(slice)) {
        let mut ports = Port::list(&slice.ports, |it| it.port);
        ports.sort();
        let endpoints = slice.endpoints.iter().filter_map(endpoint);
        by_ports.entry(ports).or_default().extend(endpoints.filter(|it| Family::of(it.address) == family));
    }
    let mut groups = Vec::new();
    for (ports, mut endpoints) in by_ports {
        endpoints.sort();
        endpoints.dedup_by_key(|endpoint| endpoint.address);
        groups
            .extend(endpoints.chunks(MAX_GROUP).map(|chunk| Group { ports: ports.clone(), endpoints: chunk.to_vec() }));
    }
    groups
}

fn endpoint(endpoint: &SliceEndpoint) -> Option<Endpoint> {
    let conditions = &endpoint.conditions;
    let state = match (conditions.ready.unwrap_or(true), conditions.terminating) {
        (true, _) => State::Ready,
        (false, false) => State::NotReady,
        (false, true) if conditions.serving => State::Terminating,
        (false, true) => return None,
    };
    Some(Endpoint {
        address: endpoint.addresses.first()?.parse().ok()?,
        state,
        hostname: endpoint.hostname.clone(),
        node: endpoint.node_name.clone(),
    })
}

pub(super) fn count(groups: &[Group], state: State) -> usize {
    groups.iter().flat_map(|group| &group.endpoints).filter(|endpoint| endpoint.state == state).count()
}

pub(super) fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
