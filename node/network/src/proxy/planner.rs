//! What one Service wants from the maps. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::IpNet;

use super::family::Family;
use super::maps::{Backend, Key, Verdict};
use super::topology::Hints;
use crate::catalog::exposure::Exposure;
use crate::catalog::{Group, Kind, Protocol, Service, ServicePort};

/// Endpoints of one port that are programmed; the rest gets no traffic from this node.
pub(crate) const MAX_BACKENDS: usize = 4096;
/// Ports times endpoints of one Service that are programmed, and that are looked at to choose them.
pub(super) const MAX_SLOTS: usize = 1 << 17;
const MAX_CANDIDATES: usize = 1 << 22;
/// External addresses times ports of one Service that are programmed: one object can ask for hundreds of millions.
const MAX_EXTERNAL_FRONTS: usize = 1 << 16;

/// From where a service is looked at.
#[derive(Debug, Clone, Default)]
pub(crate) struct Viewpoint {
    pub(crate) family: Family,
    /// This node's name: its endpoints are the local ones.
    pub(crate) node: String,
    /// Pods of this node have their addresses here.
    pub(crate) local_pods: Option<IpNet>,
    /// An address whose port 53 this node answers itself.
    pub(crate) own_dns: Option<IpAddr>,
}

/// A Service's addresses of one family.
#[derive(Debug)]
pub(super) struct Addresses {
    pub(super) cluster: Vec<IpAddr>,
    external: Vec<IpAddr>,
    pub(super) ingress: Vec<IpAddr>,
}

impl Addresses {
    pub(super) fn of(service: &Service, exposure: Option<&Exposure>, family: Family) -> Self {
        let cluster = service.cluster_ips.iter().copied().filter(|address| family.has(*address)).collect();
        let (external, ingress) = match (family, exposure) {
            (Family::V4, _) => (widened(&service.external_ips), widened(&service.ingress_ips)),
            (Family::V6, Some(exposure)) => (widened(&exposure.external_ipv6), widened(&exposure.ingress_ipv6)),
            (Family::V6, None) => (Vec::new(), Vec::new()),
        };
        Self { cluster, external, ingress }
    }
}

fn widened<A: Copy + Into<IpAddr>>(addresses: &[A]) -> Vec<IpAddr> {
    addresses.iter().map(|address| (*address).into()).collect()
}

/// The desired state of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) pools: BTreeMap<PoolName, Pool>,
    pub(crate) fronts: BTreeMap<Key, Target>,
    pub(crate) hairpin: BTreeSet<IpAddr>,
    pub(crate) cluster_addresses: BTreeSet<IpAddr>,
    /// Endpoints of the port with the most that get no traffic from this node.
    pub(crate) left_out: usize,
    /// External addresses that are not served.
    pub(crate) addresses_left_out: usize,
}

/// Names a pool for good: its id in the kernel derives from it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PoolName(pub String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pool {
    pub(crate) affinity: Option<Duration>,
    pub(crate) backends: BTreeSet<Backend>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Pool(PoolName),
    /// Into the pool that drops. Only for the fronts of outside clients, which are looked up before the common ones.
    DropPool,
    /// Not translated but refused or dropped by the filter.
    Blocked(Verdict),
}

