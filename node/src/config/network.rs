//! The network crate's part of the node's configuration.

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_node_network::dns;
use quorate_node_network::network::faults::Faults;
use quorate_node_network::network::{CniConfig, Settings, Without, wireguard};

use super::Config;

impl Config {
    /// The network's part of the node's configuration, with defaults for what only an `AgentConfig` sets.
    pub(crate) fn network_settings(&self) -> Settings {
        let ipv4_addresses = self.addresses.iter().filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        });
        let ipv6_address = self.addresses.iter().find_map(|address| match address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(*address),
        });
        let ipv4_range = |range| match range {
            IpNet::V4(range) => Some(range),
            IpNet::V6(_) => None,
        };

        let cluster = &self.network;
        let ipv6_only = cluster.pod_cidr.is_some_and(|range| range.addr().is_ipv6());
        let serves_dns = self.run_dns && (cluster.dns.is_ipv4() || ipv6_only);
        let dns = dns::Settings { address: cluster.dns, domain: cluster.domain.clone(), upstreams: Vec::new() };

        Settings {
            node: self.name.clone(),
            addresses: ipv4_addresses.collect(),
            ipv6_address,
            ipv6_only,
            pod_cidr: cluster.pod_cidr.and_then(ipv4_range),
            service_cidr: ipv4_range(cluster.service_cidr),
            dns: serves_dns.then_some(dns),
            dns_standby: false,
            encryption: wireguard::Settings::default(),
            without: Without { proxy: !self.run_proxy, ..Without::default() },
            state_dir: self.network_dir(),
            cni: CniConfig {
                binary: self.binary.clone(),
                bin_dir: self.cni_bin_dir(),
                conf_dir: self.cni_conf_dir(),
                socket: self.cni_socket(),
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
}
