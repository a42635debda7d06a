//! Finds the interface on the virtual IP's LAN. Its name, index and addresses may change at any time.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;

use super::arp::Mac;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lan {
    pub(super) name: String,
    pub(super) index: u32,
    pub(super) link: LinkAddr,
    pub(super) mac: Mac,
    /// With this machine's own address.
    pub(super) subnet: Ipv4Net,
    pub(super) is_up: bool,
}

#[derive(Debug, Default)]
pub(super) struct Interfaces {
    pub(super) lan: Option<Lan>,
    /// Linux answers ARP for a local address on every interface.
    pub(super) macs: Vec<Mac>,
    pub(super) has_virtual_ip: bool,
}

impl Interfaces {
    pub(super) fn read(virtual_ip: Ipv4Addr) -> nix::Result<Self> {
        let all: Vec<InterfaceAddress> = getifaddrs()?.collect();

        Ok(Self {
            lan: all.iter().filter_map(|entry| lan(entry, &all, virtual_ip)).min_by_key(|lan| !lan.is_up),
            macs: all.iter().filter_map(|entry| link(entry)?.addr()).map(Mac).collect(),
            has_virtual_ip: all.iter().filter_map(subnet).any(|subnet| subnet.addr() == virtual_ip),
        })
    }
}

fn lan(entry: &InterfaceAddress, all: &[InterfaceAddress], virtual_ip: Ipv4Addr) -> Option<Lan> {
    let subnet = subnet(entry).filter(|subnet| subnet.prefix_len() < 32 && subnet.contains(&virtual_ip))?;
    // An address may have a label such as `eth0:1`.
    let name = entry.interface_name.split(':').next()?;
    let link = all.iter().filter(|other| other.interface_name == name).find_map(link)?;

    Some(Lan {
        name: name.to_owned(),
        index: u32::try_from(link.ifindex()).ok()?,
        link,
        mac: Mac(link.addr()?),
        subnet,
        // `IFF_RUNNING` alone lags a lost carrier by up to a second.
        is_up: entry.flags.contains(InterfaceFlags::IFF_RUNNING | InterfaceFlags::IFF_LOWER_UP),
    })
}

fn subnet(entry: &InterfaceAddress) -> Option<Ipv4Net> {
    Ipv4Net::with_netmask(entry.address?.as_sockaddr_in()?.ip(), entry.netmask?.as_sockaddr_in()?.ip()).ok()
}

fn link(entry: &InterfaceAddress) -> Option<LinkAddr> {
    entry.address?.as_link_addr().copied()
}
