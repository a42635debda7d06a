//! The UDP socket of the user-space device. It sends and receives runs of datagrams in one system call (GSO and GRO).

use std::io::{IoSlice, IoSliceMut, Result};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::libc;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, recvmsg, sendmsg, setsockopt, sockopt,
};

/// The kernel's limits for one run.
const MAX_SEGMENTS: usize = 64;
const MAX_RUN_BYTES: usize = 65_507;
const SOCKET_BUFFER: usize = 4 << 20;

/// `IP_MTU_DISCOVER`, which nix does not define.
#[derive(Clone, Copy)]
struct MtuDiscovery;

nix::setsockopt_impl!(
    MtuDiscovery,
    libc::IPPROTO_IP,
    libc::IP_MTU_DISCOVER,
    libc::c_int,
    sockopt::SetStruct<'_, libc::c_int>
);

/// Datagrams for one address, back to back.
#[derive(Debug, Default)]
pub(super) struct Datagrams {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

impl Datagrams {
    pub(super) fn push(&mut self, datagram: &[u8]) {
        self.bytes.extend_from_slice(datagram);
        self.lengths.push(datagram.len());
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.lengths.clear();
    }

    /// Each run with the length of its datagrams. Only the last of a run may be shorter.
    pub(super) fn runs(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let (mut bytes, mut lengths) = (self.bytes.as_slice(), self.lengths.as_slice());
        std::iter::from_fn(move || {
            let size = *lengths.first()?;
            let most = (MAX_RUN_BYTES / size.max(1)).clamp(1, MAX_SEGMENTS);
            let mut count = lengths.iter().take(most).take_while(|length| **length == size).count();
            count += usize::from(count < most && lengths.get(count).is_some_and(|length| *length < size));
            let run = bytes.split_off(..lengths.split_off(..count)?.iter().sum())?;
            Some((run, size))
        })
    }
}

#[derive(Debug)]
pub(super) struct Socket(UdpSocket);

impl Socket {
    pub(super) fn bind(port: u16) -> Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
        // Routers may fragment, as with the kernel's WireGuard: a narrow path without ICMP would lose large packets.
        setsockopt(&socket, MtuDiscovery, &libc::IP_PMTUDISC_DONT)?;
        let tuned = [
            setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BUFFER),
            setsockopt(&socket, sockopt::SndBufForce, &SOCKET_BUFFER),
            setsockopt(&socket, sockopt::UdpGroSegment, &true),
        ];
        if let Some(error) = tuned.into_iter().find_map(std::result::Result::err) {
            tracing::debug!(%error, "cannot tune the WireGuard socket, which costs throughput");
        }
        Ok(Self(socket))
    }

    /// Never blocks. What cannot be sent is lost, as on any link.
    pub(super) fn send(&self, datagrams: &Datagrams, to: SocketAddrV4) {
        let to = SockaddrIn::from(to);
        let send = |bytes: &[u8], control: &[ControlMessage<'_>]| {
            sendmsg(self.0.as_raw_fd(), &[IoSlice::new(bytes)], control, MsgFlags::MSG_DONTWAIT, Some(&to))
        };
        for (run, size) in datagrams.runs() {
            // A run is refused if the path needs fragments, or the interface has no checksum offload.
            let segment = u16::try_from(size).ok().filter(|_| run.len() > size);
            if segment.is_none_or(|segment| send(run, &[ControlMessage::UdpGsoSegments(&segment)]).is_err()) {
                for datagram in run.chunks(size.max(1)) {
                    let _lost = send(datagram, &[]);
                }
            }
        }
    }

    /// The next run and its sender, or `None` if nothing waits.
    pub(super) fn receive<'a>(&self, buffer: &'a mut [u8]) -> Option<(std::slice::Chunks<'a, u8>, SocketAddrV4)> {
        let (mut control, mut parts) = (nix::cmsg_space!(i32), [IoSliceMut::new(buffer)]);
        let flags = MsgFlags::MSG_DONTWAIT;
        let message = recvmsg::<SockaddrIn>(self.0.as_raw_fd(), &mut parts, Some(&mut control), flags).ok()?;
        let size = message.cmsgs().ok()?.find_map(|control| match control {
            ControlMessageOwned::UdpGroSegments(size) => usize::try_from(size).ok(),
            _ => None,
        });
        let (length, from) = (message.bytes, message.address?);
        Some((buffer[..length].chunks(size.unwrap_or(length).max(1)), from.into()))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_a_shorter_datagram_or_at_the_kernels_limits() {
        let runs = |lengths: &[usize]| {
            let mut datagrams = Datagrams::default();
            for length in lengths {
                datagrams.push(&vec![0; *length]);
            }
            datagrams.runs().map(|(run, size)| (run.len(), size)).collect::<Vec<_>>()
        };
        assert_eq!(runs(&[100, 100, 40, 40, 148]), [(240, 100), (40, 40), (148, 148)]);
        assert_eq!(runs(&[100; 65]), [(6400, 100), (100, 100)]);
        assert_eq!(runs(&[1500; 44]), [(64_500, 1500), (1500, 1500)]);
    }
}
