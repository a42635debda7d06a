//! The one rule for the MTU of tunnels: that of the network between nodes, less the headers of each encapsulation.

use std::net::IpAddr;

use rtnetlink::Handle;
use rtnetlink::packet_route::link::LinkAttribute;

use crate::netlink::{self, NetlinkError};

/// Outer IPv4, UDP and VXLAN headers, and the inner Ethernet header.
pub(super) const VXLAN: u32 = 50;
pub(super) const VXLAN_OVER_IPV6: u32 = 70;
/// Outer IPv4 and UDP headers, and WireGuard's header and tag.
pub(super) const WIREGUARD: u32 = 60;
const ETHERNET: u32 = 1500;

/// The network between nodes has the `configured` MTU, else that of the interface with the `outer` address.
pub(super) async fn of_tunnel(
    handle: &Handle,
    outer: IpAddr,
    configured: Option<u32>,
    overhead: u32,
) -> Result<u32, NetlinkError> {
    let underlay = match configured {
        Some(mtu) => mtu,
        None => netlink::interface_with(handle, outer).await?.and_then(|(_, mtu)| mtu).unwrap_or(ETHERNET),
    };

    Ok(underlay.saturating_sub(overhead))
}

/// Whether the device with this index has `mtu`.
pub(super) async fn is_set(handle: &Handle, index: u32, mtu: u32) -> Result<bool, NetlinkError> {
    Ok(netlink::attributes_of(handle, index).await?.contains(&LinkAttribute::Mtu(mtu)))
}
