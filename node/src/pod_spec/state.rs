//! What is known of a container apart from the runtime: why it did not start, its probes, its reported status.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    ErrImagePull,
    ErrImageNeverPull,
    InvalidImageName,
    CreateContainerConfigError,
    CreateContainerError,
    RunContainerError,
    PostStartHookError,
}

impl Cause {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ErrImagePull => "ErrImagePull",
            Self::ErrImageNeverPull => "ErrImageNeverPull",
            Self::InvalidImageName => "InvalidImageName",
            Self::CreateContainerConfigError => "CreateContainerConfigError",
            Self::CreateContainerError => "CreateContainerError",
            Self::RunContainerError => "RunContainerError",
            Self::PostStartHookError => "PostStartHookError",
        }
    }
}

/// What is known of one running container's health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeState {
    /// None: no startup probe has answered yet, or there is none (see [`ProbeState::started`]).
    pub startup: Option<bool>,
    pub readiness: Option<bool>,
    /// Set when the container must be ended, with the probe's kind (`liveness`, `startup`).
    pub failed: Option<&'static str>,
}

/// Whether the pod's status shows that a container was ever created.
pub(crate) fn has_run(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|own| [&own.init_container_statuses, &own.container_statuses]);
    lists.flatten().flatten().any(|own| own.container_id.is_some())
}

pub(crate) fn reported_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses]
        .into_iter()
        .flatten()
        .flatten()
        .find(|container| container.name == name)
}