/// Desired state of `service`, given its endpoints. Traffic stays on this node or in its zone where their hints say so.
pub(crate) fn plan_service<'a>(
    service: &Service,
    exposure: Option<&Exposure>,
    groups: impl Iterator<Item = &'a Group>,
    from: &Viewpoint,
    hints: &Hints,
) -> Plan {
    let mut plan = Plan::default();
    if matches!(service.kind, Kind::ExternalName(_)) {
        return plan;
    }
    let addresses = Addresses::of(service, exposure, from.family);
    // Of the other family only, or headless: clients learn the endpoints from DNS.
    if addresses.cluster.is_empty() {
        return plan;
    }
    let groups: Vec<(&Group, PortNumbers<'_>)> = groups.map(|group| (group, port_numbers(group))).collect();
    plan.cluster_addresses =
        addresses.cluster.iter().copied().filter(|address| from.own_dns != Some(*address)).collect();
    for port in &service.ports {
        plan.add_port(service, &addresses, port, &Endpoints::of(&groups, port, service, from, hints), from);
    }
    plan.drop_unused_pools();
    plan
}

pub(super) fn most_external_addresses(service: &Service) -> usize {
    (MAX_EXTERNAL_FRONTS / service.ports.len().max(1)).max(1)
}

/// The endpoints of one port that may get traffic.
struct Endpoints {
    all: BTreeSet<Backend>,
    local: BTreeSet<Backend>,
    left_out: usize,
}

struct Candidate {
    backend: Backend,
    local: bool,
    ready: bool,
    last_resort: bool,
}

impl Endpoints {
    /// The Service's ports share its bounds.
    fn of(
        groups: &[(&Group, PortNumbers<'_>)],
        port: &ServicePort,
        service: &Service,
        from: &Viewpoint,
        hints: &Hints,
    ) -> Self {
        let of_port = groups.iter().filter_map(|(group, numbers)| {
            Some(candidates(group, (*numbers.get(&(port.name.as_str(), port.protocol))?)?, from))
        });
        // `kube-dns` has its own address as an endpoint, which leads nowhere on a node without DNS.
        let others = of_port.flatten().filter(|candidate| !service.cluster_ips.contains(&candidate.backend.address));
        let ports = service.ports.len();
        let candidates: Vec<Candidate> = others.take(MAX_CANDIDATES / ports).collect();
        let most = (MAX_SLOTS / ports).clamp(1, MAX_BACKENDS);
        let mut all = usable(candidates.iter());
        if candidates.iter().any(|candidate| candidate.ready) {
            hints.narrow(&mut all);
        }
        let mut local = usable(candidates.iter().filter(|candidate| candidate.local));
        let left_out = all.len().saturating_sub(most);
        for backends in [&mut all, &mut local] {
            if let Some(first_left_out) = backends.iter().nth(most).copied() {
                backends.split_off(&first_left_out);
            }
        }
        Self { all, local, left_out }
    }
}

type PortNumbers<'a> = BTreeMap<(&'a str, Protocol), Option<u16>>;

/// Of two ports with one name the first counts.
fn port_numbers(group: &Group) -> PortNumbers<'_> {
    group.ports.iter().rev().map(|port| ((port.name.as_str(), port.protocol), port.port)).collect()
}

fn candidates<'a>(group: &'a Group, port: u16, from: &'a Viewpoint) -> impl Iterator<Item = Candidate> + 'a {
    group.endpoints.iter().filter(|endpoint| from.family.has(endpoint.address)).map(move |endpoint| Candidate {
        backend: Backend { address: endpoint.address, port },
        local: endpoint.node.as_deref() == Some(&from.node),
        ready: endpoint.ready,
        last_resort: endpoint.serving && endpoint.terminating,
    })
}

/// The ready ones; when there is none, those that still serve while they terminate.
fn usable<'a>(candidates: impl Iterator<Item = &'a Candidate> + Clone) -> BTreeSet<Backend> {
    let ready: BTreeSet<Backend> =
        candidates.clone().filter(|candidate| candidate.ready).map(|candidate| candidate.backend).collect();
    if !ready.is_empty() {
        return ready;
    }
    candidates.filter(|candidate| candidate.last_resort).map(|candidate| candidate.backend).collect()
}

impl Plan {
    fn add_port(
        &mut self,
        service: &Service,
        addresses: &Addresses,
        port: &ServicePort,
        endpoints: &Endpoints,
        from: &Viewpoint,
    ) {
        self.left_out = self.left_out.max(endpoints.left_out);
        let everyone = self.target(service, port, "cluster", &endpoints.all);
        let inside = if service.internal_local {
            self.local_target(service, port, endpoints, Target::Blocked(Verdict::Drop))
        } else {
            everyone.clone()
        };
        let outside = (service.external_local && !endpoints.all.is_empty())
            .then(|| self.local_target(service, port, endpoints, Target::DropPool));

        for &address in &addresses.cluster {
            let answered_here = from.own_dns == Some(address) && port.port == 53;
            if !answered_here {
                self.front(Key::ClusterIp(address, port.protocol, port.port), &inside);
            }
        }
        let most = most_external_addresses(service);
        self.addresses_left_out = (addresses.external.len() + addresses.ingress.len()).saturating_sub(most);
        // Cluster IPs are looked up first, but that of DNS is in no map: any Service could take it.
        let external = addresses.external.iter().chain(&addresses.ingress).take(most);
        for address in external.filter(|address| from.own_dns != Some(**address)) {
            self.front(Key::External(*address, port.protocol, port.port), &everyone);
            if let Some(outside) = &outside {
                self.front(Key::ExternalLocal(*address, port.protocol, port.port), outside);
            }
        }
        if let Some(node_port) = port.node_port {
            self.front(Key::NodePort(port.protocol, node_port), &everyone);
            if let Some(outside) = &outside {
                self.front(Key::NodePortLocal(port.protocol, node_port), outside);
            }
        }
        let hairpins = endpoints.all.iter().chain(&endpoints.local).map(|backend| backend.address);
        self.hairpin.extend(hairpins.filter(|address| from.local_pods.is_some_and(|pods| pods.contains(address))));
    }

