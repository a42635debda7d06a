//! Which other hosts use the virtual IP, and whether they are members of this cluster.
//!
//! A live member reports its MAC address. A member that is cut off does not. So an unknown
//! claimant is asked by ARP for the members' own addresses, and is foreign unless it has one. An ARP proxy answers for
//! those too, and is thereby not mistaken for an owner. The tag of another cluster overrules both, because a restored copy
//! may run on a member's machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::arp::{ClusterTag, Mac, Packet};

/// Unanswered probes before an address is taken that no member has held lately.
const PROBES: u64 = 3;
/// A claimant is asked in this many rounds before it counts as foreign.
const IDENTIFY_ROUNDS: u64 = 2;
/// Between later probes, which find an owner that appears without announcing itself.
const REPEAT_ROUNDS: u64 = 6;
/// A claim outlasts two lost probes.
const RETENTION_ROUNDS: u64 = 20;
/// Added at random, so that two clusters that have yielded to each other do not return together.
pub(super) const MAX_JITTER_ROUNDS: u64 = 32;
const MAX_CLAIMS: usize = 16;

/// What identifies this cluster's members on the LAN.
#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) tag: Option<ClusterTag>,
    pub(super) macs: Vec<Mac>,
    pub(super) addresses: BTreeSet<Ipv4Addr>,
    /// Members' machines on which another program has configured the virtual IP.
    pub(super) occupied: Vec<Mac>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Free,
    /// No reason to take the address, and none to release it.
    Unknown,
    Foreign(Mac),
}

#[derive(Debug, Default)]
struct Claim {
    age: u64,
    silence: u64,
    is_member: bool,
    is_other_program: bool,
    tag: Option<ClusterTag>,
}

#[derive(Debug)]
pub(super) struct Claims {
    address: Ipv4Addr,
    by_mac: BTreeMap<Mac, Claim>,
    /// Consecutive rounds as the serving leader.
    leading: u64,
    /// Those of them since the last conflict.
    probing: u64,
}

impl Claims {
    pub(super) fn new(address: Ipv4Addr) -> Self {
        Self { address, by_mac: BTreeMap::new(), leading: 0, probing: 0 }
    }

    /// Begins a round with the packets that arrived in the last one.
    pub(super) fn observe(&mut self, packets: &[Packet], members: &Members, jitter: u64) {
        self.by_mac.retain(|_, claim| {
            claim.age += 1;
            claim.silence += 1;
            claim.silence <= RETENTION_ROUNDS + jitter
        });

        for packet in packets {
            if packet.sender_ip == self.address && self.by_mac.len() < MAX_CLAIMS {
                self.by_mac.entry(packet.sender_mac).or_default();
            }
            let Some(claim) = self.by_mac.get_mut(&packet.sender_mac) else { continue };

            if packet.sender_ip == self.address {
                claim.silence = 0;
                claim.tag = packet.tag.or(claim.tag);
            } else {
                claim.is_member |= members.addresses.contains(&packet.sender_ip);
            }
        }

        for (mac, claim) in &mut self.by_mac {
            let is_other_cluster = claim.tag.zip(members.tag).is_some_and(|(theirs, ours)| theirs != ours);
            claim.is_member |= members.macs.contains(mac);
            claim.is_other_program = is_other_cluster || members.occupied.contains(mac);
        }
    }

    /// Ends a round with the probes to send, each as its destination and the address in question.
    pub(super) fn probes(&mut self, members: &Members, leads: bool) -> Vec<(Mac, Ipv4Addr)> {
        let has_conflict = matches!(self.verdict(), Verdict::Foreign(_));
        self.leading = if leads { self.leading + 1 } else { 0 };
        self.probing = if leads && !has_conflict { self.probing + 1 } else { 0 };

        let mut probes = Vec::new();
        if (1..=PROBES).contains(&self.probing) || self.leading % REPEAT_ROUNDS == 1 {
            probes.push((Mac::BROADCAST, self.address));
        }

        // Followers ask too: once the holder has died, it can no longer be identified.
        for (mac, claim) in &self.by_mac {
            if !claim.is_member && (claim.age < IDENTIFY_ROUNDS || claim.age.is_multiple_of(RETENTION_ROUNDS)) {
                probes.extend(members.addresses.iter().map(|address| (*mac, *address)));
            }
        }
        probes
    }

    pub(super) fn verdict(&self) -> Verdict {
        let is_foreign = |claim: &Claim| claim.is_other_program || (!claim.is_member && claim.age >= IDENTIFY_ROUNDS);
        if let Some((mac, _)) = self.by_mac.iter().find(|(_, claim)| is_foreign(claim)) {
            return Verdict::Foreign(*mac);
        }

        // The previous holder was probing, so a failover need not wait for probes.
        let is_probed = self.probing > PROBES || self.has_member();
        if is_probed && self.by_mac.values().all(|claim| claim.is_member) { Verdict::Free } else { Verdict::Unknown }
    }

    /// Whether a member has used the address lately.
    pub(super) fn has_member(&self) -> bool {
        self.by_mac.values().any(|claim| claim.is_member && !claim.is_other_program)
    }
}

#[cfg(test)]
mod tests;
