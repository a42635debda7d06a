//! What the checks of direct routes, VXLAN and WireGuard share: rounds of probes, and the conditions of the Node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use quorate_api::condition;
use quorate_env::Clock;
use serde_json::{Value, json};

pub(super) const PERIOD: Duration = Duration::from_secs(2);
pub(super) const WRITE_LIMIT: Duration = Duration::from_secs(5);
/// A peer that has just started needs a moment for its end of the tunnel.
const FAILURES_TO_REPORT: u32 = 4;
/// Each round probes so many peers in turn, and at most so many that have failed.
const PEERS_PER_ROUND: usize = 8;

/// Probes a bounded number of peers in each round.
#[derive(Debug)]
pub(super) struct Probes<A> {
    /// By the peer's address.
    failures: BTreeMap<A, u32>,
    turn: usize,
}

impl<A> Default for Probes<A> {
    fn default() -> Self {
        Self { failures: BTreeMap::new(), turn: 0 }
    }
}

impl<A: Copy + Ord> Probes<A> {
    /// Returns some of the peers that have failed several probes in a row.
    pub(super) async fn round<F: Future<Output = bool>>(
        &mut self,
        peers: &BTreeSet<A>,
        fails: impl Fn(A) -> F,
    ) -> BTreeSet<A> {
        self.failures.retain(|peer, _| peers.contains(peer));
        let in_turn = peers.iter().cycle().skip(self.turn.checked_rem(peers.len()).unwrap_or(0)).take(PEERS_PER_ROUND);
        let chosen: BTreeSet<A> = in_turn.chain(self.failures.keys().take(PEERS_PER_ROUND)).copied().collect();
        self.turn = self.turn.wrapping_add(PEERS_PER_ROUND);
        let probes: Vec<_> = chosen.iter().map(|peer| fails(*peer)).collect();
        for (peer, has_failed) in chosen.into_iter().zip(join_all(probes).await) {
            if has_failed {
                *self.failures.entry(peer).or_default() += 1;
            } else {
                self.failures.remove(&peer);
            }
        }
        let failing = self.failures.iter().filter(|(_, count)| **count >= FAILURES_TO_REPORT).map(|(peer, _)| *peer);
        failing.take(PEERS_PER_ROUND).collect()
    }
}

pub(super) fn condition(kind: &str, status: bool, reason: &str, message: &str, clock: &Clock) -> Value {
    let now = quorate_api::time::Time::from_timestamp(clock.wall());
    let mut new = condition::new(kind, condition::status(status), reason, message, now);
    new["lastHeartbeatTime"] = now.into();
    new
}

/// Patches one condition of a Node, and returns whether that succeeded.
pub(super) async fn write(api: &Api<Node>, node: &str, condition: Value, clock: &Clock) -> bool {
    let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
    matches!(clock.timeout(WRITE_LIMIT, api.patch_status(node, &PatchParams::default(), &patch)).await, Ok(Ok(_)))
}
