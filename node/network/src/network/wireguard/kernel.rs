//! Configures the kernel's WireGuard over generic netlink. All calls block.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{Error, Result};
use std::net::{SocketAddr, SocketAddrV4};

use ipnet::Ipv4Net;
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute, WireguardCmd,
    WireguardMessage, WireguardPeer, WireguardPeerAttribute as Attribute, WireguardPeerFlags,
};
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeVal;
use rtnetlink::packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload, ParseableParametrized,
};
use rtnetlink::sys::Socket;
use rtnetlink::sys::protocols::NETLINK_GENERIC;

use super::key::{PrivateKey, PublicKey};
use super::plan::Peer;
use super::{DEVICE, PORT};

const ANSWER_LIMIT: TimeVal = TimeVal::new(5, 0);
/// Makes the kernel try a peer's next key, in case that peer has switched already.
const PROBE_SECONDS: u16 = 5;

/// What was written last. A peer that has not changed is left alone, so it keeps the endpoint that it has roamed to.
#[derive(Debug, Default)]
pub(super) struct Shadow {
    key: Option<PrivateKey>,
    entries: BTreeMap<PublicKey, Entry>,
}

/// A peer of the kernel: one key of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    endpoint: Option<SocketAddrV4>,
    ranges: Vec<Ipv4Net>,
    keepalive: u16,
}

/// Whether the device exists and is the kernel's.
pub(super) fn serves_device() -> bool {
    Connection::open().and_then(|connection| connection.handshakes()).is_ok()
}

pub(super) fn configure(before: &Shadow, key: PrivateKey, peers: &[Peer]) -> Result<Shadow> {
    let connection = Connection::open()?;
    if before.key.as_ref() != Some(&key) {
        connection.set(vec![WireguardAttribute::PrivateKey(key.0), WireguardAttribute::ListenPort(PORT)])?;
    }
    let present = connection.handshakes()?;
    let entries = entries(peers, &present);
    // A range moves to its new key in one step, before the old key lets go of it.
    let (routed, idle): (Vec<_>, Vec<_>) = entries.iter().partition(|(_, entry)| !entry.ranges.is_empty());
    for (key, entry) in routed.into_iter().chain(idle) {
        let written = before.entries.get(key).filter(|_| present.contains_key(key));
        if written != Some(entry) {
            connection.set_peer(key, changes(written, entry))?;
        }
    }
    for key in present.keys().filter(|key| !entries.contains_key(key)) {
        connection.set_peer(key, vec![Attribute::Flags(WireguardPeerFlags::RemoveMe)])?;
    }
    Ok(Shadow { key: Some(key), entries })
}

/// A node's ranges belong to its newest key that has completed a handshake, else to its current one. Pure.
fn entries(peers: &[Peer], handshakes: &BTreeMap<PublicKey, bool>) -> BTreeMap<PublicKey, Entry> {
    let mut entries = BTreeMap::new();
    for peer in peers {
        let used = peer.keys.iter().rposition(|key| handshakes.get(key) == Some(&true)).unwrap_or(0);
        for (at, key) in peer.keys.iter().enumerate() {
            let ranges = if at == used { peer.ranges.clone() } else { Vec::new() };
            let keepalive =
                if at > used { PROBE_SECONDS } else { peer.keepalive().filter(|_| at == used).unwrap_or(0) };
            entries.insert(*key, Entry { endpoint: peer.endpoint, ranges, keepalive });
        }
    }
    entries
}

fn changes(written: Option<&Entry>, entry: &Entry) -> Vec<Attribute> {
    let mut changes = vec![Attribute::PersistentKeepalive(entry.keepalive)];
    if written.is_none_or(|written| written.endpoint != entry.endpoint) {
        changes.extend(entry.endpoint.map(|endpoint| Attribute::Endpoint(SocketAddr::V4(endpoint))));
    }
    if written.is_none_or(|written| written.ranges != entry.ranges) {
        let allowed = |range: &Ipv4Net| {
            WireguardAllowedIp(vec![
                WireguardAllowedIpAttr::Family(WireguardAddressFamily::Ipv4),
                WireguardAllowedIpAttr::IpAddr(range.network().into()),
                WireguardAllowedIpAttr::Cidr(range.prefix_len()),
            ])
        };
        changes.push(Attribute::Flags(WireguardPeerFlags::ReplaceAllowedIps));
        changes.push(Attribute::AllowedIps(entry.ranges.iter().map(allowed).collect()));
    }
    changes
}

