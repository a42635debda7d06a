//! What the runtime must have before it is asked for a pod's sandbox.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_env::blocking;
use quorate_node_network::events::Level;

use super::{PodRunner, Situation};
use crate::containerd::state;
use crate::pod::config::{ConfigError, user_namespace, wants_strict_groups};
use crate::pod_spec::{PodKey, host_network};
use crate::proto::UserNamespace;
use crate::runtime::Runtime;

const NETWORK_POLL: Duration = Duration::from_secs(1);

impl PodRunner {
    /// Waits for a CNI configuration: containerd cannot stop a sandbox that it began without one, so the pod could not be
    /// deleted. Returns false if the pod ends meanwhile. The error is a text for an event.
    pub(super) async fn prepare_sandbox(&self, at: &Situation, handler: &str) -> Result<bool, String> {
        let Runtime::Cri(runtime) = &self.runtime else { return Ok(true) };
        let mut is_reported = false;
        let features = loop {
            let features = runtime.features().await.map_err(|error| error.to_string())?;
            if features.has_network || host_network(&at.pod) {
                break features;
            }
            if !std::mem::replace(&mut is_reported, true) {
                let message = "network is not ready: the node's Ready condition says why";
                self.events.pod(&at.pod, Level::Warning, "NetworkNotReady", message);
            }
            if at.ending.run_until_cancelled(self.env.clock.sleep(NETWORK_POLL)).await.is_none() {
                return Ok(false);
            }
        };
        if wants_strict_groups(&at.pod) && !features.strict_groups {
            return Err("supplementalGroupsPolicy: Strict needs containerd 2.0 or later".to_owned());
        }
        if user_namespace::is_wanted(&at.pod) {
            if features.user_namespaces.get(handler) != Some(&true) {
                let needs = "it needs containerd 2.0 or later, and a handler with runc 1.2 or later";
                return Err(format!("{}; {needs}", ConfigError::NoUserNamespace));
            }
            if !state::is_reachable(&self.config).await {
                let cause = "the node could not mount containerd's state below /run; see the node's log";
                return Err(format!("a pod with hostUsers: false cannot reach its root file system: {cause}"));
            }
            let (pods, own) = (self.config.pods_dir(), self.config.pod_dir(&at.key().uid));
            let allocated = blocking(move || user_namespace::allocate(&pods, &own)).await;
            allocated.map_err(|error| format!("cannot allocate a user namespace: {error}"))?;
        }
        Ok(true)
    }

    pub(super) async fn user_namespace(&self, pod: &Pod) -> Result<Option<UserNamespace>, String> {
        if self.host.is_none() || !user_namespace::is_wanted(pod) {
            return Ok(None);
        }
        let directory = self.config.pod_dir(&PodKey::of(pod).uid);
        blocking(move || user_namespace::recorded(&directory)).await.map_err(|error| error.to_string())
    }
}
