//! The settings of the node's own pod network.

use std::net::{IpAddr, Ipv6Addr};

use anyhow::{bail, ensure};
use clap::Args;

const MIN_MTU_OVER_IPV6: u32 = 1350;

#[derive(Debug, Clone, Args)]
pub(crate) struct NetworkFlags {
    /// The MTU of the network between nodes, which new pods get; VXLAN uses 50 bytes less, or 70 over IPv6, and WireGuard
    /// 60 [default: that of the interface with the node's address].
    // IPv6 needs 1280 bytes inside of VXLAN.
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1330..=65_535))]
    #[arg(help_heading = "Networking")]
    pub pod_mtu: Option<u32>,
    /// The node's IPv6 address beside its IPv4 one, for host network pods and load balancers of a dual-stack cluster.
    #[arg(long, value_name = "ADDR", help_heading = "Networking")]
    pub node_ipv6: Option<Ipv6Addr>,
    /// The node's public address, at most one of each IP family, which its Node lists as ExternalIP.
    #[arg(long, value_name = "ADDR", value_delimiter = ',', help_heading = "Networking")]
    pub node_external_ip: Vec<IpAddr>,
    /// Serve TCP node ports on 127.0.0.1 too, as a registry inside the cluster may need.
    #[arg(long, help_heading = "Networking")]
    pub localhost_node_ports: bool,
}

impl NetworkFlags {
    /// Each flag, and whether it was given.
    pub(crate) fn given(&self) -> Vec<(&'static str, bool)> {
        vec![
            ("--pod-mtu", self.pod_mtu.is_some()),
            ("--node-ipv6", self.node_ipv6.is_some()),
            ("--node-external-ip", !self.node_external_ip.is_empty()),
            ("--localhost-node-ports", self.localhost_node_ports),
        ]
    }

    pub(crate) fn check(&self, is_simulated: bool, node_address: IpAddr) -> anyhow::Result<()> {
        ensure!(
            node_address.is_ipv4() || self.pod_mtu.is_none_or(|mtu| mtu >= MIN_MTU_OVER_IPV6),
            "--pod-mtu: IPv6 inside of VXLAN over IPv6 needs at least {MIN_MTU_OVER_IPV6} bytes"
        );
        if let Some(address) = self.node_ipv6 {
            ensure!(
                node_address.is_ipv4(),
                "--node-ipv6: --node-address must be the node's IPv4 address; in an IPv6-only cluster, give --node-address alone"
            );
            let is_local = address.is_loopback() || address.is_unspecified() || address.is_unicast_link_local();
            ensure!(
                !is_local && !address.is_multicast() && address.to_ipv4_mapped().is_none(),
                "--node-ipv6 {address}: other machines cannot connect to this address; use one with global scope"
            );
        }
        self.check_external_addresses()?;
        ensure!(
            is_simulated || !self.localhost_node_ports || !node_address.is_loopback(),
            "--localhost-node-ports: a node at {node_address} serves no node ports; set --node-address to another address"
        );
        match super::first_given(self.given()).filter(|_| is_simulated) {
            Some(flag) => bail!(
                "{flag}: simulated pods have no network; start quorate as root with --runtime containerd, or leave \
                 {flag} out"
            ),
            None => Ok(()),
        }
    }

    fn check_external_addresses(&self) -> anyhow::Result<()> {
        for (index, address) in self.node_external_ip.iter().enumerate() {
            ensure!(
                !address.is_loopback() && !address.is_unspecified() && !address.is_multicast(),
                "--node-external-ip {address}: other machines cannot connect to this address; give the node's public one"
            );
            ensure!(
                self.node_external_ip[..index].iter().all(|other| other.is_ipv4() != address.is_ipv4()),
                "--node-external-ip {address}: give at most one address of each IP family"
            );
        }
        Ok(())
    }

    pub(crate) fn check_without(&self, has_own_network: bool, has_proxy: bool) -> anyhow::Result<()> {
        ensure!(
            !self.localhost_node_ports || has_proxy,
            "--localhost-node-ports: the node runs without its Service proxy; configure your own proxy instead"
        );
        ensure!(
            self.pod_mtu.is_none() || has_own_network,
            "--pod-mtu: the node runs without its pod network; set the MTU in the configuration of your CNI plugin"
        );
        Ok(())
    }
}
