//! One round of probes of another node, and whether it counts as a failure.
//!
//! The peer's kernel answers every probe, so neither its agent's release nor its load matters. A healthy peer gets two: a
//! connection to its own address, and a packet that takes the pods' route or tunnel and expires where the peer would forward
//! it. Silence alone proves little, since ICMP may be filtered or rate-limited. So further probes must confirm it, and an
//! answer from any of the peer's pods refutes it.
//!
//! That packet expires before the peer's firewall sees it, so one pod, the sentinel, is probed too. Its silence counts only
//! if it has answered before and no NetworkPolicy can be the cause. Pods take turns in both probes, so that a few that have
//! lost their network neither hide a firewall nor cost the others their traffic.

use std::net::IpAddr;

use futures::future::join_all;
use ipnet::IpNet;
use quorate_env::Clock;
use serde::{Deserialize, Serialize};

use super::liveness::answers;
use super::{ipv6, probe, vxlan};

/// Failed rounds in a row after which a peer is avoided.
const FAILURES_TO_AVOID: u32 = 3;
/// Pods of a peer that are probed in each round after a failed one.
const PODS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    pub(super) path: Option<PodPath>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodPath {
    /// This node's address in its pod range.
    source: IpAddr,
    range: IpNet,
    pods: Vec<PeerPod>,
}

/// Pods that no policy isolates sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PeerPod {
    pub(super) may_be_isolated: bool,
    pub(super) address: IpAddr,
}

impl PodPath {
    /// `None` if none of the peer's `endpoints` is in its pod range.
    pub(super) fn new(source: IpAddr, range: IpNet, endpoints: impl Iterator<Item = PeerPod>) -> Option<Self> {
        let pods: Vec<PeerPod> = endpoints.filter(|pod| range.contains(&pod.address)).collect();

        (!pods.is_empty()).then_some(Self { source, range, pods })
    }

    /// The pods that no policy isolates, from the one at `first` around to the one before it.
    fn open_pods(&self, first: usize) -> impl Iterator<Item = IpAddr> {
        let open = &self.pods[..self.pods.partition_point(|pod| !pod.may_be_isolated)];
        let (before, after) = open.split_at(first.checked_rem(open.len()).unwrap_or(0));

        after.iter().chain(before).map(|pod| pod.address)
    }

    /// The pods that can refute a failure in this round.
    fn sample(&self, turn: usize) -> impl Iterator<Item = IpAddr> {
        let isolated = self.pods.iter().filter(|pod| pod.may_be_isolated).map(|pod| pod.address);
        self.open_pods(turn.wrapping_mul(PODS_MAX)).chain(isolated).take(PODS_MAX)
    }

    /// The pod to probe in every round: `previous`, for as long as it qualifies.
    fn sentinel(&self, previous: Option<IpAddr>, turn: usize) -> Option<IpAddr> {
        // Isolated pods cannot refute its silence, so the failure of the only open pod would cost them their traffic.
        if self.pods.get(1).is_some_and(|second| second.may_be_isolated) {
            return None;
        }

        self.open_pods(turn).min_by_key(|address| Some(*address) != previous)
    }

    /// The peer's own address in its pod range.
    fn gateway(&self) -> IpAddr {
        match self.range {
            IpNet::V4(range) => vxlan::node_address(range).into(),
            IpNet::V6(range) => ipv6::node_address(range).into(),
        }
    }
}

/// Which probes were answered; `None` for those that were not sent.
#[derive(Clone, Copy, Debug)]
struct Answers {
    node: bool,
    forwarding: Option<bool>,
    gateway: Option<bool>,
    /// An ICMP error between the nodes' own addresses.
    icmp: Option<bool>,
    pod: Option<bool>,
    sentinel: Option<(IpAddr, bool)>,
}

/// Which pod's silence counts as a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Sentinel {
    #[default]
    None,
    Answered(IpAddr),
    Any,
}

