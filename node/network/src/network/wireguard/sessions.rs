//! The peers of the user-space device, and which of them a packet belongs to. No I/O; boringtun speaks the protocol.
//!
//! A peer has one [`Link`] for each pair of its keys and ours. Packets are accepted on all of them and sent on the newest
//! that has a session, so no packet is lost while either side replaces its key.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use parking_lot::Mutex;

use super::key::{PrivateKey, PublicKey};
use super::plan::Peer;
use super::udp::Datagrams;

pub(super) const MAX_DATAGRAM: usize = 65_535;
pub(super) const TICK_MILLISECONDS: u8 = 250;
/// How long the sessions of our previous key still receive: 30 seconds.
const RETIRED_TICKS: u32 = 120;
/// Beyond this many handshake messages a second, senders must prove their address with a cookie.
const HANDSHAKES_PER_SECOND: u64 = 500;
/// A link owns the upper 24 bits of its sessions' indexes.
const INDEX_SHIFT: u32 = 8;
/// The first byte of a message.
const COOKIE_REPLY: u8 = 3;

/// The buffers of one thread.
#[derive(Debug)]
pub(super) struct Scratch {
    /// What the last call has to send.
    pub(super) outgoing: Datagrams,
    message: Vec<u8>,
    packet: Vec<u8>,
}

impl Default for Scratch {
    fn default() -> Self {
        Self { outgoing: Datagrams::default(), message: vec![0; MAX_DATAGRAM], packet: vec![0; MAX_DATAGRAM] }
    }
}

struct Identity {
    secret: x25519::StaticSecret,
    public: x25519::PublicKey,
    limiter: RateLimiter,
    /// For the links, which verify each handshake again and must not count it twice.
    unlimited: Arc<RateLimiter>,
}

struct Link {
    index: u32,
    key: PublicKey,
    tunnel: Tunn,
    /// The ticks that remain, if it belongs to our previous key.
    retired: Option<u32>,
}

struct Node {
    peer: Peer,
    /// Where its last authentic packet came from, at first `peer.endpoint`.
    endpoint: Option<SocketAddrV4>,
    /// Oldest first.
    links: Vec<Link>,
}

#[derive(Default)]
pub(super) struct Sessions {
    identity: Option<Identity>,
    next_index: u64,
    nodes: Vec<Mutex<Node>>,
    /// The others hold positions in `nodes`. This one has the first address of each range, and its last.
    by_range: BTreeMap<Ipv4Addr, (Ipv4Addr, usize)>,
    by_index: BTreeMap<u32, usize>,
    by_key: BTreeMap<PublicKey, usize>,
    by_endpoint: BTreeMap<SocketAddrV4, usize>,
}

impl Sessions {
    /// Indexes should differ from those of the last run, whose sessions the peers still use.
    pub(super) fn new(first_index: u64) -> Self {
        Self { next_index: first_index, ..Self::default() }
    }

    /// Keeps the sessions of the keys that stay.
    pub(super) fn configure(&mut self, key: &PrivateKey, peers: &[Peer]) {
        let before = std::mem::replace(self, Self::new(self.next_index));
        let kept = before.identity.filter(|identity| identity.secret.to_bytes() == key.0);
        let mut known: BTreeMap<String, Node> =
            before.nodes.into_iter().map(Mutex::into_inner).map(|node| (node.peer.name.clone(), node)).collect();
        for link in known.values_mut().flat_map(|node| &mut node.links).filter(|_| kept.is_none()) {
            link.retired.get_or_insert(RETIRED_TICKS);
        }
        let identity = kept.unwrap_or_else(|| {
            let secret = x25519::StaticSecret::from(key.0);
            let public = x25519::PublicKey::from(&secret);
            let limiter = RateLimiter::new(&public, HANDSHAKES_PER_SECOND);
            Identity { secret, public, limiter, unlimited: Arc::new(RateLimiter::new(&public, u64::MAX)) }
        });
        for (at, peer) in peers.iter().enumerate() {
            let (roamed, mut links) = match known.remove(&peer.name) {
                Some(node) => (node.endpoint.filter(|_| node.peer.endpoint == peer.endpoint), node.links),
                None => (None, Vec::new()),
            };
            links.retain(|link| peer.keys.contains(&link.key));
            for key in &peer.keys {
                if !links.iter().any(|link| link.key == *key && link.retired.is_none()) {
                    links.push(self.new_link(&identity, *key, peer.keepalive()));
                }
            }
            self.by_range.extend(peer.ranges.iter().map(|range| (range.network(), (range.broadcast(), at))));
            self.by_index.extend(links.iter().map(|link| (link.index, at)));
            self.by_key.extend(peer.keys.iter().map(|key| (*key, at)));
            self.by_endpoint.extend(peer.endpoint.map(|endpoint| (endpoint, at)));
            self.nodes.push(Mutex::new(Node { peer: peer.clone(), endpoint: roamed.or(peer.endpoint), links }));
        }
        self.identity = Some(identity);
    }

    fn new_link(&mut self, identity: &Identity, key: PublicKey, keepalive: Option<u16>) -> Link {
        self.next_index = self.next_index.wrapping_add(1);
        let index = u32::try_from(self.next_index & u64::from(u32::MAX >> INDEX_SHIFT)).unwrap_or_default();
        let limiter = Some(Arc::clone(&identity.unlimited));
        let tunnel = Tunn::new(identity.secret.clone(), key.0.into(), None, keepalive, index, limiter);
        Link { index, key, tunnel, retired: None }
    }

