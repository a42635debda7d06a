//! Decides when a worker uses the volumes that the previous agent left, because setting them up needs the API.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Api;

use super::Worker;
use crate::pod::memory::VolumeState;
use crate::runtime::PodObservation;

const API_TIMEOUT: Duration = Duration::from_secs(3);

impl Worker {
    pub(super) fn is_offline(&self) -> bool {
        self.has_lost_api || self.shared.is_offline()
    }

    /// Only an outage excuses a failed setup, and only for a pod that has already run on its volumes.
    pub(super) async fn check_api(&mut self, observed: &PodObservation) {
        let has_run = !observed.containers.is_empty() && observed.sandboxes.iter().any(|sandbox| sandbox.ready);
        let has_failed = matches!(self.memory.volumes, VolumeState::Failed { .. });
        if self.runner.host.is_none() || !(self.has_lost_api || (has_run && has_failed)) {
            return;
        }

        let api: Api<Node> = Api::all(self.runner.client.clone());
        let answer = self.runner.env.clock.timeout(API_TIMEOUT, Box::pin(api.get(&self.runner.config.name))).await;
        self.has_lost_api = match answer {
            Ok(Ok(_)) => false,
            Ok(Err(kube::Error::Api(status))) => status.code >= 500,
            Ok(Err(_)) | Err(_) => true,
        };
    }
}
