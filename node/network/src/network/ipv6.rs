//! IPv6 for pods: the machine's settings, each pod's address, and the routes to other nodes.
//!
//! Between nodes, IPv6 always travels in VXLAN: over IPv4 in a dual-stack cluster, so the network below needs no IPv6, and
//! over IPv6 in an IPv6-only one. Next hops are link-local addresses with permanent neighbour entries, so nothing depends
//! on neighbour discovery, which a policy could drop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::path::Path;

use futures::TryStreamExt;
use ipnet::Ipv6Net;
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::link::{HOST_MAC, PodLink, pod_mac};
use super::vxlan;
use crate::cni::protocol::POD_GATEWAY_IPV6;
use crate::netlink::{self, Doing, NetlinkError};

const SETTINGS: &str = "/proc/sys/net/ipv6/conf";

fn is(setting: &Path, value: &str) -> std::io::Result<bool> {
    std::fs::read_to_string(setting).map(|text| text.trim() == value)
}

/// Fails on a machine whose new interfaces get no IPv6.
pub fn check_available() -> std::io::Result<()> {
    match is(&Path::new(SETTINGS).join("default/disable_ipv6"), "0") {
        Ok(true) => Ok(()),
        Ok(false) => Err(std::io::Error::other("net.ipv6.conf.default.disable_ipv6 is set")),
        Err(error) => Err(std::io::Error::other(format!("the kernel has no IPv6 ({SETTINGS}: {error})"))),
    }
}

/// Turns forwarding on.
pub(super) fn enable() -> std::io::Result<()> {
    check_available()?;
    forward()
}

/// The same on a node that already uses IPv6.
pub(super) fn forward() -> std::io::Result<()> {
    let settings = Path::new(SETTINGS);
    if is(&settings.join("all/forwarding"), "1")? {
        return Ok(());
    }
    // A router ignores advertisements unless this is 2, and would lose the machine's default route.
    for interface in std::fs::read_dir(settings)?.flatten() {
        let (name, accepts) = (interface.file_name(), interface.path().join("accept_ra"));
        let is_ours = name.to_string_lossy().starts_with(super::link::HOST_PREFIX) || name == vxlan::DEVICE;
        if !is_ours && name != "all" && name != "default" && is(&accepts, "1").unwrap_or(false) {
            std::fs::write(accepts, "2")?;
        }
    }
    std::fs::write(settings.join("all/forwarding"), "1")
}

/// Otherwise a pod could advertise itself as the node's router.
fn refuse_advertisements(interface: &str) {
    if let Err(error) = std::fs::write(format!("{SETTINGS}/{interface}/accept_ra"), "0") {
        tracing::debug!(interface, %error, "cannot turn router advertisements off");
    }
}

/// The node's own address in its pod range. IPAM never hands it out.
pub(super) fn node_address(pods: Ipv6Net) -> Ipv6Addr {
    Ipv6Addr::from_bits(pods.network().to_bits() | 1)
}

/// Adds `address` to a pod whose link is up.
pub(super) async fn connect_pod(
    host: &Handle,
    namespace: OwnedFd,
    link: &PodLink,
    address: Ipv6Addr,
) -> Result<(), NetlinkError> {
    let name = link.pod_name.clone();
    let configure = move |handle: Handle| async move {
        let index = netlink::index_of(&handle, &name).await?;
        netlink::add_ipv6_address(&handle, index, address).await?;
        add_neighbour(&handle, index, POD_GATEWAY_IPV6, HOST_MAC).await?;
        let default = route(Ipv6Net::default(), index).gateway(POD_GATEWAY_IPV6).build();
        handle.route().add(default).replace().execute().await.doing("add the pod's IPv6 default route")
    };
    netlink::inside(namespace, configure).await?;
    route_to_pod(host, link, address).await
}

pub(super) async fn route_to_pod(handle: &Handle, link: &PodLink, address: Ipv6Addr) -> Result<(), NetlinkError> {
    let index = netlink::index_of(handle, &link.host_name).await?;
    netlink::set_up(handle, index).await?;
    refuse_advertisements(&link.host_name);
    add_neighbour(handle, index, address, pod_mac(link.address)).await?;
    let route = route(address.into(), index).build();
    handle.route().add(route).replace().execute().await.doing("add the IPv6 route to the pod")
}

fn route(range: Ipv6Net, index: u32) -> RouteMessageBuilder<Ipv6Addr> {
    let route = RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(range.network(), range.prefix_len());
    route.output_interface(index)
}

async fn add_neighbour(handle: &Handle, index: u32, address: Ipv6Addr, mac: [u8; 6]) -> Result<(), NetlinkError> {
    let entry = handle.neighbours().add(index, IpAddr::V6(address)).link_layer_address(&mac);
    entry.replace().execute().await.doing("add an IPv6 neighbour")
}

/// Another node with IPv6 pods, or a member of an IPv6-only cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) node: IpAddr,
    /// Where its VXLAN packets go: the node's address, or its address in WireGuard while traffic is encrypted.
    pub(super) via: IpAddr,
}

