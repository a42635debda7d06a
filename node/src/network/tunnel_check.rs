//! Notices a firewall that drops VXLAN: a node answers at its own address, but not at its address in the tunnel. The node's
//! condition names those peers, since nothing else shows why pods cannot reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use quorate_env::Clock;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::liveness::answers;
use super::vxlan::PORT;

const CONDITION: &str = "VXLANBlocked";
const PERIOD: Duration = Duration::from_secs(2);
const WRITE_LIMIT: Duration = Duration::from_secs(5);
/// A peer that has just started needs a moment for its end of the tunnel.
const FAILURES_TO_REPORT: u32 = 4;
/// Each round probes so many peers in turn, and at most so many that have failed.
const PEERS_PER_ROUND: usize = 8;

/// The inner address of each peer, by its outer one.
pub(crate) type Peers = BTreeMap<Ipv4Addr, Ipv4Addr>;

/// Never returns. A node that has had no peer gets no condition.
pub(super) async fn run(node: String, api: Api<Node>, peers: watch::Receiver<Peers>, clock: Clock) {
    let (mut failures, mut reported, mut turn) = (BTreeMap::<Ipv4Addr, u32>::new(), None::<BTreeSet<_>>, 0_usize);
    loop {
        let (next, peers) = (clock.now() + PERIOD, peers.borrow().clone());
        failures.retain(|peer, _| peers.contains_key(peer));
        let in_turn = peers.keys().cycle().skip(turn.checked_rem(peers.len()).unwrap_or(0)).take(PEERS_PER_ROUND);
        let chosen: BTreeSet<Ipv4Addr> = in_turn.chain(failures.keys().take(PEERS_PER_ROUND)).copied().collect();
        turn = turn.wrapping_add(PEERS_PER_ROUND);
        let probes: Vec<_> = chosen.iter().map(|peer| is_blocked(*peer, peers[peer], clock.clone())).collect();
        for (peer, is_blocked) in chosen.into_iter().zip(join_all(probes).await) {
            if is_blocked {
                *failures.entry(peer).or_default() += 1;
            } else {
                failures.remove(&peer);
            }
        }
        let blocked = failures.iter().filter(|(_, count)| **count >= FAILURES_TO_REPORT).map(|(peer, _)| *peer);
        let blocked: BTreeSet<Ipv4Addr> = blocked.take(PEERS_PER_ROUND).collect();
        if reported.as_ref().map_or(!peers.is_empty(), |last| *last != blocked) {
            let patch = Patch::Strategic(json!({"status": {"conditions": [condition(&blocked, &clock)]}}));
            let written = clock.timeout(WRITE_LIMIT, api.patch_status(&node, &PatchParams::default(), &patch)).await;
            if matches!(written, Ok(Ok(_))) {
                if !blocked.is_empty() {
                    tracing::warn!(nodes = ?blocked, "VXLAN is blocked; allow UDP port {PORT} between all nodes");
                }
                reported = Some(blocked);
            }
        }
        clock.sleep_until(next).await;
    }
}

async fn is_blocked(outer: Ipv4Addr, inner: Ipv4Addr, clock: Clock) -> bool {
    !answers(inner, &clock).await && answers(outer, &clock).await
}

fn condition(blocked: &BTreeSet<Ipv4Addr>, clock: &Clock) -> Value {
    let (status, reason, message) = if blocked.is_empty() {
        ("False", "PeersAnswer", "no node that answers directly fails to answer through VXLAN".to_owned())
    } else {
        let nodes = blocked.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let message = format!(
            "the nodes at {nodes} answer directly but not through VXLAN, so their pods cannot be reached; \
             allow UDP port {PORT} in both directions"
        );
        ("True", "UDPBlocked", message)
    };
    let now = quorate_api::time::Time::from_timestamp(clock.wall());
    json!({
        "type": CONDITION, "status": status, "reason": reason, "message": message,
        "lastHeartbeatTime": now, "lastTransitionTime": now,
    })
}
