//! ARP for IPv4 on Ethernet, with the probes and announcements of RFC 5227.

use std::fmt;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::{LinkAddr, MsgFlags, bind, recvfrom, send};
use socket2::{Domain, Protocol, Socket, Type};

const ETHERTYPE: u16 = 0x0806;
/// The EtherType, the types and lengths of both kinds of address, and the high byte of the operation.
const HEADER: [u8; 9] = [8, 6, 0, 1, 8, 0, 6, 4, 0];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const TAG_MARKER: &[u8] = b"quorate1";
const MAX_FRAMES_PER_READ: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mac(pub(super) [u8; 6]);

impl Mac {
    pub(super) const BROADCAST: Self = Self([0xff; 6]);
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// A hash of the cluster id. It travels in the padding of a frame, which other hosts ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterTag([u8; 10]);

impl ClusterTag {
    pub(super) fn of(cluster_id: &str) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, cluster_id.as_bytes());
        Self(std::array::from_fn(|index| digest.as_ref()[index]))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) is_reply: bool,
    pub(super) sender_mac: Mac,
    pub(super) sender_ip: Ipv4Addr,
    pub(super) target_ip: Ipv4Addr,
    pub(super) tag: Option<ClusterTag>,
}

impl Packet {
    pub(super) fn request(sender_mac: Mac, sender_ip: Ipv4Addr, target_ip: Ipv4Addr) -> Self {
        Self { is_reply: false, sender_mac, sender_ip, target_ip, tag: None }
    }

    /// A request that changes no host's ARP cache.
    pub(super) fn probe(sender_mac: Mac, target_ip: Ipv4Addr) -> Self {
        Self::request(sender_mac, Ipv4Addr::UNSPECIFIED, target_ip)
    }

    fn encode(&self, destination: Mac) -> Vec<u8> {
        let operation = if self.is_reply { REPLY } else { REQUEST };
        let mut frame = [&destination.0[..], &self.sender_mac.0, &HEADER, &[operation]].concat();
        frame.extend([&self.sender_mac.0[..], &self.sender_ip.octets(), &[0; 6], &self.target_ip.octets()].concat());

        if let Some(tag) = self.tag {
            frame.extend(TAG_MARKER);
            frame.extend(tag.0);
        }
        frame
    }

    fn decode(frame: &[u8]) -> Option<Self> {
        let (operation, rest) = frame.get(12..)?.strip_prefix(&HEADER)?.split_first()?;
        let (sender_mac, rest) = rest.split_first_chunk()?;
        let (sender_ip, rest) = rest.split_first_chunk::<4>()?;
        let (target_ip, padding) = rest.get(6..)?.split_first_chunk::<4>()?;

        Some(Self {
            is_reply: *operation == REPLY,
            sender_mac: Mac(*sender_mac),
            sender_ip: Ipv4Addr::from(*sender_ip),
            target_ip: Ipv4Addr::from(*target_ip),
            tag: padding.strip_prefix(TAG_MARKER).and_then(<[u8]>::first_chunk).copied().map(ClusterTag),
        })
    }
}

#[derive(Debug)]
pub(super) struct ArpSocket(Socket);

impl ArpSocket {
    pub(super) fn open() -> std::io::Result<Self> {
        let protocol = Protocol::from(i32::from(ETHERTYPE.to_be()));
        Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol)).map(Self)
    }

    /// Cheap if the socket is bound to that interface already.
    pub(super) fn bind(&self, link: &LinkAddr) -> nix::Result<()> {
        bind(self.0.as_raw_fd(), link)
    }

    /// A full queue is no error: the frame is lost, as it could be on the wire.
    pub(super) fn send(&self, destination: Mac, packet: Packet) -> nix::Result<()> {
        match send(self.0.as_raw_fd(), &packet.encode(destination), MsgFlags::empty()) {
            Ok(_) | Err(Errno::EAGAIN | Errno::ENOBUFS) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The packets that have arrived on `link` since the last call.
    pub(super) fn receive(&self, link: &LinkAddr) -> Vec<Packet> {
        // The socket also sees the frames of other VLANs on the same port.
        let is_own = |from: LinkAddr| from.ifindex() == link.ifindex() && from.pkttype() != nix::libc::PACKET_OTHERHOST;
        let mut frame = [0; 64];
        let mut packets = Vec::new();

        for _ in 0..MAX_FRAMES_PER_READ {
            match recvfrom(self.0.as_raw_fd(), &mut frame) {
                Ok((length, from)) if from.is_none_or(is_own) => packets.extend(Packet::decode(&frame[..length])),
                Ok(_) | Err(Errno::ENETDOWN) => {}
                Err(_) => break,
            }
        }
        packets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_fits_the_padding_and_a_short_frame_is_ignored() {
        let untagged = Packet::probe(Mac([2; 6]), Ipv4Addr::new(10, 0, 0, 1));
        let tagged = Packet { tag: Some(ClusterTag::of("a")), ..untagged };
        let frame = tagged.encode(Mac::BROADCAST);

        assert_eq!(frame.len(), 60);
        assert_eq!(Packet::decode(&frame), Some(tagged));
        assert!((42..60).all(|length| Packet::decode(&frame[..length]) == Some(untagged)));
        assert!((0..42).all(|length| Packet::decode(&frame[..length]).is_none()));
    }
}