impl Peer {
    pub(super) fn at(node: IpAddr) -> Self {
        Self { node, via: node }
    }

    fn next_hop(self) -> Ipv6Addr {
        let host = match self.node {
            IpAddr::V4(node) => node.to_bits().into(),
            IpAddr::V6(_) => vxlan::mac(self.node).into_iter().fold(0u128, |bits, byte| bits << 8 | u128::from(byte)),
        };
        Ipv6Addr::from_bits((0xfe80 << 112) | host)
    }
}

/// The IPv6 side of the VXLAN device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tunnel {
    pub(super) local_pods: Ipv6Net,
    pub(super) peers: BTreeMap<Ipv6Net, Peer>,
    /// Cluster IPs to route into the device. The kernel refuses a connection without a route before the proxy sees it.
    pub(super) services: BTreeSet<Ipv6Net>,
}

/// The kernel's IPv6 routes, by destination.
#[derive(Debug, Default)]
pub(crate) struct Table(Vec<(Ipv6Net, RouteMessage)>);

impl Table {
    pub(crate) async fn read(handle: &Handle) -> Result<Self, NetlinkError> {
        let request = handle.route().get(RouteMessageBuilder::<Ipv6Addr>::new().build());
        let all: Vec<RouteMessage> = request.execute().try_collect().await.doing("list IPv6 routes")?;
        let main = all.into_iter().filter(|route| route.header.table == RouteHeader::RT_TABLE_MAIN);
        Ok(Self(main.filter_map(|route| Some((destination(&route)?, route))).collect()))
    }

    /// The networks that the machine reaches without a router. Routes to single addresses lead to pods and Services.
    pub(crate) fn links(&self) -> BTreeSet<Ipv6Net> {
        let is_routed =
            |route: &RouteMessage| route.attributes.iter().any(|it| matches!(it, RouteAttribute::Gateway(_)));
        let direct = self.0.iter().filter(|(_, route)| route.header.kind == RouteType::Unicast && !is_routed(route));
        direct.map(|(range, _)| *range).filter(|range| (1..128).contains(&range.prefix_len())).collect()
    }

    pub(super) fn destinations(&self) -> BTreeSet<Ipv6Net> {
        self.0.iter().map(|(range, _)| *range).collect()
    }
}

fn destination(route: &RouteMessage) -> Option<Ipv6Net> {
    if route.header.destination_prefix_length == 0 {
        return (route.header.kind == RouteType::Unicast).then(Ipv6Net::default);
    }
    route.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(RouteAddress::Inet6(address)) => {
            Ipv6Net::new(*address, route.header.destination_prefix_length).ok()
        }
        _ => None,
    })
}

impl Tunnel {
    /// A machine with a default route needs none to cluster IPs.
    pub(super) fn needed_beside(mut self, present: &BTreeSet<Ipv6Net>) -> Self {
        if present.contains(&Ipv6Net::default()) {
            self.services.clear();
        }
        self
    }

    /// Whether the routes exist. The node's own address has one too.
    pub(super) fn is_intact(&self, present: &BTreeSet<Ipv6Net>) -> bool {
        let mut ranges = self.peers.keys().chain(&self.services);
        present.contains(&node_address(self.local_pods).into()) && ranges.all(|range| present.contains(range))
    }

    /// Routes each range to its peer through the device, and removes our other routes that `table` has.
    pub(super) async fn connect(&self, handle: &Handle, table: Table) -> Result<(), NetlinkError> {
        let index = netlink::index_of(handle, vxlan::DEVICE).await?;
        refuse_advertisements(vxlan::DEVICE);
        netlink::add_ipv6_address(handle, index, node_address(self.local_pods)).await?;
        let missing = &self.services - &table.destinations();
        for (range, route) in table.0 {
            let is_wanted = self.peers.contains_key(&range) || self.services.contains(&range);
            if route.header.protocol == vxlan::PROTOCOL && !is_wanted {
                match handle.route().del(route).execute().await.doing("delete an IPv6 route") {
                    Err(error) if !error.is_missing() => return Err(error),
                    _ => {}
                }
            }
        }
        let mut outcome = Ok(());
        for (range, peer) in &self.peers {
            // One node with an unusable range must not cut off those after it.
            outcome = outcome.and(connect_peer(handle, index, *range, *peer).await);
        }
        for range in missing {
            let request = handle.route().add(route(range, index).protocol(vxlan::PROTOCOL).build());
            outcome = outcome.and(request.replace().execute().await.doing("add a route to an IPv6 cluster IP"));
        }
        outcome
    }
}

async fn connect_peer(handle: &Handle, index: u32, range: Ipv6Net, peer: Peer) -> Result<(), NetlinkError> {
    let forwarding = vxlan::forwarding_entry(handle, index, peer.node, peer.via);
    forwarding.replace().execute().await.doing("add a VXLAN peer")?;
    add_neighbour(handle, index, peer.next_hop(), vxlan::mac(peer.node)).await?;
    let route = route(range, index).gateway(peer.next_hop()).protocol(vxlan::PROTOCOL).build();
    handle.route().add(route).replace().execute().await.doing("add an IPv6 route through VXLAN")
}
