//! The proxy's types with IPv4 addresses only.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};

use crate::catalog::{Group, Protocol, Service, ServiceKey};
use crate::proxy::conntrack::{self, ConntrackError, TrackedFlow};
use crate::proxy::family::Family;
use crate::proxy::maps::{self, Chain, EndpointId, PoolId, Verdict};
use crate::proxy::planner::{self, HostPort, Origin, PoolName, Target, Viewpoint};
use crate::proxy::ruleset::{Constants, Neighbours, Reload, Ruleset};
use crate::proxy::shadow;
use crate::proxy::topology::Hints;

pub use self::plan_ipv4 as plan;

/// Elements of the maps, typed, and how nft spells them.
pub mod element {
    pub use super::{Backend, Key, Value};
    pub use crate::proxy::maps::{Chain, DROP_POOL, EndpointId, PoolId, Verdict};
}

/// What the kernel holds, and what has to change.
pub mod model {
    pub use super::{Delta, Model, UdpFronts};
    pub use crate::proxy::shadow::Owner;
}

/// What one Service wants from the maps.
pub mod plan {
    pub use super::{Plan, Pool, plan_ipv4 as plan};
    pub use crate::proxy::planner::{HostPort, HostProtocol, MAX_BACKENDS, PoolName, Target, Viewpoint};
}

/// Only IPv4 addresses enter through this module, so only those come back.
fn ipv4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
    }
}

fn ipv4_range(range: IpNet) -> Ipv4Net {
    match range {
        IpNet::V4(range) => range,
        IpNet::V6(_) => Ipv4Net::default(),
    }
}

/// Where a connection is sent.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Backend {
    pub address: Ipv4Addr,
    pub port: u16,
}

impl Backend {
    fn current(self) -> maps::Backend {
        maps::Backend { address: self.address.into(), port: self.port }
    }

    fn released(backend: maps::Backend) -> Self {
        Self { address: ipv4(backend.address), port: backend.port }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current())
    }
}

/// A map or set, and a key in it.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    ClusterIp(Ipv4Addr, Protocol, u16),
    External(Ipv4Addr, Protocol, u16),
    ExternalLocal(Ipv4Addr, Protocol, u16),
    NodePort(Protocol, u16),
    NodePortLocal(Protocol, u16),
    HostPort(Protocol, u16),
    HostPortAt(Ipv4Addr, Protocol, u16),
    Blocked(Ipv4Addr, Protocol, u16),
    BlockedNodePort(Protocol, u16),
    Pool(PoolId),
    Slot(PoolId, u16),
    Address(EndpointId),
    Sticky(EndpointId),
    Hairpin(Ipv4Addr),
    ClusterAddress(Ipv4Addr),
    Pods(Ipv4Net),
    LocalPods(Ipv4Net),
}

/// Converts between the two enums of keys, whose variants are the same.
macro_rules! convert_key {
    ($key:expr, $from:ty => $to:ty, $address:expr, $range:expr) => {{
        type Old = $from;
        type New = $to;
        match $key {
            Old::ClusterIp(address, protocol, port) => New::ClusterIp($address(address), protocol, port),
            Old::External(address, protocol, port) => New::External($address(address), protocol, port),
            Old::ExternalLocal(address, protocol, port) => New::ExternalLocal($address(address), protocol, port),
            Old::NodePort(protocol, port) => New::NodePort(protocol, port),
            Old::NodePortLocal(protocol, port) => New::NodePortLocal(protocol, port),
            Old::HostPort(protocol, port) => New::HostPort(protocol, port),
            Old::HostPortAt(address, protocol, port) => New::HostPortAt($address(address), protocol, port),
            Old::Blocked(address, protocol, port) => New::Blocked($address(address), protocol, port),
            Old::BlockedNodePort(protocol, port) => New::BlockedNodePort(protocol, port),
            Old::Pool(id) => New::Pool(id),
            Old::Slot(id, slot) => New::Slot(id, slot),
            Old::Address(id) => New::Address(id),
            Old::Sticky(id) => New::Sticky(id),
            Old::Hairpin(address) => New::Hairpin($address(address)),
            Old::ClusterAddress(address) => New::ClusterAddress($address(address)),
            Old::Pods(range) => New::Pods($range(range)),
            Old::LocalPods(range) => New::LocalPods($range(range)),
        }
    }};
}

impl Key {
    fn current(self) -> maps::Key {
        convert_key!(self, Key => maps::Key, IpAddr::V4, IpNet::V4)
    }

