//! Everything that the network is started with.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use ipnet::Ipv4Net;

use super::faults::Faults;
use super::foreign::ForeignSandbox;
use super::wireguard;
use crate::dns;
use crate::proxy::family::Family;

#[derive(Debug, Clone)]
pub struct Settings {
    pub node: String,
    /// IPv4 addresses of this node; the first one is its main address.
    pub addresses: Vec<Ipv4Addr>,
    pub ipv6_address: Option<Ipv6Addr>,
    /// Pods have no IPv4, and nodes reach each other by their IPv6 addresses.
    pub ipv6_only: bool,
    /// Addresses for pods. When absent, those of the Node object are waited for.
    pub pod_cidr: Option<Ipv4Net>,
    pub service_cidr: Option<Ipv4Net>,
    /// The node serves DNS if this is present.
    pub dns: Option<dns::Settings>,
    /// A process is left that serves DNS after the scope has ended.
    pub dns_standby: bool,
    pub encryption: wireguard::Settings,
    pub without: Without,
    /// Allocations and keys are kept here.
    pub state_dir: PathBuf,
    pub cni: CniConfig,
    /// MTU of pod interfaces; that of the node's own interface when absent.
    pub pod_mtu: Option<u32>,
    /// Overrides the MTU that tunnels take from the node's own interface.
    pub tunnel_mtu: Option<u32>,
    /// The sandboxes from before a restart, as the runtime reports them.
    pub sandboxes: Vec<ForeignSandbox>,
    /// The last known state outlives a shutdown, since such pods need a network before the API answers.
    pub has_static_pods: bool,
    pub localhost_node_ports: bool,
    /// Finds the machine's address, if the node's may change.
    pub detect_address: Option<fn() -> Option<IpAddr>>,
    /// Receives what the network cannot repair.
    pub faults: Faults,
}

impl Settings {
    /// The family of the network between nodes.
    pub(super) fn underlay(&self) -> Family {
        if self.ipv6_only { Family::V6 } else { Family::V4 }
    }

    pub(super) fn main_address(&self) -> Option<IpAddr> {
        self.underlay().pick(self.addresses.first().copied().map(IpAddr::V4), self.ipv6_address.map(IpAddr::V6))
    }

    /// The cluster DNS address, if this node serves it.
    pub(super) fn own_dns(&self) -> Option<IpAddr> {
        self.dns.as_ref().map(|dns| dns.address)
    }

    pub fn ipv4_dns(&self) -> Option<Ipv4Addr> {
        match self.own_dns()? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }
}

/// The parts that are left to other programs. DNS is served in any case.
#[derive(Debug, Clone, Copy, Default)]
pub struct Without {
    /// No CNI files, routes, tunnels or probes of peers.
    pub pod_network: bool,
    pub proxy: bool,
    pub policy: bool,
}

#[derive(Debug, Clone)]
pub struct CniConfig {
    pub binary: PathBuf,
    pub bin_dir: PathBuf,
    pub conf_dir: PathBuf,
    pub socket: PathBuf,
}
