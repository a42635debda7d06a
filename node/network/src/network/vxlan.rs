//! VXLAN to the nodes with which this one shares no link.
//!
//! A member without a node joins the same network, with an address that derives from its own ([`member_address`]).
//!
//! The hardware address of a node's device derives from the node's address, so nodes publish nothing and learn nothing:
//! each peer is one route, one neighbour entry and one forwarding entry. The device's MTU is the uplink's less the
//! encapsulation. Pods keep the uplink's MTU, which direct routes can use; through the device, TCP's segment size is
//! clamped, and other protocols learn the path MTU from their own node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use rtnetlink::packet_route::link::{InfoData, InfoVxlan, LinkAttribute, LinkInfo};
use rtnetlink::packet_route::neighbour::NeighbourFlags;
use rtnetlink::packet_route::route::{RouteMessage, RouteProtocol};
use rtnetlink::{Handle, LinkUnspec, LinkVxlan, NeighbourAddRequest, RouteMessageBuilder};
use sha2::{Digest, Sha256};

use super::{mtu, routes};
use crate::netlink::{self, Doing, NetlinkError};
use crate::proxy::family::Family;
use crate::proxy::nft;

pub(super) const DEVICE: &str = "quorate-vxlan";
pub(super) const TABLE: &str = "ip quorate_vxlan";
/// Of an IPv6-only cluster, whose tunnel runs over IPv6.
pub(super) const TABLE_IPV6: &str = "ip6 quorate_vxlan";
/// Marks routes through the device, as opposed to direct ones.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(82);
/// Linux's default for VXLAN, which firewalls of other Kubernetes distributions already allow.
pub(super) const DEFAULT_PORT: u16 = 8472;
const NETWORK_ID: u32 = 81;
/// Below this the kernel turns IPv6 off on the device. The outer packets are then fragmented.
const IPV6_MIN_MTU: u32 = 1280;
const MEMBER_BLOCK: u8 = 241;
/// A unique local /64.
const MEMBER_BLOCK_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd51, 0x756f, 0x7261, 0x7465, 0, 0, 0, 0);

/// The rules that go with the device. VXLAN has no authentication, so only nodes and members may send it: anything else could
/// claim a pod's address and bypass network policies. Pods are refused at their own node, which would masquerade them.
pub(super) fn rules(family: Family, senders: &BTreeSet<IpAddr>, nodes: &BTreeSet<IpAddr>, port: u16) -> String {
    let (table, ip, address) = (table(family), family.keyword(), family.address_type());
    let list = |addresses: &BTreeSet<IpAddr>| nft::list(addresses.iter().filter(|it| family.has(**it)));
    [
        format!("{}add table {table}", nft::removal(table)),
        format!("add set {table} nodes {{ type {address}; elements = {{ {} }}; }}", list(nodes)),
        format!("add set {table} senders {{ type {address}; elements = {{ {} }}; }}", list(senders)),
        format!("add chain {table} input {{ type filter hook input priority -10; }}"),
        format!("add rule {table} input udp dport {port} {ip} saddr != @senders drop"),
        format!("add rule {table} input udp dport {port} iifname \"qpod*\" drop"),
        format!("add chain {table} forward {{ type filter hook forward priority -10; }}"),
        format!("add rule {table} forward udp dport {port} {ip} daddr @nodes drop"),
        format!("add rule {table} forward oifname \"{DEVICE}\" tcp flags syn tcp option maxseg size set rt mtu\n"),
    ]
    .join("\n")
}

pub(super) fn table(family: Family) -> &'static str {
    family.pick(TABLE, TABLE_IPV6)
}

/// A transaction that removes the rules.
pub(super) fn removal() -> String {
    [TABLE, TABLE_IPV6].map(nft::removal).concat()
}

/// Locally administered. Nodes of all versions must agree on it.
pub(super) fn mac(node: IpAddr) -> [u8; 6] {
    match node {
        IpAddr::V4(node) => {
            let [a, b, c, d] = node.octets();
            [0x0a, 0x51, a, b, c, d]
        }
        IpAddr::V6(node) => {
            let hash = Sha256::digest(node.octets());
            [hash[0] & 0xfc | 0x02, hash[1], hash[2], hash[3], hash[4], hash[5]]
        }
    }
}

/// A node's traffic to remote pods comes from an address in its pod range, so that replies take the tunnel too. IPAM never
/// hands this address out.
pub(super) fn node_address(pods: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(pods.network().to_bits().saturating_add(1))
}