    fn released(key: maps::Key) -> Self {
        convert_key!(key, maps::Key => Key, ipv4, ipv4_range)
    }

    /// Name of the map or set.
    pub fn container(&self) -> &'static str {
        self.current().container()
    }

    /// Address (`None`: this node's) and port of a front of UDP.
    pub fn udp_front(&self) -> Option<(Option<Ipv4Addr>, u16)> {
        self.current().udp_front().map(|(address, port)| (address.map(ipv4), port))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current())
    }
}

#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// Sets have keys only.
    Present,
    Pool(PoolId),
    Chain(Chain),
    Backend(Backend),
    Endpoint(EndpointId),
    Verdict(Verdict),
}

impl Value {
    fn current(self) -> maps::Value {
        match self {
            Self::Present => maps::Value::Present,
            Self::Pool(id) => maps::Value::Pool(id),
            Self::Chain(chain) => maps::Value::Chain(chain),
            Self::Backend(backend) => maps::Value::Backend(backend.current()),
            Self::Endpoint(id) => maps::Value::Endpoint(id),
            Self::Verdict(verdict) => maps::Value::Verdict(verdict),
        }
    }

    fn released(value: maps::Value) -> Self {
        match value {
            maps::Value::Present => Self::Present,
            maps::Value::Pool(id) => Self::Pool(id),
            maps::Value::Chain(chain) => Self::Chain(chain),
            maps::Value::Backend(backend) => Self::Backend(Backend::released(backend)),
            maps::Value::Endpoint(id) => Self::Endpoint(id),
            maps::Value::Verdict(verdict) => Self::Verdict(verdict),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current())
    }
}

/// The desired state of one Service.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub pools: BTreeMap<PoolName, Pool>,
    pub fronts: BTreeMap<Key, Target>,
    pub hairpin: BTreeSet<Ipv4Addr>,
    pub cluster_addresses: BTreeSet<Ipv4Addr>,
    /// Endpoints of the port with the most that get no traffic from this node.
    pub left_out: usize,
    /// External addresses that are not served.
    pub addresses_left_out: usize,
}

#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    pub affinity: Option<Duration>,
    pub backends: BTreeSet<Backend>,
}

impl Plan {
    fn current(&self) -> planner::Plan {
        let pool = |pool: &Pool| planner::Pool {
            affinity: pool.affinity,
            backends: pool.backends.iter().map(|backend| backend.current()).collect(),
        };
        planner::Plan {
            pools: self.pools.iter().map(|(name, it)| (name.clone(), pool(it))).collect(),
            fronts: self.fronts.iter().map(|(key, target)| (key.current(), target.clone())).collect(),
            hairpin: self.hairpin.iter().copied().map(IpAddr::V4).collect(),
            cluster_addresses: self.cluster_addresses.iter().copied().map(IpAddr::V4).collect(),
            left_out: self.left_out,
            addresses_left_out: self.addresses_left_out,
        }
    }
}

/// Desired state of `service`, given its endpoints.
#[deprecated(note = "it ignores topology hints and IPv6")]
pub fn plan_ipv4<'a>(service: &Service, groups: impl Iterator<Item = &'a Group>, from: &Viewpoint) -> Plan {
    let plan = planner::plan_service(service, None, groups, &Origin::ipv4(from), &Hints::default());
    let pool = |pool: planner::Pool| Pool {
        affinity: pool.affinity,
        backends: pool.backends.into_iter().map(Backend::released).collect(),
    };
    Plan {
        pools: plan.pools.into_iter().map(|(name, it)| (name, pool(it))).collect(),
        fronts: plan.fronts.into_iter().map(|(key, target)| (Key::released(key), target)).collect(),
        hairpin: plan.hairpin.into_iter().map(ipv4).collect(),
        cluster_addresses: plan.cluster_addresses.into_iter().map(ipv4).collect(),
        left_out: plan.left_out,
        addresses_left_out: plan.addresses_left_out,
    }
}

/// Where UDP clients send to, and who may answer; `None` when no endpoint does any more.
pub type UdpFronts = BTreeMap<(Option<Ipv4Addr>, u16), Option<BTreeSet<Backend>>>;

/// Changes for one transaction, in the order in which they must be written: removals first.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delta {
    pub removed: Vec<Key>,
    pub added: Vec<(Key, Value)>,
}

impl Delta {
    fn current(&self) -> shadow::Delta {
        shadow::Delta {
            removed: self.removed.iter().map(|key| key.current()).collect(),
            added: self.added.iter().map(|(key, value)| (key.current(), value.current())).collect(),
        }
    }