struct Connection {
    socket: Socket,
    family: u16,
}

impl Connection {
    fn open() -> Result<Self> {
        let socket = Socket::new(NETLINK_GENERIC)?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &ANSWER_LIMIT)?;
        let name = GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned());
        let question = GenlMessage::from_payload(GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas: vec![name] });
        let mut attributes = exchange(&socket, question, NLM_F_ACK)?.into_iter().flat_map(|answer| answer.nlas);
        let family = attributes.find_map(|it| if let GenlCtrlAttrs::FamilyId(id) = it { Some(id) } else { None });
        Ok(Self { socket, family: family.ok_or_else(|| Error::other("the netlink family has no number"))? })
    }

    fn request(&self, cmd: WireguardCmd, more: Vec<WireguardAttribute>, flags: u16) -> Result<Vec<WireguardMessage>> {
        let attributes = [vec![WireguardAttribute::IfName(DEVICE.to_owned())], more].concat();
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        exchange(&self.socket, message, flags)
    }

    fn set(&self, attributes: Vec<WireguardAttribute>) -> Result<()> {
        self.request(WireguardCmd::SetDevice, attributes, NLM_F_ACK).map(drop)
    }

    fn set_peer(&self, key: &PublicKey, attributes: Vec<Attribute>) -> Result<()> {
        let peer = WireguardPeer([vec![Attribute::PublicKey(key.0)], attributes].concat());
        self.set(vec![WireguardAttribute::Peers(vec![peer])])
    }

    /// The device's peers, and whether each has ever completed a handshake.
    fn handshakes(&self) -> Result<BTreeMap<PublicKey, bool>> {
        let mut found = BTreeMap::new();
        let answers = self.request(WireguardCmd::GetDevice, Vec::new(), NLM_F_DUMP)?;
        for attribute in answers.into_iter().flat_map(|answer| answer.attributes) {
            let WireguardAttribute::Peers(peers) = attribute else { continue };
            for WireguardPeer(peer) in peers {
                let key = peer.iter().find_map(|it| if let Attribute::PublicKey(key) = it { Some(*key) } else { None });
                let has_handshake = peer.iter().any(|it| matches!(it, Attribute::LastHandshake(at) if at.seconds > 0));
                // A peer can continue in the next message.
                if let Some(key) = key {
                    *found.entry(PublicKey(key)).or_default() |= has_handshake;
                }
            }
        }
        Ok(found)
    }
}

/// Sends a request, and collects the answers up to the acknowledgement or the end of the dump.
fn exchange<F>(socket: &Socket, message: GenlMessage<F>, flags: u16) -> Result<Vec<F>>
where
    F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
{
    let mut request = NetlinkMessage::from(message);
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send_to(&bytes, &rtnetlink::sys::SocketAddr::new(0, 0), 0)?;
    let mut answers = Vec::new();
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            // The decoder's message can quote the answer, which holds the private key.
            let answer = NetlinkMessage::<GenlMessage<F>>::deserialize(rest)
                .map_err(|_quoting| Error::other("the kernel's answer cannot be decoded"))?;
            rest = rest.get((answer.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
            match answer.payload {
                NetlinkPayload::InnerMessage(message) => answers.push(message.payload),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                NetlinkPayload::Done(done) if done.code < 0 => return Err(Error::from_raw_os_error(-done.code)),
                _ => return Ok(answers),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_move_to_the_next_key_with_its_first_handshake_and_then_stay() {
        let (old, next, range) = (PublicKey([1; 32]), PublicKey([2; 32]), "10.244.1.0/24".parse::<Ipv4Net>().unwrap());
        let planned = |keys: &[PublicKey], has_switched| {
            let (keys, ranges, address) = (keys.to_vec(), vec![range], range.addr());
            let peer = Peer { name: "n1".into(), keys, endpoint: None, ranges, address, is_ready: true };
            entries(&[peer], &BTreeMap::from([(old, true), (next, has_switched)]))
        };
        let summary = |entry: &Entry| (entry.ranges.len(), entry.keepalive);
        let (before, after) = (planned(&[old, next], false), planned(&[old, next], true));
        assert_eq!([&before[&old], &before[&next]].map(summary), [(1, 0), (0, PROBE_SECONDS)]);
        assert_eq!([&after[&old], &after[&next]].map(summary), [(0, 0), (1, 0)]);
        assert_eq!(planned(&[next], true)[&next], after[&next]);
    }
}
