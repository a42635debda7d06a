//! `--virtual-ip`: the serving leader holds one IPv4 address on its LAN, and announces it by gratuitous ARP
//! (`docs/decisions/0081-the-virtual-ip-follows-service.md`).
//!
//! The address has a lifetime that the holder keeps extending, so the kernel takes it from a process that is killed or
//! stalled. `holder` is the loop. `claims` decides whether a foreign host uses the address, and `reachability` whether
//! this member is cut off from the LAN. Both are pure and count rounds, so a stall of this process expires nothing there.

mod arp;
mod claims;
mod holder;
mod interface;
mod reachability;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use nix::sys::socket::{setsockopt, sockopt};
use quorate_env::{Env, Scope};
use quorate_raft_store::Store;
use tokio::net::{TcpListener, TcpSocket};

use arp::ArpSocket;
use holder::Holder;
use interface::Interfaces;

const BACKLOG: u32 = 1024;

#[derive(Debug)]
pub struct VirtualIp {
    address: Ipv4Addr,
    arp: ArpSocket,
}

impl VirtualIp {
    /// Checks that the address fits this machine, and changes nothing.
    pub fn open(address: Ipv4Addr) -> anyhow::Result<Self> {
        let lan = Interfaces::read(address).context("cannot list the interfaces")?.lan.with_context(|| {
            format!(
                "--virtual-ip {address}: no interface of this machine is in its subnet; all members must share one LAN"
            )
        })?;
        ensure!(
            ![lan.subnet.addr(), lan.subnet.network(), lan.subnet.broadcast()].contains(&address),
            "--virtual-ip {address}: it is this machine's own, or no host's; choose an unused address of {}",
            lan.subnet.trunc()
        );

        let arp = ArpSocket::open().context("--virtual-ip needs root, or CAP_NET_ADMIN and CAP_NET_RAW")?;
        Ok(Self { address, arp })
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
        let (connection, netlink, _) = rtnetlink::new_connection()?;
        let holding = Holder::new(self.address, self.arp, netlink, store.clone(), env.clone()).run(scope.clone());

        scope.spawn_lasting("virtual-ip", async move {
            tokio::select! {
                () = holding => {}
                () = connection => tracing::error!("netlink has closed; this member cannot hold the virtual IP"),
            }
        });
        Ok(())
    }
}
