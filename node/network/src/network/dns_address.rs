//! The cluster's DNS address on the node's loopback interface.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use quorate_env::blocking;
use quorate_env::durable::{self, Access};
use rtnetlink::Handle;

use crate::netlink::{self, NetlinkError};

/// Holds an IPv6 address, for which the node's footprint has no place.
const IPV6_FILE: &str = "dns-ipv6";

/// Lets [`remove`] find the address.
pub(super) async fn record(address: IpAddr, state_dir: &Path) {
    let file = state_dir.join(IPV6_FILE);
    let write = move || durable::write(&file, address.to_string().as_bytes(), Access::Default);

    if address.is_ipv6()
        && let Err(error) = blocking(write).await
    {
        tracing::warn!(%error, %address, "cannot record the DNS address; it will stay on the loopback interface");
    }
}

pub(super) async fn add(handle: &Handle, address: IpAddr) -> Result<(), NetlinkError> {
    let lo = netlink::index_of(handle, "lo").await?;
    match address {
        IpAddr::V4(address) => netlink::add_host_address(handle, lo, address).await,
        IpAddr::V6(address) => netlink::add_deprecated_address(handle, lo, address).await,
    }
}

pub(super) async fn remove(handle: &Handle, ipv4: Option<Ipv4Addr>, state_dir: &Path) -> Result<(), NetlinkError> {
    let lo = netlink::index_of(handle, "lo").await?;
    if let Some(address) = ipv4 {
        netlink::remove_host_address(handle, lo, address).await?;
    }

    let file = state_dir.join(IPV6_FILE);
    let Ok(recorded) = tokio::fs::read(&file).await else { return Ok(()) };
    let Ok(address) = String::from_utf8_lossy(&recorded).parse() else {
        tracing::warn!(file = %file.display(), "the DNS address record is damaged; remove the address from lo by hand");
        return Ok(());
    };

    netlink::remove_ipv6_address(handle, lo, address).await
}
