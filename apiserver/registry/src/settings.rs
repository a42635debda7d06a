//! The cluster's networks and names, from which addresses and ports are allocated.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use ipnet::{IpAdd, IpNet, Ipv6Net};

use crate::pod_cidr::PodNetwork;

/// The name of the ServiceCIDR that is made from the settings.
pub const DEFAULT_SERVICE_CIDR: &str = "kubernetes";

/// The IP families of pods, with the IPv6 network of which each Node gets a /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodFamilies {
    Ipv4,
    DualStack(Ipv6Net),
    /// The IPv4 network only numbers the Nodes' ranges, and is never shown.
    Ipv6Only(Ipv6Net),
}

impl PodFamilies {
    pub fn ipv6(self) -> Option<Ipv6Net> {
        match self {
            Self::Ipv4 => None,
            Self::DualStack(network) | Self::Ipv6Only(network) => Some(network),
        }
    }

    pub fn ipv6_only(self) -> Option<Ipv6Net> {
        self.ipv6().filter(|_| matches!(self, Self::Ipv6Only(_)))
    }

    /// The range of pods' first addresses.
    pub fn first_range(self, ipv4: PodNetwork) -> IpNet {
        self.ipv6_only().map_or(ipv4.cidr.into(), IpNet::V6)
    }
}

/// The cluster's addresses and names; the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Of the family that a Service has unless it asks for another.
    pub service_cidr: IpNet,
    /// Of the other family. With it, Services may be dual-stack.
    pub secondary_service_cidr: Option<IpNet>,
    pub node_ports: RangeInclusive<u16>,
    /// Its parts are reserved for nodes, also where pods have no IPv4.
    pub pod_network: PodNetwork,
    pub pod_families: PodFamilies,
    pub cluster_dns: IpAddr,
    pub cluster_domain: String,
    /// The port of the API on members; what the `kubernetes` service leads to.
    pub api_port: u16,
    /// Where people reach the API.
    pub api_url: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            service_cidr: IpNet::new_assert(Ipv4Addr::new(10, 96, 0, 0).into(), 16),
            secondary_service_cidr: None,
            node_ports: 30_000..=32_767,
            pod_network: PodNetwork::default(),
            pod_families: PodFamilies::Ipv4,
            cluster_dns: IpAddr::V4(Ipv4Addr::new(10, 96, 0, 10)),
            cluster_domain: "cluster.local".to_owned(),
            api_port: 6443,
            api_url: "https://127.0.0.1:6443".to_owned(),
        }
    }
}

impl Settings {
    /// One range for each family of Services, the primary first.
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidr].into_iter().chain(self.secondary_service_cidr).collect()
    }

    pub fn first_pod_range(&self) -> IpNet {
        self.pod_families.first_range(self.pod_network)
    }

    /// The first address of the service network is the API's.
    pub fn api_service_ip(&self) -> IpAddr {
        Self::address_in(self.service_cidr, 1)
    }

    pub fn address_in(range: IpNet, offset: u32) -> IpAddr {
        match range.network() {
            IpAddr::V4(base) => base.saturating_add(offset).into(),
            IpAddr::V6(base) => base.saturating_add(u128::from(offset)).into(),
        }
    }

    /// The range that Quorate's nodes are configured with: the IPv4 one if there is one.
    pub fn service_cidr_of_nodes(&self) -> IpNet {
        self.secondary_service_cidr.filter(|range| range.addr().is_ipv4()).unwrap_or(self.service_cidr)
    }
}
