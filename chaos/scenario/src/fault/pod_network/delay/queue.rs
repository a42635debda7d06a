//! The kernel's `nfnetlink_queue`, as far as holding packets needs it. Their contents stay in the kernel.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, setsockopt, socket, sockopt,
};

/// The kernel drops further packets, as a full router does.
const MAX_IN_FLIGHT: u32 = 20_000;
const SOCKET_BYTES: usize = 8 << 20;
const MAX_MESSAGE_BYTES: usize = 1024;
/// `nlmsghdr`, which an error's code follows.
const NETLINK_HEADER: usize = 16;
/// `nlmsghdr` and `nfgenmsg`, which the attributes follow.
const HEADERS: usize = 20;
const ATTRIBUTE_HEADER: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Packet {
    id: u32,
    mark: u32,
}

pub(super) struct Queue {
    socket: OwnedFd,
    number: u16,
    /// The bit that sends packets here.
    mark: u32,
}

impl Queue {
    pub(super) fn bind(number: u16, mark: u32) -> Result<Self> {
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter)?;
        setsockopt(&socket, sockopt::RcvBufForce, &SOCKET_BYTES)?;
        let queue = Self { socket, number, mark };

        let unsegmented = libc::NFQA_CFG_F_GSO.to_be_bytes();
        queue.send(
            libc::NFQNL_MSG_CONFIG,
            libc::NLM_F_ACK,
            &[
                (libc::NFQA_CFG_CMD, &[u8::try_from(libc::NFQNL_CFG_CMD_BIND)?, 0, 0, 0]),
                (libc::NFQA_CFG_PARAMS, &[0, 0, 0, 0, u8::try_from(libc::NFQNL_COPY_META)?]),
                (libc::NFQA_CFG_QUEUE_MAXLEN, &MAX_IN_FLIGHT.to_be_bytes()),
                (libc::NFQA_CFG_MASK, &unsegmented),
                (libc::NFQA_CFG_FLAGS, &unsegmented),
            ],
        )?;

        let mut reply = [0; MAX_MESSAGE_BYTES];
        recv(queue.socket.as_raw_fd(), &mut reply, MsgFlags::MSG_DONTWAIT)?;
        match i32::from_ne_bytes(bytes_at(&reply, NETLINK_HEADER).context("no reply")?) {
            0 => Ok(queue),
            code => Err(Errno::from_raw(-code).into()),
        }
    }

    pub(super) fn receive(&self, timeout: Duration) -> Result<Option<Packet>> {
        let mut message = [0; MAX_MESSAGE_BYTES];
        let ready = ppoll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], Some(timeout.into()), None);

        match ready.and_then(|_| recv(self.socket.as_raw_fd(), &mut message, MsgFlags::MSG_DONTWAIT)) {
            Ok(length) => Ok(parse(&message[..length])),
            Err(Errno::EAGAIN | Errno::EINTR | Errno::ENOBUFS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The packet passes the chain again without this queue's mark, so that parallel delays add up.
    pub(super) fn release(&self, packet: Packet) -> Result<()> {
        let verdict = [libc::NF_REPEAT.to_be_bytes(), packet.id.to_be_bytes()].concat();
        let mark = (packet.mark & !self.mark).to_be_bytes();

        self.send(libc::NFQNL_MSG_VERDICT, 0, &[(libc::NFQA_VERDICT_HDR, &verdict), (libc::NFQA_MARK, &mark)])
    }

    fn send(&self, kind: i32, flags: i32, attributes: &[(i32, &[u8])]) -> Result<()> {
        let mut body = Vec::new();
        for (kind, value) in attributes {
            body.extend(u16::try_from(ATTRIBUTE_HEADER + value.len())?.to_ne_bytes());
            body.extend(u16::try_from(*kind)?.to_ne_bytes());
            body.extend(*value);
            body.resize(body.len().next_multiple_of(4), 0);
        }

        let mut message = u32::try_from(HEADERS + body.len())?.to_ne_bytes().to_vec();
        message.extend(u16::try_from(message_type(kind))?.to_ne_bytes());
        message.extend(u16::try_from(libc::NLM_F_REQUEST | flags)?.to_ne_bytes());
        // Sequence number, port, family and version.
        message.extend([0; 10]);
        message.extend(self.number.to_be_bytes());
        message.extend(body);

        send(self.socket.as_raw_fd(), &message, MsgFlags::empty())?;
        Ok(())
    }
}

fn message_type(kind: i32) -> i32 {
    (libc::NFNL_SUBSYS_QUEUE << 8) | kind
}

/// None for any other message, such as the error for a packet that went with its interface.
fn parse(message: &[u8]) -> Option<Packet> {
    let short = |offset| bytes_at(message, offset).map(u16::from_ne_bytes);
    if i32::from(short(4)?) != message_type(libc::NFQNL_MSG_PACKET) {
        return None;
    }

    let attribute = |wanted: i32| {
        let mut offset = HEADERS;
        while i32::from(short(offset + 2)?) != wanted {
            offset += usize::from(short(offset)?).max(ATTRIBUTE_HEADER).next_multiple_of(4);
        }
        bytes_at(message, offset + ATTRIBUTE_HEADER).map(u32::from_be_bytes)
    };

    Some(Packet { id: attribute(libc::NFQA_PACKET_HDR)?, mark: attribute(libc::NFQA_MARK)? })
}

fn bytes_at<const N: usize>(message: &[u8], offset: usize) -> Option<[u8; N]> {
    message.get(offset..)?.first_chunk().copied()
}