    fn target(&mut self, service: &Service, port: &ServicePort, scope: &str, backends: &BTreeSet<Backend>) -> Target {
        if backends.is_empty() {
            return Target::Blocked(Verdict::Deny);
        }
        let name = PoolName(format!("{}:{}/{}/{scope}", service.key, port.port, port.protocol.lower()));
        self.pools.insert(name.clone(), Pool { affinity: service.affinity, backends: backends.clone() });
        Target::Pool(name)
    }

    /// The endpoints of this node only; `otherwise` when there are some, but elsewhere.
    fn local_target(
        &mut self,
        service: &Service,
        port: &ServicePort,
        endpoints: &Endpoints,
        otherwise: Target,
    ) -> Target {
        if endpoints.local.is_empty() && !endpoints.all.is_empty() {
            return otherwise;
        }
        self.target(service, port, "local", &endpoints.local)
    }

    fn front(&mut self, key: Key, target: &Target) {
        self.fronts.insert(key, target.clone());
    }

    /// With `internalTrafficPolicy: Local` and no outside front nobody may ask for all endpoints.
    fn drop_unused_pools(&mut self) {
        let used: BTreeSet<&PoolName> = self
            .fronts
            .values()
            .filter_map(|target| match target {
                Target::Pool(name) => Some(name),
                Target::DropPool | Target::Blocked(_) => None,
            })
            .collect();
        self.pools.retain(|name, _| used.contains(name));
    }
}

impl Key {
    /// The element that blocks this front in the filter, where that is possible.
    pub(super) fn blocked(self) -> Option<Key> {
        match self {
            Key::ClusterIp(address, protocol, port) | Key::External(address, protocol, port) => {
                Some(Key::Blocked(address, protocol, port))
            }
            Key::NodePort(protocol, port) => Some(Key::BlockedNodePort(protocol, port)),
            Key::ExternalLocal(..)
            | Key::NodePortLocal(..)
            | Key::HostPort(..)
            | Key::HostPortAt(..)
            | Key::Blocked(..)
            | Key::BlockedNodePort(..)
            | Key::Pool(..)
            | Key::Slot(..)
            | Key::Address(..)
            | Key::Sticky(..)
            | Key::Hairpin(..)
            | Key::ClusterAddress(..)
            | Key::Pods(..)
            | Key::LocalPods(..) => None,
        }
    }
}

/// A published port of one pod.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[expect(clippy::struct_field_names, reason = "the names in a node's saved state")]
pub struct HostPort {
    pub host_ip: Option<Ipv4Addr>,
    pub host_port: u16,
    pub protocol: HostProtocol,
    pub container_port: u16,
}

/// A [`HostPort`] of either family, with its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PublishedPort {
    pub(crate) host_ip: Option<IpAddr>,
    pub(crate) host_port: u16,
    pub(crate) protocol: Protocol,
    pub(crate) backend: Backend,
}

impl HostPort {
    pub(crate) fn to(&self, address: IpAddr) -> PublishedPort {
        let (host_ip, backend) = (self.host_ip.map(IpAddr::V4), Backend { address, port: self.container_port });
        PublishedPort { host_ip, host_port: self.host_port, protocol: self.protocol.into(), backend }
    }
}

/// [`Protocol`] with the spelling of the CNI port mappings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostProtocol {
    Tcp,
    Udp,
    Sctp,
}

impl From<HostProtocol> for Protocol {
    fn from(protocol: HostProtocol) -> Self {
        match protocol {
            HostProtocol::Tcp => Self::Tcp,
            HostProtocol::Udp => Self::Udp,
            HostProtocol::Sctp => Self::Sctp,
        }
    }
}

#[cfg(test)]
mod tests;
