//! Detects a link that has a carrier but carries nothing, while Raft runs on another network.
//!
//! Each member sends ARP requests to the others in turn. Their kernels answer, so a busy member does not look
//! unreachable. The requests also teach each member the others' addresses on this LAN.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::arp::{Mac, Packet};

/// With a single peer, there is no telling which of the two is cut off.
const MIN_PEERS: usize = 2;
const MAX_UNANSWERED: usize = 4;
/// A peer whose address is not known yet cannot be asked for it.
const MAX_UNANSWERED_WHILE_LEARNING: usize = 40;

#[derive(Debug, Default)]
pub(super) struct Reachability {
    addresses: BTreeMap<Mac, Ipv4Addr>,
    sent: usize,
    unanswered: usize,
    is_isolated: bool,
}

impl Reachability {
    /// One round. `peers` are the live members whose link is up. Returns the destination and target of a request to send.
    pub(super) fn step(&mut self, packets: &[Packet], peers: &[Mac], virtual_ip: Ipv4Addr) -> Option<(Mac, Ipv4Addr)> {
        self.addresses.retain(|mac, _| peers.contains(mac));
        let mut is_answered = false;
        for packet in packets.iter().filter(|packet| peers.contains(&packet.sender_mac)) {
            let is_own_address = ![virtual_ip, Ipv4Addr::UNSPECIFIED].contains(&packet.sender_ip);
            if is_own_address && self.addresses.insert(packet.sender_mac, packet.sender_ip).is_none() {
                // Earlier requests to this peer could not be answered.
                self.unanswered = 0;
            }
            is_answered |= packet.is_reply;
        }

        // Skipping a round after each answer halves the traffic; switches limit the rate of ARP.
        if is_answered || peers.is_empty() {
            self.unanswered = 0;
            self.is_isolated = false;
            return None;
        }

        let is_learning = self.addresses.len() < peers.len();
        let limit = if is_learning { MAX_UNANSWERED_WHILE_LEARNING } else { MAX_UNANSWERED.max(peers.len()) };
        self.is_isolated |= self.unanswered >= limit;
        self.unanswered = if peers.len() < MIN_PEERS { 0 } else { self.unanswered + 1 };

        self.sent += 1;
        let peer = peers[self.sent % peers.len()];
        Some((peer, self.addresses.get(&peer).copied().unwrap_or(virtual_ip)))
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.is_isolated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIRTUAL_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
    const PEERS: [Mac; 2] = [Mac([2; 6]), Mac([4; 6])];

    /// In how many of 100 rounds the member is isolated. It hears the peers' requests from round 10 on.
    fn isolated_rounds(peers: &[Mac], answering: &[Mac]) -> usize {
        let request = |mac: Mac| Packet::request(mac, Ipv4Addr::new(10, 0, 0, mac.0[0]), VIRTUAL_IP);
        let mut reachability = Reachability::default();
        let mut reply = None;

        let is_isolated = |round: &usize| {
            let packets: Vec<_> = peers.iter().copied().filter(|_| *round >= 10).map(request).chain(reply).collect();
            reply = reachability
                .step(&packets, peers, VIRTUAL_IP)
                .filter(|(mac, target)| answering.contains(mac) && request(*mac).sender_ip == *target)
                .map(|(mac, _)| Packet { is_reply: true, ..request(mac) });
            reachability.is_isolated()
        };
        (0..100).filter(is_isolated).count()
    }

    #[test]
    fn a_member_is_isolated_only_if_none_of_several_peers_answers() {
        assert_eq!(isolated_rounds(&PEERS, &PEERS), 0);
        assert_eq!(isolated_rounds(&PEERS, &PEERS[..1]), 0);
        assert_eq!(isolated_rounds(&PEERS[..1], &[]), 0);
        assert_eq!(isolated_rounds(&[], &[]), 0);
        assert_eq!(isolated_rounds(&PEERS, &[]), 90 - MAX_UNANSWERED);
    }
}