    fn released(delta: shadow::Delta) -> Self {
        Self {
            removed: delta.removed.into_iter().map(Key::released).collect(),
            added: delta.added.into_iter().map(|(key, value)| (Key::released(key), Value::released(value))).collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.added.is_empty()
    }

    /// Chains the added elements lead to.
    pub fn chains(&self) -> BTreeSet<Chain> {
        self.current().chains()
    }
}

/// A shadow of the kernel's maps.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Default)]
pub struct Model(shadow::Model);

impl Model {
    /// Sets the desired state of a Service. An empty plan removes it.
    pub fn set_service(&mut self, key: &ServiceKey, plan: &Plan) {
        self.0.set_service(key, &plan.current());
    }

    /// Sets the address ranges of pods: of this node, and of all nodes.
    pub fn set_pod_ranges(&mut self, local: Option<Ipv4Net>, all: &BTreeSet<Ipv4Net>) {
        self.0.set_pod_ranges(local.map(IpNet::V4), &all.iter().copied().map(IpNet::V4).collect());
    }

    /// Publishes the ports of a sandbox; none removes them.
    pub fn set_host_ports(&mut self, sandbox: &str, address: Ipv4Addr, ports: &[HostPort]) {
        self.0.set_host_ports(sandbox, &ports.iter().map(|port| port.to(address.into())).collect::<Vec<_>>());
    }

    /// What has to be written to bring the kernel from the state of the last call to the current one.
    pub fn take_delta(&mut self) -> Delta {
        Delta::released(self.0.take_delta())
    }

    /// The endpoints that the next [`Model::take_delta`] takes out of a pool.
    pub fn departing(&self) -> BTreeSet<Backend> {
        self.0.departing().into_iter().map(Backend::released).collect()
    }

    /// All elements, for a load into empty maps.
    pub fn full(&self) -> Delta {
        Delta::released(self.0.full())
    }

    /// The UDP fronts of these Services and those that `delta` changes.
    pub fn udp_fronts(&self, touched: &BTreeSet<ServiceKey>, delta: &Delta) -> UdpFronts {
        let released = |all: BTreeSet<maps::Backend>| all.into_iter().map(Backend::released).collect();
        let fronts = self.0.udp_fronts(touched, &delta.current()).into_iter();
        fronts.map(|((address, port), backends)| ((address.map(ipv4), port), backends.map(released))).collect()
    }
}

/// A transaction that brings the table to exactly `content`, whatever was there.
#[deprecated(note = "it writes the IPv4 table only")]
pub fn full_load(constants: &Constants, content: &Delta, reload: Reload) -> String {
    Ruleset::ipv4(constants, Neighbours::default()).full_load(&content.current(), reload)
}

/// A transaction for a change. Chains of `known` exist already.
#[deprecated(note = "it writes the IPv4 table only")]
pub fn update(delta: &Delta, known: &BTreeSet<Chain>) -> String {
    Ruleset::default().update(&delta.current(), known)
}

/// A tracked flow: where the client sent to, and who answers.
#[deprecated(note = "it cannot hold an IPv6 address")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    pub client: (Ipv4Addr, u16),
    pub front: (Ipv4Addr, u16),
    pub answering: (Ipv4Addr, u16),
    current: TrackedFlow,
}

impl Flow {
    fn released(flow: &TrackedFlow) -> Self {
        let [client, front, answering] =
            [flow.client, flow.front, flow.answering].map(|(address, port)| (ipv4(address), port));
        Self { client, front, answering, current: flow.clone() }
    }

    pub fn is_translated(&self) -> bool {
        self.front != self.answering
    }
}

/// Deletes the UDP flows that `stale` picks; returns how many.
#[deprecated(note = "it sees IPv4 flows only")]
pub async fn forget(stale: impl Fn(&Flow) -> bool + Send + 'static) -> Result<usize, ConntrackError> {
    conntrack::delete_udp(Family::V4, move |flow| stale(&Flow::released(flow))).await
}

/// Deletes the TCP flows without a reply that `stale` picks; returns how many.
#[deprecated(note = "it sees IPv4 flows only")]
pub async fn forget_unanswered(stale: impl Fn(&Flow) -> bool + Send + 'static) -> Result<usize, ConntrackError> {
    conntrack::delete_unanswered(Family::V4, move |flow| stale(&Flow::released(flow))).await
}
