//! NetworkPolicies for pods that another CNI plugin connects.
//!
//! No call of that plugin passes the agent, so a pod's worker reports the sandbox's addresses before it starts a container,
//! and takes them back once the sandbox has stopped.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use quorate_env::Clock;
use tokio::sync::Mutex;

use super::dataplane::Stopped;
use super::enforcer::Enforcer;
use super::host_firewall;
use crate::events::{Level, Recorder, node_reference};
use crate::policy::engine::Sandbox;

const BRIDGE_SETTINGS: &str = "/proc/sys/net/bridge";

/// Far more than stop while one container's start is under way.
const RELEASED_MAX: usize = 1024;

/// A sandbox that another plugin has connected, as the container runtime reports it.
#[derive(Debug, Clone)]
pub struct ForeignSandbox {
    pub id: String,
    pub namespace: String,
    pub name: String,
    pub ips: Vec<IpAddr>,
}

#[derive(Debug, Clone)]
pub struct ForeignPods {
    enforcer: Enforcer,
    /// Held while a command is sent, so that the enforcer sees the changes of an address in this order.
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The id of the sandbox that has each address. The plugin may give an address out again before its release here.
    owners: BTreeMap<String, String>,
    /// A container's start can outlast its sandbox, and must not take the address from the next owner.
    released: VecDeque<String>,
}

/// One for each address of the sandbox.
pub(super) fn bindings(sandbox: &ForeignSandbox) -> impl Iterator<Item = (String, Sandbox)> {
    let pod = (sandbox.namespace.clone(), sandbox.name.clone());
    sandbox.ips.iter().map(move |ip| (ip.to_string(), Sandbox { pod: pod.clone(), addresses: vec![*ip] }))
}

impl ForeignPods {
    pub(super) fn new(enforcer: Enforcer, running: &[ForeignSandbox]) -> Self {
        let owners = running.iter().flat_map(|it| it.ips.iter().map(|ip| (ip.to_string(), it.id.clone())));
        Self { enforcer, state: Arc::new(Mutex::new(State { owners: owners.collect(), ..State::default() })) }
    }

    /// Returns when the policies of the sandbox's pod are in force, or the sandbox has stopped.
    pub async fn isolate(&self, sandbox: &ForeignSandbox) -> Result<(), Stopped> {
        for (address, binding) in bindings(sandbox).collect::<Vec<_>>() {
            let revisions = self.enforcer.revisions(&binding.pod).await;
            let mut state = self.state.lock().await;
            if state.released.contains(&sandbox.id) {
                break;
            }
            state.owners.insert(address.clone(), sandbox.id.clone());
            let in_force = self.enforcer.begin_attach(address, binding, revisions).await?;
            drop(state);
            in_force.await.map_err(|_closed| Stopped)?;
        }
        Ok(())
    }

    pub async fn release(&self, sandbox_id: &str) {
        let mut state = self.state.lock().await;
        state.released.push_front(sandbox_id.to_owned());
        state.released.truncate(RELEASED_MAX);
        let released: Vec<_> = state.owners.extract_if(.., |_, owner| owner == sandbox_id).collect();
        for (address, _) in released {
            // It fails only while the agent stops.
            let _stopped = self.enforcer.detach(address).await;
        }
    }
}

pub fn can_filter_bridges() -> bool {
    Path::new(BRIDGE_SETTINGS).exists()
}

/// Sends the traffic within a bridge through the hooks of the IP tables. Many plugins connect a node's pods by one.
pub(super) async fn filter_bridges(node: &str, events: &Recorder, clock: &Clock) {
    let enable = async {
        if !can_filter_bridges() {
            host_firewall::run(clock, "modprobe", "br_netfilter").await?;
        }
        for family in ["iptables", "ip6tables"] {
            tokio::fs::write(format!("{BRIDGE_SETTINGS}/bridge-nf-call-{family}"), "1").await?;
        }
        Ok::<(), std::io::Error>(())
    };
    if let Err(error) = enable.await {
        let message = format!(
            "cannot turn br_netfilter on ({error}); if the CNI plugin uses a bridge, NetworkPolicies and Services do \
             not work between the pods of this node; load the module and restart the agent"
        );
        tracing::warn!("{message}");
        events.record(node_reference(node), Level::Warning, "BridgeNotFiltered", message);
    }
}