/// What the rounds so far have shown of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::unsafe_derive_deserialize, reason = "the unsafe code is in a macro of tokio, and relies on no field")]
pub(super) struct Health {
    has_answered: bool,
    has_forwarded: bool,
    /// The last probe of forwarding got no answer.
    is_path_silent: bool,
    #[serde(default)]
    sentinel: Sentinel,
    failures: u32,
}

impl Health {
    /// A peer that has worked and has failed, as one that its witnesses report.
    pub(super) const FAILED: Self = Self {
        has_answered: true,
        has_forwarded: true,
        is_path_silent: true,
        sentinel: Sentinel::Any,
        failures: FAILURES_TO_AVOID,
    };

    pub(super) fn is_avoided(self) -> bool {
        self.failures >= FAILURES_TO_AVOID
    }

    /// All probes run at once, so that a round fits into its period. `turn` counts the rounds.
    pub(super) async fn probe(self, peer: &Peer, turn: usize, clock: &Clock) -> Self {
        let path = peer.path.as_ref();
        let silent_path = path.filter(|_| self.is_path_silent);

        let forwarding = async { probe::is_answered(path?.source, path?.range.broadcast(), Some(1), clock).await.ok() };
        let gateway = async { Some(probe::reaches(silent_path?.source, silent_path?.gateway(), clock).await) };
        let icmp = async { Some(probe::passes_icmp(silent_path.map(|_| peer.address)?, clock).await) };
        let pod = async {
            let path = path.filter(|_| self.failures > 0)?;
            let probes: Vec<_> = path.sample(turn).map(|pod| probe::reaches(path.source, pod, clock)).collect();
            Some(join_all(probes).await.contains(&true))
        };
        let sentinel = async {
            let previous = if let Sentinel::Answered(address) = self.sentinel { Some(address) } else { None };
            let address = path?.sentinel(previous, turn)?;
            Some((address, probe::refuses_datagram(path?.source, address, clock).await))
        };

        let (node, forwarding, gateway, icmp, pod, sentinel) =
            tokio::join!(answers(peer.address, clock), forwarding, gateway, icmp, pod, sentinel);
        self.after(Answers { node, forwarding, gateway, icmp, pod, sentinel })
    }

