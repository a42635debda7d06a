//! The node's network: pods get addresses and links, other nodes' pods get routes, Services get rules and names.
//!
//! The crate in `node/network/` implements it. This module has its released paths, and converts the agent's types to its own.

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_node_network::dns;
pub(crate) use quorate_node_network::network::faults::Faults;
use quorate_node_network::network::foreign::ForeignSandbox;
pub use quorate_node_network::network::{
    CniConfig, Handle, RemoveError, StartError, catalog, dataplane, feed, ipam, link, netlink, pods, reach, routes,
};
pub(crate) use quorate_node_network::network::{
    Settings, Without, cni_server, firewalld, foreign, host_firewall, ipv6, is_absent, member_feed, remove, start,
    wireguard,
};

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::network::{Config, Network};
use crate::{config, runtime};

/// The network's part of the node's configuration, with defaults for what only an `AgentConfig` sets.
pub(crate) fn settings(node: &config::Config) -> Settings {
    let ipv4_addresses = node.addresses.iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    });
    let ipv6_address = node.addresses.iter().find_map(|address| match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(*address),
    });
    let ipv4_range = |range| match range {
        IpNet::V4(range) => Some(range),
        IpNet::V6(_) => None,
    };

    let cluster = &node.network;
    let ipv6_only = cluster.pod_cidr.is_some_and(|range| range.addr().is_ipv6());
    let serves_dns = node.run_dns && (cluster.dns.is_ipv4() || ipv6_only);
    let dns = dns::Settings { address: cluster.dns, domain: cluster.domain.clone(), upstreams: Vec::new() };

    Settings {
        node: node.name.clone(),
        addresses: ipv4_addresses.collect(),
        ipv6_address,
        ipv6_only,
        pod_cidr: cluster.pod_cidr.and_then(ipv4_range),
        service_cidr: ipv4_range(cluster.service_cidr),
        dns: serves_dns.then_some(dns),
        dns_standby: false,
        encryption: wireguard::Settings::default(),
        without: Without { proxy: !node.run_proxy, ..Without::default() },
        state_dir: node.network_dir(),
        cni: CniConfig {
            binary: node.binary.clone(),
            bin_dir: node.cni_bin_dir(),
            conf_dir: node.cni_conf_dir(),
            socket: node.cni_socket(),
        },
        pod_mtu: None,
        tunnel_mtu: None,
        sandboxes: Vec::new(),
        localhost_node_ports: false,
        detect_address: None,
        has_static_pods: false,
        faults: Faults::default(),
    }
}

impl From<runtime::Sandbox> for ForeignSandbox {
    fn from(sandbox: runtime::Sandbox) -> Self {
        Self { id: sandbox.id, namespace: sandbox.namespace, name: sandbox.name, ips: sandbox.ips }
    }
}
