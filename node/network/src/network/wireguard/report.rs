//! What the node reports about WireGuard on its Node: its public keys and networks, and the condition `WireGuardReady`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use quorate_api::quorate::network::{WIREGUARD_KEYS_ANNOTATION, WIREGUARD_NETWORKS_ANNOTATION};
use quorate_env::Clock;
use serde_json::json;
use tokio::sync::watch;

use super::keeper::Status;
use super::plan::{Peer, Plan};
use super::{ENCRYPT_ANNOTATION, PORT, Plans};
use crate::network::liveness::answers;
use crate::network::tunnel_check::{self, PERIOD, Probes, WRITE_LIMIT};
use crate::proxy::nft;

const CONDITION: &str = "WireGuardReady";
/// Between two writes of the annotations.
const WRITE_PAUSE: Duration = Duration::from_millis(500);
/// In the refusal of a key that another node has, as after a machine was cloned.
const KEY_TAKEN: &str = "not allowed to publish the WireGuard key of";
/// Peers or ranges that one message names.
const MAX_NAMED: usize = 8;

#[derive(Clone)]
pub(super) struct Reporter {
    pub(super) node: String,
    pub(super) api: Api<Node>,
    pub(super) demands_encryption: bool,
    pub(super) plans: Plans,
    pub(super) status: watch::Receiver<Option<Status>>,
    /// Asks the keeper for a new key.
    pub(super) is_key_taken: Arc<AtomicBool>,
    pub(super) clock: Clock,
}

impl Reporter {
    fn current(&mut self) -> Option<(Plan, Status)> {
        self.plans.borrow_and_update().clone().zip(self.status.borrow_and_update().clone())
    }

    async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.plans.changed() => {}
            Ok(()) = self.status.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Never returns.
    pub(super) async fn keep_annotations(mut self) {
        let (mut networks, mut refused) = (Vec::new(), None);
        loop {
            let demands = self.demands_encryption;
            let differs = |(plan, status): &(Plan, Status)| {
                plan.published_keys != status.keys || plan.published_demand != demands || networks != status.networks
            };
            let Some((_, status)) = self.current().filter(differs) else {
                self.changed().await;
                continue;
            };
            let annotations = json!({
                WIREGUARD_KEYS_ANNOTATION: with_commas(&status.keys),
                WIREGUARD_NETWORKS_ANNOTATION: with_commas(&status.networks),
                ENCRYPT_ANNOTATION: demands.then_some("true"),
            });
            let (patch, params) =
                (Patch::Merge(json!({"metadata": {"annotations": annotations}})), PatchParams::default());
            let written = self.clock.timeout(WRITE_LIMIT, self.api.patch(&self.node, &params, &patch)).await;
            match written {
                Ok(Ok(_)) => networks = status.networks,
                Ok(Err(error)) if error.to_string().contains(KEY_TAKEN) && refused.as_ref() != Some(&status.keys) => {
                    tracing::warn!(%error, "another node has this WireGuard key; creating a new one");
                    refused = Some(status.keys);
                    self.is_key_taken.store(true, Ordering::Relaxed);
                }
                Ok(Err(error)) => tracing::debug!(%error, "cannot publish the WireGuard key; retrying"),
                Err(_elapsed) => {}
            }
            self.clock.sleep(WRITE_PAUSE).await;
        }
    }

    /// Never returns.
    pub(super) async fn keep_condition(mut self) {
        // A published key is the sign of an earlier run's condition.
        let had_keys = self
            .plans
            .wait_for(Option::is_some)
            .await
            .map(|plan| plan.iter().any(|plan| !plan.published_keys.is_empty()));
        let mut reported = had_keys.unwrap_or_default().then(|| ("", String::new()));
        let mut probes = Probes::default();
        loop {
            let next = self.clock.now() + PERIOD;
            let wanted = match self.current().filter(|(plan, _)| plan.is_active()) {
                Some((plan, status)) => {
                    let targets = plan.peers.iter().filter(|peer| is_probed(peer)).map(|peer| peer.address).collect();
                    let fails = |address: Ipv4Addr| {
                        let clock = self.clock.clone();
                        async move { !answers(address, &clock).await }
                    };
                    Some(verdict(&plan, &status, &probes.round(&targets, fails).await))
                }
                None if reported.is_none() => {
                    self.changed().await;
                    continue;
                }
                None => None,
            };
            if wanted != reported {
                let condition = match &wanted {
                    Some((reason, message)) => {
                        let is_ready = matches!(*reason, "Kernel" | "Userspace");
                        tunnel_check::condition(CONDITION, is_ready, reason, message, &self.clock)
                    }
                    None => json!({"type": CONDITION, "$patch": "delete"}),
                };
                if tunnel_check::write(&self.api, &self.node, condition, &self.clock).await {
                    reported = wanted;
                }
            }
            self.clock.sleep_until(next).await;
        }
    }
}

fn with_commas(items: &[impl ToString]) -> Option<String> {
    (!items.is_empty()).then(|| items.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

fn is_probed(peer: &Peer) -> bool {
    peer.is_ready && peer.endpoint.is_some() && !peer.keys.is_empty()
}

/// The reason and message of the condition. `silent` holds the addresses that fail their probes. Pure.
fn verdict(plan: &Plan, status: &Status, silent: &BTreeSet<Ipv4Addr>) -> (&'static str, String) {
    let named = |is: &dyn Fn(&Peer) -> bool| {
        let names = nft::list(plan.peers.iter().filter(|peer| is(peer)).map(|peer| &peer.name).take(MAX_NAMED));
        Some(names).filter(|names| !names.is_empty())
    };
    if let Some(failure) = &status.failure {
        ("SetupFailed", failure.clone())
    } else if let Some(names) = named(&|peer| silent.contains(&peer.address)) {
        let message = format!(
            "no answer through WireGuard from {names}, so traffic to them is dropped; if they are running, allow UDP \
             port {PORT} in both directions"
        );
        ("UDPBlocked", message)
    } else if let Some(names) = named(&|peer| peer.is_ready && peer.keys.is_empty()) {
        let message = format!(
            "no WireGuard key of their own is published by {names}, so traffic to them is dropped; run this version of \
             Quorate there"
        );
        ("PeerWithoutKey", message)
    } else if !plan.conflicts.is_empty() {
        let ranges = nft::list(plan.conflicts.iter().take(MAX_NAMED));
        let message = format!(
            "the pods of another cluster at {ranges} cannot be reached, since this cluster uses these addresses itself; \
             give that cluster another --cluster-cidr"
        );
        ("RangeConflict", message)
    } else if status.is_in_kernel {
        ("Kernel", "the kernel's WireGuard is set up, and no peer fails its probes".to_owned())
    } else {
        ("Userspace", "WireGuard runs in the agent, since the kernel has none, and no peer fails its probes".to_owned())
    }
}
