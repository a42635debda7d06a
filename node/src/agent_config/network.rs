//! The settings of the node's own pod network.

use std::net::IpAddr;

#[derive(Clone, Debug, Default)]
pub struct NetworkSettings {
    /// Of pod interfaces, and of the network below the tunnels. The default is that of the node's interface.
    pub pod_mtu: Option<u32>,
    /// The Node's `ExternalIP` addresses.
    pub external_addresses: Vec<IpAddr>,
    /// TCP node ports also answer on 127.0.0.1.
    pub localhost_node_ports: bool,
    /// Finds the machine's address. If the node's is gone and this returns another, the agent exits with an error and
    /// leaves its pods running, to be started again with the new address.
    pub detect_address: Option<fn() -> Option<IpAddr>>,
    pub reverse_tunnel: Option<crate::reverse_tunnel::ReverseTunnel>,
}
