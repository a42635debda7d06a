//! Decides when a node gives up its direct routes for VXLAN. Pure.
//!
//! A cloud that checks addresses does so at each machine's port, so the affected node reaches none of its direct peers.
//! That node labels itself, which every version of the agent and of the members obeys, at both ends of a path. The
//! label stays until an administrator removes it, so paths do not flap.
//!
//! While any direct path works, the node keeps them all, because VXLAN may be blocked. For the same reason it takes the
//! label back if the tunnel does no better, since a strict firewall can make a working path look blocked.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// Rounds in a row with the same result before the label is set or taken back. A peer may be slow to learn of a change.
const ROUNDS_TO_ACT: u32 = 4;

/// What a round of probes has found on one kind of path.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) working: BTreeSet<Ipv4Addr>,
    /// These have failed several probes in a row.
    pub(super) blocked: BTreeSet<Ipv4Addr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    SetLabel,
    RemoveLabel,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Watching,
    /// The label is set, and none of these peers has answered through the tunnel.
    Trial(BTreeSet<Ipv4Addr>),
    /// The label was taken back, and is not set again while the agent runs.
    Abandoned,
}

#[derive(Debug, Default)]
pub(super) struct Fallback {
    phase: Phase,
    bad_rounds: u32,
}

impl Fallback {
    /// Repeats an action until [`Fallback::done`]. `is_labelled`: the Node has the label, with any value.
    pub(super) fn next(&mut self, direct: &Round, tunnelled: &Round, is_labelled: bool) -> Option<Action> {
        let wanted = match &self.phase {
            Phase::Watching => {
                (!is_labelled && direct.working.is_empty() && !direct.blocked.is_empty()).then_some(Action::SetLabel)
            }
            Phase::Trial(peers) if !peers.is_disjoint(&tunnelled.working) => {
                self.phase = Phase::Watching;
                None
            }
            Phase::Trial(peers) => (!peers.is_disjoint(&tunnelled.blocked)).then_some(Action::RemoveLabel),
            Phase::Abandoned => None,
        };
        self.bad_rounds = if wanted.is_some() { self.bad_rounds.saturating_add(1) } else { 0 };
        wanted.filter(|_| self.bad_rounds >= ROUNDS_TO_ACT)
    }

    pub(super) fn done(&mut self, action: Action, direct: &Round) {
        self.bad_rounds = 0;
        self.phase = match action {
            Action::SetLabel => Phase::Trial(direct.blocked.clone()),
            Action::RemoveLabel => Phase::Abandoned,
        };
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.phase == Phase::Abandoned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(working: &[u8], blocked: &[u8]) -> Round {
        let peers = |all: &[u8]| all.iter().map(|last| Ipv4Addr::new(10, 0, 0, *last)).collect();
        Round { working: peers(working), blocked: peers(blocked) }
    }

    /// The actions of 20 equal rounds.
    fn actions(fallback: &mut Fallback, direct: &Round, tunnelled: &Round, is_labelled: bool) -> Vec<Action> {
        let step = |_| fallback.next(direct, tunnelled, is_labelled).inspect(|action| fallback.done(*action, direct));
        (0..20).filter_map(step).collect()
    }

    #[test]
    fn a_working_direct_path_or_a_label_prevents_the_fallback() {
        let (mut fallback, none) = (Fallback::default(), Round::default());
        assert_eq!(actions(&mut fallback, &round(&[1], &[2]), &none, false), []);
        assert_eq!(actions(&mut fallback, &none, &none, false), [], "all peers are down");
        assert_eq!(actions(&mut fallback, &round(&[], &[1, 2]), &none, true), []);
        for _ in 0..20 {
            assert_eq!(fallback.next(&round(&[], &[1]), &none, false), None);
            assert_eq!(fallback.next(&round(&[2], &[1]), &none, false), None);
        }
    }

    #[test]
    fn the_label_stays_once_the_tunnel_has_worked() {
        let (mut fallback, none) = (Fallback::default(), Round::default());
        assert_eq!(actions(&mut fallback, &round(&[], &[1, 2]), &none, false), [Action::SetLabel]);
        assert_eq!(actions(&mut fallback, &none, &round(&[1], &[2]), true), []);
        assert_eq!(actions(&mut fallback, &none, &round(&[], &[1, 2]), true), []);
    }

    #[test]
    fn a_blocked_tunnel_is_tried_once() {
        let (mut fallback, none, blocked) = (Fallback::default(), Round::default(), round(&[], &[1]));
        assert_eq!(actions(&mut fallback, &blocked, &none, false), [Action::SetLabel]);
        assert_eq!(actions(&mut fallback, &none, &round(&[7], &[1]), true), [Action::RemoveLabel]);
        assert_eq!(actions(&mut fallback, &blocked, &none, false), []);
    }
}