/// The same for a member, which has no pod range. The block is reserved, so no real network uses it.
pub(super) fn member_address(member: Ipv4Addr) -> Ipv4Addr {
    let [_, b, c, d] = member.octets();
    Ipv4Addr::new(MEMBER_BLOCK, b, c, d)
}

/// The same in an IPv6-only cluster. The member has the first address of this range.
pub(super) fn member_range(member: Ipv6Addr) -> Ipv6Net {
    let number = mac(member.into()).into_iter().fold(0u128, |number, byte| number << 8 | u128::from(byte));
    Ipv6Net::new_assert(Ipv6Addr::from_bits(MEMBER_BLOCK_IPV6.to_bits() | number << 16), 112)
}

/// This machine's end of the tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub(super) outer: IpAddr,
    pub(super) inner: IpAddr,
    /// Of its routes.
    pub(super) metric: u32,
    pub(super) port: u16,
    /// Of the network below; the default is that of the interface with the outer address.
    pub(super) mtu: Option<u32>,
    pub(super) carries_ipv6: bool,
    /// Its packets travel inside of WireGuard.
    pub(super) is_encrypted: bool,
}

impl End {
    /// Of the network below.
    pub(super) fn family(self) -> Family {
        if self.outer.is_ipv4() { Family::V4 } else { Family::V6 }
    }

    async fn device_mtu(self, handle: &Handle) -> Result<u32, NetlinkError> {
        let encryption = if self.is_encrypted { mtu::WIREGUARD } else { 0 };
        let overhead = self.family().pick(mtu::VXLAN, mtu::VXLAN_OVER_IPV6) + encryption;
        let mtu = mtu::of_tunnel(handle, self.outer, self.mtu, overhead).await?;

        Ok(if self.carries_ipv6 { mtu.max(IPV6_MIN_MTU) } else { mtu })
    }
}

/// The properties of the device that decide whether peers reach it.
#[derive(Debug, Default)]
struct Device {
    mac: Vec<u8>,
    port: Option<u16>,
    source: Option<IpAddr>,
    has_udp_checksum: bool,
}

impl Device {
    /// Whether it can serve `end`. These properties cannot change once it exists.
    fn fits(&self, end: End) -> bool {
        let has_source = self.source.is_none_or(|source| source.is_unspecified() || source == end.outer);
        has_source && self.port == Some(end.port) && !(end.is_encrypted && self.has_udp_checksum)
    }
}

