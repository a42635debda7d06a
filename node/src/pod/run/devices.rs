//! A pod's devices at three points of its life: before its sandbox, before each container, and after its end.

use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use quorate_node_network::events::Level;

use super::{Outcome, PodRunner, Situation};
use crate::plugins::devices::{Devices, Edits};
use crate::proto;
use crate::runtime::Runtime;

/// How long a cause that often passes at once is waited for without an event.
const QUIET_WAIT: Duration = Duration::from_secs(2);
/// Older plugins name their CDI devices in annotations with this prefix.
const CDI_ANNOTATION: &str = "cdi.k8s.io/";

impl PodRunner {
    /// The error is the outcome of the attempt to create a sandbox.
    pub(super) async fn prepare_devices(&self, at: &Situation) -> Result<(), Outcome> {
        if !Devices::may_concern(&at.pod) {
            return Ok(());
        }
        let (mut changes, deadline) = (self.devices.changes(), self.env.clock.now() + QUIET_WAIT);
        loop {
            let Err(error) = self.devices.prepare(&at.pod, &at.ending).await else { return Ok(()) };
            if at.ending.is_cancelled() {
                return Err(Outcome::Done);
            }
            let left = deadline.saturating_duration_since(self.env.clock.now());
            if error.is_transient() && !left.is_zero() && self.env.clock.timeout(left, changes.changed()).await.is_ok()
            {
                continue;
            }
            let (reason, message) = if error.is_about_plugin() {
                ("FailedAllocateDevices", format!("Failed to allocate devices: {error}"))
            } else {
                ("FailedPrepareDynamicResources", format!("Failed to prepare dynamic resources: {error}"))
            };
            self.events.pod(&at.pod, Level::Warning, reason, message.clone());
            return Err(Outcome::SandboxFailed { message, reserved: false });
        }
    }

    /// The error is the text of the container's waiting state.
    pub(super) async fn device_edits(&self, at: &Situation, spec: &Container) -> Result<Edits, String> {
        let edits = self.devices.start_container(&at.pod, spec, &at.ending).await.map_err(|error| error.to_string())?;
        let annotated =
            edits.annotations.iter().find(|(key, _)| key.starts_with(CDI_ANNOTATION)).map(|(_, names)| names);
        if let (Some(device), Runtime::Cri(runtime)) = (edits.cdi_devices.first().or(annotated), &self.runtime)
            && !runtime.has_cdi().await.map_err(|error| error.to_string())?
        {
            return Err(format!(
                "the container needs the CDI device {device}, but the runtime would ignore it; install containerd 2, or 1.7 \
                 with enable_cdi = true"
            ));
        }
        Ok(edits)
    }

    /// The error is the outcome of the pod's teardown.
    pub(super) async fn release_devices(&self, at: &Situation) -> Result<(), Outcome> {
        self.devices.release(&at.key().uid).await.map_err(|error| {
            let message = format!("Failed to unprepare dynamic resources: {error}");
            self.events.pod(&at.pod, Level::Warning, "FailedUnprepareDynamicResources", message.clone());
            Outcome::Failed { message }
        })
    }
}

/// Adds all but the variables. The pod's own mounts and the node's annotations win.
pub(super) fn apply(edits: Edits, container: &mut proto::ContainerConfig) {
    for (container_path, mount) in edits.mounts {
        if container.mounts.iter().all(|own| own.container_path != container_path) {
            let (host_path, readonly) = (mount.host_path, mount.read_only);
            container.mounts.push(proto::Mount { container_path, host_path, readonly, ..Default::default() });
        }
    }
    for (container_path, node) in edits.device_nodes {
        container.devices.push(proto::Device {
            container_path,
            host_path: node.host_path,
            permissions: node.permissions,
        });
    }
    for (key, value) in edits.annotations {
        container.annotations.entry(key).or_insert(value);
    }
    container.cdi_devices = edits.cdi_devices.into_iter().map(|name| proto::CdiDevice { name }).collect();
}