    fn after(self, answers: Answers) -> Self {
        let is_path_silent = answers.forwarding == Some(false);
        let passes_icmp = answers.icmp == Some(true);
        let lacks_gateway = answers.gateway != Some(true);
        // A path that has never answered may lead through a firewall, so it takes both signs.
        let is_confirmed = if self.has_forwarded { passes_icmp || lacks_gateway } else { passes_icmp && lacks_gateway };

        // A sentinel that is silent while another pod answers is no longer one.
        let is_refuted = answers.pod == Some(true);
        let is_expected =
            |address| !is_refuted && [Sentinel::Any, Sentinel::Answered(address)].contains(&self.sentinel);
        let sentinel = answers.sentinel.filter(|(address, has_answered)| *has_answered || is_expected(*address));
        let is_filtered = sentinel.is_some_and(|(_, has_answered)| !has_answered);

        let is_down = self.has_answered && !answers.node;
        let has_failed = (is_down || is_filtered || (is_path_silent && is_confirmed)) && !is_refuted;

        Self {
            has_answered: self.has_answered || answers.node,
            // A failure of ARP looks like an answer to the probe of forwarding.
            has_forwarded: self.has_forwarded || (answers.node && answers.forwarding == Some(true)),
            is_path_silent,
            sentinel: sentinel.map_or(Sentinel::None, |(address, _)| Sentinel::Answered(address)),
            failures: if has_failed { self.failures.saturating_add(1).min(FAILURES_TO_AVOID) } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    use super::*;

    fn answered(by: &str) -> Answers {
        let has = |probe| Some(by.contains(probe));
        Answers {
            node: by.contains("node"),
            forwarding: has("forwarding"),
            gateway: has("gateway"),
            icmp: has("icmp"),
            pod: has("pod"),
            sentinel: None,
        }
    }

    #[test]
    fn a_silent_pod_counts_only_if_it_has_answered_and_no_other_does() {
        let round = |by, pod: u8, has_answered| Answers {
            sentinel: Some((IpAddr::from([10, 0, 0, pod]), has_answered)),
            ..answered(by)
        };
        let healthy = Health::default().after(round("node forwarding", 1, true));
        let is_avoided = |start: Health, answers| start.after(answers).after(answers).after(answers).is_avoided();

        assert!(is_avoided(healthy, round("node forwarding", 1, false)));
        assert!(is_avoided(Health::FAILED, round("node forwarding", 1, false)), "the witnesses are not overruled");
        assert!(!is_avoided(healthy, round("node forwarding pod", 1, false)));
        assert!(!is_avoided(healthy, round("node forwarding", 2, false)), "it may have a firewall of its own");
        assert!(!is_avoided(healthy, answered("node forwarding")), "a policy may isolate it");

        let refuted = healthy.after(round("node forwarding pod", 1, false));
        assert!(!is_avoided(refuted, round("node forwarding", 1, false)), "it has lost its own network");
    }

    #[test]
    fn every_open_pod_gets_its_turn() {
        let address = |byte: u8| IpAddr::from([10, 0, 0, byte]);
        let pods = (1..=30).map(|byte| PeerPod { may_be_isolated: byte > 20, address: address(byte) });
        let path = PodPath::new(IpAddr::from([10, 0, 1, 0]), "10.0.0.0/24".parse().unwrap(), pods).unwrap();
        let open: BTreeSet<IpAddr> = (1..=20).map(address).collect();

        assert_eq!(path.sample(0).count(), PODS_MAX);
        assert_eq!((5..8).flat_map(|turn| path.sample(turn)).collect::<BTreeSet<_>>(), open);
        assert_eq!((5..25).filter_map(|turn| path.sentinel(None, turn)).collect::<BTreeSet<_>>(), open);
        assert_eq!(path.sentinel(Some(address(3)), 9), Some(address(3)), "one that answers stays");
    }

    #[test]
    fn the_only_open_pod_among_isolated_ones_is_no_sentinel() {
        let has_sentinel = |isolation: &[bool]| {
            let pod =
                |(byte, &may_be_isolated)| PeerPod { may_be_isolated, address: Ipv4Addr::new(10, 0, 0, byte).into() };
            let path = PodPath::new(
                IpAddr::from([10, 0, 1, 0]),
                "10.0.0.0/24".parse().unwrap(),
                (1..).zip(isolation).map(pod),
            );
            path.unwrap().sentinel(None, 0).is_some()
        };

        assert!(has_sentinel(&[false]));
        assert!(has_sentinel(&[false, false, true]));
        assert!(!has_sentinel(&[false, true]));
        assert!(!has_sentinel(&[true]));
    }

    #[test]
    fn a_peer_is_avoided_only_when_silence_is_confirmed() {
        let healthy = answered("node forwarding");

        // Whether it is avoided if it has worked before, and if it never has.
        for (case, by, expected) in [
            ("machine off", "", [true, false]),
            ("tunnel blocked", "node icmp", [true, true]),
            ("tunnel and ICMP blocked", "node", [true, false]),
            ("forwarding off", "node gateway icmp", [true, false]),
            ("ICMP filtered, pods isolated", "node gateway", [false, false]),
            ("ICMP rate-limited", "node gateway icmp pod", [false, false]),
            ("agent's backlog full", "forwarding pod", [false, false]),
            ("release without a gateway address, pods isolated", "node forwarding icmp", [false, false]),
        ] {
            let second = [Health::default().after(healthy), Health::default()]
                .map(|start| start.after(answered(by)).after(answered(by)));
            let third = second.map(|health| health.after(answered(by)));

            assert_eq!(second.map(Health::is_avoided), [false; 2], "{case}");
            assert_eq!(third.map(Health::is_avoided), expected, "{case}");
            assert_eq!(third.map(|health| health.after(healthy).is_avoided()), [false; 2], "{case}");
        }
    }
}
