//! Lets several hubs answer the same node. Pure.
//!
//! A node's Lease holds one answer at a time, and a hub refuses the claims of other hubs' workloads. So one hub could
//! starve the Leases of another. Hubs that see each other's answers take turns by the request's sequence number; the node
//! repeats a refused claim every second. To leave a request unanswered is always safe.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::fencing::arbiter::Request;

/// A hub that has answered none of so many requests loses its turn. It also bounds the number of hubs.
const WINDOW: u8 = 8;

/// The part of a stored answer that says who answered which request.
#[derive(Deserialize)]
pub(super) struct Signature {
    pub hub: String,
    pub session: u64,
    pub sequence: u64,
}

/// Of one node.
#[derive(Default)]
pub(super) struct Turns {
    /// Session and sequence of the last request seen.
    seen: Option<(u64, u64)>,
    /// The same of each other hub's last answer.
    others: BTreeMap<String, (u64, u64)>,
}

impl Turns {
    /// Takes each version of the node's Lease. Heartbeats and answers change it too, and are no new request.
    pub(super) fn is_due(&mut self, hub: &str, request: &Request, answer: Option<Signature>) -> bool {
        if let Some(answer) = answer.filter(|answer| answer.hub != hub && self.others.len() < WINDOW.into()) {
            self.others.insert(answer.hub, (answer.session, answer.sequence));
        }
        self.others.retain(|_, (session, sequence)| {
            *session == request.session && request.sequence.abs_diff(*sequence) <= WINDOW.into()
        });
        let id = (request.session, request.sequence);
        let position = self.others.keys().filter(|other| other.as_str() < hub).count() as u64;
        let has_turn = request.sequence % (self.others.len() as u64 + 1) == position;
        // A request without claims releases the Leases of every hub, and is not repeated.
        self.seen.replace(id) != Some(id) && (has_turn || request.claims.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::fencing::arbiter::Claim;

    /// The hubs that answer each request.
    fn answers(hubs: &mut [(&str, Turns)], sequences: Range<u64>, has_claim: bool) -> Vec<String> {
        let (namespace, workload, decision) = Default::default();
        let claim = Claim { namespace, workload, decision, epoch: 1, live: true, receipt: 0 };
        let mut all = Vec::new();
        for sequence in sequences {
            let request = Request { session: 1, sequence, claims: Vec::from_iter(has_claim.then(|| claim.clone())) };
            let due: Vec<&str> =
                hubs.iter_mut().filter_map(|(hub, turns)| turns.is_due(hub, &request, None).then_some(*hub)).collect();
            for (hub, turns) in hubs.iter_mut() {
                for author in &due {
                    let answer = Signature { hub: (*author).to_owned(), session: 1, sequence };
                    assert!(!turns.is_due(hub, &request, Some(answer)));
                }
            }
            all.push(due.concat());
        }
        all
    }

    #[test]
    fn hubs_take_turns_only_while_others_answer() {
        let mut hubs = ["a", "b", "c"].map(|hub| (hub, Turns::default()));
        assert_eq!(answers(&mut hubs[..1], 1..4, true), ["a", "a", "a"]);
        assert_eq!(answers(&mut hubs[..2], 4..8, true), ["ab", "b", "a", "b"]);
        assert_eq!(answers(&mut hubs, 8..15, true)[4..], ["a", "b", "c"]);
        assert_eq!(answers(&mut hubs, 15..16, false), ["abc"]);
        assert_eq!(answers(&mut hubs[..1], 16..27, true), ["", "", "a", "", "", "a", "", "", "a", "a", "a"]);
    }
}
