//! `--virtual-ip`: the Raft leader holds one IPv4 address on its LAN, and announces it by gratuitous ARP.
//!
//! The address has a lifetime that the leader keeps extending, so the kernel takes it from a process that is killed or paused.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use anyhow::{Context, anyhow};
use ipnet::Ipv4Net;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, sendto, setsockopt, socket, sockopt};
use quorate_env::{Env, Scope};
use quorate_raft_store::Store;
use rtnetlink::AddressMessageBuilder;
use rtnetlink::packet_route::address::{AddressAttribute, CacheInfo};
use tokio::net::{TcpListener, TcpSocket};

const LIFETIME_SECONDS: u32 = 2;
/// Each renewal is announced too: a deposed leader may have answered an ARP request in between.
const RENEW_EVERY: Duration = Duration::from_millis(500);
const BACKLOG: u32 = 1024;

#[derive(Debug)]
pub struct VirtualIp {
    address: Ipv4Addr,
    index: u32,
    announcer: OwnedFd,
    /// Names the interface to the announcer.
    link: LinkAddr,
    frame: Vec<u8>,
}

impl VirtualIp {
    /// Finds the interface whose subnet has the address, and changes nothing.
    pub fn open(address: Ipv4Addr) -> anyhow::Result<Self> {
        let all: Vec<InterfaceAddress> = getifaddrs().context("cannot list the interfaces")?.collect();
        let subnet = |own: &InterfaceAddress| {
            Ipv4Net::with_netmask(own.address?.as_sockaddr_in()?.ip(), own.netmask?.as_sockaddr_in()?.ip()).ok()
        };
        let around = |own: &InterfaceAddress| subnet(own).filter(|net| net.prefix_len() < 32 && net.contains(&address));
        let (lan, net) = all.iter().find_map(|own| Some((own, around(own)?))).ok_or_else(|| {
            anyhow!(
                "--virtual-ip {address}: no interface of this machine is in its subnet; all members must share one LAN"
            )
        })?;
        if [net.addr(), net.network(), net.broadcast()].contains(&address) {
            anyhow::bail!(
                "--virtual-ip {address}: it is this machine's own, or no host's; choose an unused address of {}",
                net.trunc()
            );
        }
        let mut same = all.iter().filter(|own| own.interface_name == lan.interface_name);
        let link = same
            .find_map(|own| own.address?.as_link_addr().copied())
            .context("the interface has no hardware address")?;
        let announcer =
            socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)
                .context("--virtual-ip needs root, or CAP_NET_ADMIN and CAP_NET_RAW")?;
        let frame = announcement(link.addr().unwrap_or_default(), address);
        Ok(Self { address, index: u32::try_from(link.ifindex())?, announcer, link, frame })
    }

    /// Works while another member has the address.
    pub fn listen(&self, port: u16) -> anyhow::Result<TcpListener> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        setsockopt(&socket, sockopt::IpFreebind, &true)?;
        let address = SocketAddr::from((self.address, port));
        socket
            .bind(address)
            .and_then(|()| socket.listen(BACKLOG))
            .with_context(|| format!("cannot listen on {address}"))
    }

    /// Until the scope ends.
    pub fn follow(self, store: &Store, env: &Env, scope: &Scope) -> anyhow::Result<()> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        let (mut leadership, clock, own) = (store.leadership(), env.clock.clone(), scope.clone());
        let work = async move {
            // An earlier process may have left it.
            let (mut is_held, mut failure) = (true, None);
            loop {
                let leads = leadership.borrow_and_update().is_self && !own.token().is_cancelled();
                if leads {
                    let error = self.hold(&handle).await.err().map(|error| format!("{error:#}"));
                    if let Some(error) = error.as_ref().filter(|_| error != failure) {
                        tracing::error!(address = %self.address, error, "cannot hold the virtual IP");
                    }
                    failure = error;
                } else if is_held {
                    self.release(&handle).await;
                }
                is_held = leads;
                tokio::select! {
                    () = own.cancelled() => return self.release(&handle).await,
                    Ok(()) = leadership.changed() => {}
                    () = clock.sleep(RENEW_EVERY), if leads => {}
                }
            }
        };
        scope.spawn("virtual-ip", async move {
            tokio::select! {
                () = work => {}
                () = connection => tracing::error!("netlink has closed; this member no longer holds the virtual IP"),
            }
        });
        Ok(())
    }

    async fn hold(&self, handle: &rtnetlink::Handle) -> anyhow::Result<()> {
        let mut lifetime = CacheInfo::default();
        (lifetime.ifa_valid, lifetime.ifa_preferred) = (LIFETIME_SECONDS, LIFETIME_SECONDS);
        let mut request = handle.address().add(self.index, IpAddr::V4(self.address), 32).replace();
        request.message_mut().attributes.push(AddressAttribute::CacheInfo(lifetime));
        request.execute().await.context("adding the address")?;
        sendto(self.announcer.as_raw_fd(), &self.frame, &self.link, MsgFlags::empty()).context("announcing it")?;
        Ok(())
    }

    async fn release(&self, handle: &rtnetlink::Handle) {
        let message = AddressMessageBuilder::<Ipv4Addr>::new().index(self.index).address(self.address, 32).build();
        if let Err(error) = handle.address().del(message).execute().await {
            tracing::debug!(%error, "the virtual IP was not there, or will expire");
        }
    }
}

/// An Ethernet frame with the ARP announcement of RFC 5227.
fn announcement(hardware: [u8; 6], address: Ipv4Addr) -> Vec<u8> {
    const ARP: [u8; 2] = [8, 6];
    const REQUEST_FOR_IPV4_ON_ETHERNET: [u8; 8] = [0, 1, 8, 0, 6, 4, 0, 1];
    let address = address.octets();
    [&[0xff; 6][..], &hardware, &ARP, &REQUEST_FOR_IPV4_ON_ETHERNET, &hardware, &address, &[0; 6], &address].concat()
}