async fn inspect(handle: &Handle, index: u32) -> Result<Device, NetlinkError> {
    let mut device = Device::default();
    for attribute in netlink::attributes_of(handle, index).await? {
        match attribute {
            LinkAttribute::Address(mac) => device.mac = mac,
            LinkAttribute::LinkInfo(infos) => {
                let settings = infos.into_iter().flat_map(|info| match info {
                    LinkInfo::Data(InfoData::Vxlan(settings)) => settings,
                    _ => Vec::new(),
                });
                for setting in settings {
                    match setting {
                        InfoVxlan::Port(port) => device.port = Some(port),
                        InfoVxlan::Local(source) => device.source = Some(source.into()),
                        InfoVxlan::Local6(source) => device.source = Some(source.into()),
                        InfoVxlan::UDPCsum(is_on) => device.has_udp_checksum = is_on,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Ok(device)
}

/// Whether the device exists with its MTU and the addresses that peers expect. udev may give it another hardware address.
pub(super) async fn is_intact(handle: &Handle, end: End) -> Result<bool, NetlinkError> {
    let Some(index) = find(handle, end.inner).await? else { return Ok(false) };
    Ok(inspect(handle, index).await?.mac == mac(end.outer)
        && mtu::is_set(handle, index, end.device_mtu(handle).await?).await?)
}

/// The device's index, if it exists and has this inner address.
pub(super) async fn find(handle: &Handle, inner: IpAddr) -> Result<Option<u32>, NetlinkError> {
    let Ok(index) = netlink::index_of(handle, DEVICE).await else { return Ok(None) };
    Ok(netlink::addresses_of(handle, index).await?.contains(&inner).then_some(index))
}

/// Creates or updates the device and returns its index.
async fn set_up(handle: &Handle, end: End) -> Result<u32, NetlinkError> {
    let uplink = netlink::interface_with(handle, end.outer).await?;
    let existing = match find(handle, end.inner).await? {
        Some(index) => Some((index, inspect(handle, index).await?)),
        None => None,
    };
    let index = if let Some((index, device)) = existing.filter(|(_, device)| device.fits(end)) {
        // Setting it makes the kernel forget the neighbours, even if it is the same.
        if device.mac != mac(end.outer) {
            let settings = LinkUnspec::new_with_index(index).address(mac(end.outer).to_vec());
            handle.link().set(settings.build()).execute().await.doing("set the VXLAN device's hardware address")?;
        }
        index
    } else {
        netlink::delete_link(handle, DEVICE).await?;
        // udev leaves a hardware address alone only if the device was created with it.
        let device = LinkVxlan::new(DEVICE, NETWORK_ID).port(end.port).learning(false).address(mac(end.outer).to_vec());
        // Peers admit only this source. Behind NAT no interface has it.
        let device = match (end.outer, uplink) {
            (IpAddr::V4(outer), Some(_)) => device.local(outer),
            (IpAddr::V4(_), None) => device,
            (IpAddr::V6(outer), _) => device.local6(uplink.map_or(Ipv6Addr::UNSPECIFIED, |_| outer)),
        };
        // WireGuard's rules translate the source address, which corrupts the checksum of an offloaded VXLAN packet.
        let device = if end.is_encrypted { device.udp_csum(false) } else { device };
        handle.link().add(device.build()).execute().await.doing("create the VXLAN device")?;
        netlink::index_of(handle, DEVICE).await?
    };
    let settings = LinkUnspec::new_with_index(index).mtu(end.device_mtu(handle).await?);
    handle.link().set(settings.up().build()).execute().await.doing("configure the VXLAN device")?;
    match end.inner {
        IpAddr::V4(_) => {
            let request = handle.address().add(index, end.inner, 32).replace();
            request.execute().await.doing("give the VXLAN device its address")?;
        }
        IpAddr::V6(inner) => netlink::add_ipv6_address(handle, index, inner).await?,
    }
    Ok(index)
}

fn entries(handle: &Handle, index: u32, peer: Ipv4Addr) -> [NeighbourAddRequest; 2] {
    let peer = IpAddr::V4(peer);
    let neighbour = handle.neighbours().add(index, peer).link_layer_address(&mac(peer));
    [neighbour, forwarding_entry(handle, index, peer, peer)]
}

/// Sends the frames for `peer` to the address `via`.
pub(super) fn forwarding_entry(handle: &Handle, index: u32, peer: IpAddr, via: IpAddr) -> NeighbourAddRequest {
    handle.neighbours().add_bridge(index, &mac(peer)).destination(via).flags(NeighbourFlags::Own)
}

/// Routes each range to its peer through the device, and removes the other routes of `end` that `table` has.
pub(super) async fn connect(
    handle: &Handle,
    end: End,
    wanted: &BTreeMap<Ipv4Net, Ipv4Addr>,
    table: Vec<RouteMessage>,
) -> Result<(), NetlinkError> {
    let index = set_up(handle, end).await?;
    let is_ours = |route: &RouteMessage| route.header.protocol == PROTOCOL && routes::metric(route) == end.metric;
    for route in table.into_iter().filter(is_ours) {
        let Some((range, peer)) = routes::destination(&route).zip(routes::gateway(&route)) else { continue };
        if wanted.get(&range) != Some(&peer) {
            match handle.route().del(route).execute().await.doing("delete a route") {
                Err(error) if !error.is_missing() => return Err(error),
                _ => forget_peer(handle, index, peer).await,
            }
        }
    }
    let mut outcome = Ok(());
    for (range, peer) in wanted {
        // One node with an unusable address must not cut off those after it.
        outcome = outcome.and(connect_peer(handle, index, (*range, *peer), end.metric).await);
    }
    outcome
}

async fn connect_peer(
    handle: &Handle,
    index: u32,
    (range, peer): (Ipv4Net, Ipv4Addr),
    metric: u32,
) -> Result<(), NetlinkError> {
    for entry in entries(handle, index, peer) {
        entry.replace().execute().await.doing("add a VXLAN peer")?;
    }
    let route = RouteMessageBuilder::<Ipv4Addr>::new()
        .destination_prefix(range.network(), range.prefix_len())
        .gateway(peer)
        .output_interface(index)
        .onlink()
        .protocol(PROTOCOL)
        .priority(metric)
        .build();
    handle.route().add(route).replace().execute().await.doing("add a route through VXLAN")
}

/// Removes the entries of a node that is no peer any more. Entries that stay behind lead no traffic anywhere.
async fn forget_peer(handle: &Handle, index: u32, peer: Ipv4Addr) {
    for mut entry in entries(handle, index, peer) {
        if let Err(error) = handle.neighbours().del(entry.message_mut().clone()).execute().await {
            tracing::debug!(%peer, %error, "cannot remove a VXLAN peer");
        }
    }
}
