//! What a pod's devices change in its status.

use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::Worker;

impl Worker {
    pub(super) fn report_devices(&self, pod: &Pod, is_gone: bool, shown: &mut PodStatus) {
        if is_gone {
            self.runner.devices.note_deleted(&self.key.uid);
        }
        if self.device_changes.is_none() {
            return;
        }
        self.runner.devices.report_health(pod, shown);
        // A final phase makes the control plane deallocate the pod's claims, so it waits until they are unprepared.
        let is_final = matches!(shown.phase.as_deref(), Some("Succeeded" | "Failed"));
        if is_final && self.runner.devices.holds_claims(&self.key.uid) {
            shown.phase =
                pod.status.as_ref().and_then(|status| status.phase.clone()).or_else(|| Some("Pending".to_owned()));
        }
    }
}
