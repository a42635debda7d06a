//! The cluster's networks and names, from which addresses and ports are allocated.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use ipnet::{IpAdd, IpNet};

use crate::pod_cidr::PodNetwork;

/// The name of the ServiceCIDR that is made from the settings.
pub const DEFAULT_SERVICE_CIDR: &str = "kubernetes";

/// The cluster's addresses and names; the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Of the family that a Service has unless it asks for another.
    pub service_cidr: IpNet,
    /// Of the other family. With it, Services may be dual-stack.
    pub secondary_service_cidr: Option<IpNet>,
    pub node_ports: RangeInclusive<u16>,
    pub pod_network: PodNetwork,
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
