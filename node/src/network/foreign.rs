//! NetworkPolicies for pods that another CNI plugin connects.
//!
//! No call of that plugin passes the agent, so a pod's worker reports the sandbox's addresses before it starts a container,
//! and takes them back once the sandbox has stopped.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use quorate_env::Clock;
use tokio::sync::Mutex;

use super::dataplane::Stopped;
use super::enforcer::Enforcer;
use super::host_firewall;
use crate::policy::engine::Sandbox;
use crate::runtime;

const BRIDGE_SETTINGS: &str = "/proc/sys/net/bridge";

#[derive(Debug, Clone)]
pub(crate) struct ForeignPods {
    enforcer: Enforcer,
    /// The id of the sandbox that has each address. The plugin may give an address out again before its release here.
    owners: Arc<Mutex<BTreeMap<String, String>>>,
}

/// One for each address of the sandbox.
pub(super) fn bindings(sandbox: &runtime::Sandbox) -> impl Iterator<Item = (String, Sandbox)> {
    let pod = (sandbox.namespace.clone(), sandbox.name.clone());
    sandbox.ips.iter().map(move |ip| (ip.to_string(), Sandbox { pod: pod.clone(), addresses: vec![*ip] }))
}

impl ForeignPods {
    pub(super) fn new(enforcer: Enforcer, running: &[runtime::Sandbox]) -> Self {
        let owners = running.iter().flat_map(|it| it.ips.iter().map(|ip| (ip.to_string(), it.id.clone())));
        Self { enforcer, owners: Arc::new(Mutex::new(owners.collect())) }
    }

    /// Returns when the policies of the sandbox's pod are in force.
    pub(crate) async fn isolate(&self, sandbox: &runtime::Sandbox) -> Result<(), Stopped> {
        for (address, binding) in bindings(sandbox).collect::<Vec<_>>() {
            self.owners.lock().await.insert(address.clone(), sandbox.id.clone());
            self.enforcer.attach(address, binding).await?;
        }
        Ok(())
    }

    pub(crate) async fn release(&self, sandbox_id: &str) {
        // Held throughout, so that the next owner's attachment comes after this.
        let mut owners = self.owners.lock().await;
        let released: Vec<_> = owners.extract_if(.., |_, owner| owner == sandbox_id).collect();
        for (address, _) in released {
            // It fails only while the agent stops.
            let _stopped = self.enforcer.detach(address).await;
        }
    }
}

pub(crate) fn can_filter_bridges() -> bool {
    Path::new(BRIDGE_SETTINGS).exists()
}

/// Sends the traffic within a bridge through the hooks of the IP tables. Many plugins connect a node's pods by one.
pub(super) async fn filter_bridges(clock: &Clock) {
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
        tracing::warn!(
            %error,
            "cannot turn br_netfilter on; if the CNI plugin uses a bridge, NetworkPolicies and Services do not work \
             between the pods of this node"
        );
    }
}