    /// Encrypts packets that have one destination, and returns where to send them. Without a session, a bounded number
    /// wait for the handshake.
    pub(super) fn encrypt<'a>(
        &self,
        packets: impl Iterator<Item = &'a [u8]>,
        scratch: &mut Scratch,
    ) -> Option<SocketAddrV4> {
        scratch.outgoing.clear();
        let mut packets = packets.peekable();
        let IpAddr::V4(to) = Tunn::dst_address(packets.peek()?)? else { return None };
        let (_, (_, at)) = self.by_range.range(..=to).next_back().filter(|(_, (last, _))| to <= *last)?;
        let mut node = self.nodes[*at].lock();
        let at = match node.links.iter().rposition(Link::has_session) {
            Some(at) => at,
            None => {
                node.initiate(scratch);
                node.links.iter().position(|link| link.retired.is_none())?
            }
        };
        for packet in packets {
            emit(&mut scratch.outgoing, node.links[at].tunnel.encapsulate(packet, &mut scratch.message));
        }
        node.endpoint
    }

    /// Returns the packet in a datagram, if it has one. Answers for the sender are left in `scratch`.
    pub(super) fn decrypt<'a>(
        &self,
        datagram: &[u8],
        from: SocketAddrV4,
        scratch: &'a mut Scratch,
    ) -> Option<&'a [u8]> {
        scratch.outgoing.clear();
        let (identity, sender) = (self.identity.as_ref()?, Some(IpAddr::V4(*from.ip())));
        let message = match identity.limiter.verify_packet(sender, datagram, &mut scratch.message) {
            Ok(message) => message,
            Err(cookie) => {
                emit(&mut scratch.outgoing, cookie);
                return None;
            }
        };
        let Some((mut node, at)) = self.link_of(&message, identity) else {
            // After a restart, peers would send into their old sessions for 15 seconds before they tried a new one.
            if matches!(message, Packet::PacketData(_)) {
                let mut node = self.nodes[*self.by_endpoint.get(&from)?].lock();
                node.initiate(scratch);
            }
            return None;
        };
        let Node { peer, endpoint, links } = &mut *node;
        let (tunnel, Scratch { outgoing, message: buffer, packet }) = (&mut links[at].tunnel, scratch);
        let packet = match tunnel.decapsulate(sender, datagram, packet) {
            TunnResult::WriteToTunnelV4(packet, source) => {
                peer.ranges.iter().any(|range| range.contains(&source)).then_some(&*packet)
            }
            TunnResult::WriteToNetwork(answer) => {
                outgoing.push(answer);
                None
            }
            TunnResult::Done if datagram[0] != COOKIE_REPLY => None,
            TunnResult::Done | TunnResult::Err(_) | TunnResult::WriteToTunnelV6(..) => return None,
        };
        *endpoint = Some(from);
        // What has waited for the handshake. Without a session, boringtun would answer with another handshake.
        if packet.is_none() && tunnel.time_since_last_handshake().is_some() {
            while emit(outgoing, tunnel.decapsulate(None, &[], buffer)) {}
        }
        packet
    }

    fn link_of(&self, message: &Packet<'_>, identity: &Identity) -> Option<(parking_lot::MutexGuard<'_, Node>, usize)> {
        let index = match message {
            Packet::HandshakeInit(initiation) => {
                let half = parse_handshake_anon(&identity.secret, &identity.public, initiation).ok()?;
                let key = PublicKey(half.peer_static_public);
                let node = self.nodes[*self.by_key.get(&key)?].lock();
                let at = node.links.iter().position(|link| link.key == key && link.retired.is_none())?;
                return Some((node, at));
            }
            Packet::HandshakeResponse(response) => response.receiver_idx,
            Packet::PacketCookieReply(reply) => reply.receiver_idx,
            Packet::PacketData(data) => data.receiver_idx,
        } >> INDEX_SHIFT;
        let node = self.nodes[*self.by_index.get(&index)?].lock();
        let at = node.links.iter().position(|link| link.index == index)?;
        Some((node, at))
    }

    /// Sends the handshakes and keepalives that are due.
    pub(super) fn tick(&self, scratch: &mut Scratch, mut send: impl FnMut(&Datagrams, SocketAddrV4)) {
        if let Some(identity) = &self.identity {
            identity.limiter.reset_count();
        }
        for node in &self.nodes {
            let mut node = node.lock();
            scratch.outgoing.clear();
            node.links.retain(|link| link.retired != Some(0));
            for link in &mut node.links {
                match &mut link.retired {
                    Some(ticks) => *ticks -= 1,
                    None => drop(emit(&mut scratch.outgoing, link.tunnel.update_timers(&mut scratch.message))),
                }
            }
            if node.links.iter().any(|link| link.retired.is_some() && link.has_session()) {
                node.initiate(scratch);
            }
            if let Some(endpoint) = node.endpoint {
                send(&scratch.outgoing, endpoint);
            }
        }
    }
}

impl Link {
    fn has_session(&self) -> bool {
        self.tunnel.time_since_last_handshake().is_some()
    }
}

impl Node {
    /// Starts a handshake with each of its keys, unless our current key has a session or is waiting for an answer.
    fn initiate(&mut self, scratch: &mut Scratch) {
        if self.links.iter().any(|link| link.retired.is_none() && link.has_session()) {
            return;
        }
        for link in self.links.iter_mut().filter(|link| link.retired.is_none()) {
            emit(&mut scratch.outgoing, link.tunnel.format_handshake_initiation(&mut scratch.message, false));
        }
    }
}

/// Adds the datagram of a result, and returns whether it has one.
fn emit(outgoing: &mut Datagrams, result: TunnResult<'_>) -> bool {
    let TunnResult::WriteToNetwork(datagram) = result else { return false };
    outgoing.push(datagram);
    true
}

#[cfg(test)]
mod tests;
