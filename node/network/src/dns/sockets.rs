//! The sockets of the DNS address. They can be bound beside those of a standby, and beside a resolver on all addresses.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, sockopt};

use super::{DnsError, PORT};

/// Non-blocking.
pub(super) struct Sockets {
    pub(super) udp: UdpSocket,
    /// `None` where another program listens on all addresses: unlike UDP, TCP cannot take one of them from it.
    pub(super) tcp: Option<TcpListener>,
}

impl Sockets {
    pub(super) fn bind(address: IpAddr) -> Result<Self, DnsError> {
        let address = SocketAddr::new(address, PORT);
        let failed = |errno: Errno| DnsError::Listen { address, source: errno.into() };
        let udp = bind(address, SockType::Datagram).map_err(failed)?.into();
        let listening =
            bind(address, SockType::Stream).and_then(|tcp| socket::listen(&tcp, Backlog::MAXCONN).map(|()| tcp));
        if matches!(listening, Err(Errno::EADDRINUSE)) {
            tracing::warn!(
                %address,
                "another resolver listens on all addresses, so pods get no cluster answers over TCP, as large ones need; \
                 `quorate doctor` says how to bind it to the machine's own"
            );
            return Ok(Self { udp, tcp: None });
        }
        Ok(Self { udp, tcp: Some(listening.map_err(failed)?.into()) })
    }
}

fn bind(address: SocketAddr, kind: SockType) -> nix::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = socket::socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    socket::setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    socket::setsockopt(&socket, sockopt::ReusePort, &true)?;
    socket::bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket)
}
