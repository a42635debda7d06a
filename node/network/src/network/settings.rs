//! Everything that the network is started with.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use ipnet::{IpNet, Ipv4Net};

use super::faults::Faults;
use super::foreign::ForeignSandbox;
use super::wireguard;
use crate::dns;
use crate::proxy::family::Family;

#[derive(Debug, Clone)]
pub struct Settings {
    pub node: String,
    /// The first one of the pods' family is the node's main address.
    pub addresses: Vec<IpAddr>,
    /// Addresses for pods; an IPv6 range means that they have no IPv4. When absent, the IPv4 range of the Node object is
    /// waited for.
    pub pod_cidr: Option<IpNet>,
    pub service_cidr: IpNet,
    /// The node serves DNS if this is present.
    pub dns: Option<dns::Settings>,
    /// Processes are left that serve DNS, and WireGuard in user space, after the scope has ended.
    pub leaves_standbys: bool,
    pub encryption: wireguard::Settings,
    pub without: Without,
    /// Allocations and keys are kept here.
    pub state_dir: PathBuf,
    pub cni: CniConfig,
    /// Of pod interfaces, and of the network below the tunnels; that of the node's own interface when absent.
    pub mtu: Option<u32>,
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
    /// Pods have no IPv4, and nodes reach each other by their IPv6 addresses.
    pub(super) fn is_ipv6_only(&self) -> bool {
        matches!(self.pod_cidr, Some(IpNet::V6(_)))
    }

    /// The family of the network between nodes.
    pub(super) fn underlay(&self) -> Family {
        if self.is_ipv6_only() { Family::V6 } else { Family::V4 }
    }

    pub(super) fn main_address(&self) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| self.underlay().has(*address))
    }

    pub(super) fn ipv4_addresses(&self) -> Vec<Ipv4Addr> {
        let ipv4 = |address: &IpAddr| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        };
        self.addresses.iter().filter_map(ipv4).collect()
    }

    pub(super) fn ipv6_address(&self) -> Option<Ipv6Addr> {
        self.addresses.iter().find_map(|address| match address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(*address),
        })
    }

    pub(super) fn ipv4_pods(&self) -> Option<Ipv4Net> {
        self.pod_cidr.and_then(ipv4_range)
    }

    pub(super) fn ipv4_services(&self) -> Option<Ipv4Net> {
        ipv4_range(self.service_cidr)
    }

    /// The cluster DNS address, if this node serves it.
    pub(super) fn own_dns(&self) -> Option<IpAddr> {
        self.dns.as_ref().map(|dns| dns.address)
    }
}

fn ipv4_range(range: IpNet) -> Option<Ipv4Net> {
    match range {
        IpNet::V4(range) => Some(range),
        IpNet::V6(_) => None,
    }
}

/// What [`remove`](super::remove) must know of a stopped network.
#[derive(Debug, Clone)]
pub struct Removal {
    pub state_dir: PathBuf,
    /// The cluster DNS address, if the node served it. `state_dir` may have no record of an IPv4 one.
    pub ipv4_dns: Option<Ipv4Addr>,
    /// The last known state stays, since static pods need a network before the API answers.
    pub keeps_cache: bool,
}

/// The parts that are left to other programs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Without {
    /// No CNI files, routes, tunnels or probes of peers.
    pub pod_network: bool,
    /// Another program, such as kube-proxy, implements Services.
    pub proxy: bool,
    /// Another program enforces NetworkPolicies, or none does.
    pub policy: bool,
}

#[derive(Debug, Clone)]
pub struct CniConfig {
    pub binary: PathBuf,
    pub bin_dir: PathBuf,
    pub conf_dir: PathBuf,
    pub socket: PathBuf,
}
