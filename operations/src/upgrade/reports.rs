//! The socket on which a candidate reports to the supervisor of its trial.
//!
//! Any local user can send to an abstract socket. The kernel attaches the sender's process id to each datagram, so
//! candidates of every release are authenticated without doing anything.

use std::io::IoSliceMut;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::UnixDatagram;

use anyhow::Context;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, UnixAddr, UnixCredentials, bind, recvmsg, setsockopt, sockopt};

/// A flood must not keep the supervisor from its deadline.
const MAX_DATAGRAMS_PER_POLL: usize = 1024;

pub(super) struct Reports(UnixDatagram);

impl Reports {
    /// The kernel chooses a free name, so no other process can take it first.
    pub(super) fn open() -> anyhow::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        setsockopt(&socket, sockopt::PassCred, &true)?;
        bind(socket.as_raw_fd(), &UnixAddr::new_unnamed())?;
        Ok(Self(socket))
    }

    /// The value of `NOTIFY_SOCKET`.
    pub(super) fn address(&self) -> anyhow::Result<String> {
        let address = self.0.local_addr()?;
        let name = address.as_abstract_name().context("the trial's socket has no name")?;
        Ok(format!("@{}", String::from_utf8_lossy(name)))
    }

    /// Consumes waiting datagrams, and returns whether the process `pid` has sent `wanted`.
    pub(super) fn received(&self, wanted: &str, pid: u32) -> bool {
        let mut buffer = [0; 256];
        // Too small for passed file descriptors, which the kernel therefore closes.
        let mut control = nix::cmsg_space!(UnixCredentials);

        for _ in 0..MAX_DATAGRAMS_PER_POLL {
            let mut slices = [IoSliceMut::new(&mut buffer)];
            let received = recvmsg::<()>(self.0.as_raw_fd(), &mut slices, Some(&mut control), MsgFlags::MSG_DONTWAIT);
            let Ok(datagram) = received else { break };

            let length = datagram.bytes;
            let sender = datagram.cmsgs().into_iter().flatten().find_map(|message| match message {
                ControlMessageOwned::ScmCredentials(credentials) => u32::try_from(credentials.pid()).ok(),
                _ => None,
            });
            if sender == Some(pid) && buffer[..length] == *wanted.as_bytes() {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::SocketAddr;

    use super::*;

    #[test]
    fn only_the_candidate_can_report() {
        let reports = Reports::open().unwrap();
        let address = SocketAddr::from_abstract_name(&reports.address().unwrap()[1..]).unwrap();
        let is_accepted = |text: &str, candidate: u32| {
            UnixDatagram::unbound().unwrap().send_to_addr(text.as_bytes(), &address).unwrap();
            reports.received("healthy", candidate)
        };

        assert!(!is_accepted("healthy", std::process::id() + 1));
        assert!(!is_accepted("READY=1", std::process::id()));
        assert!(is_accepted("healthy", std::process::id()));
    }
}
