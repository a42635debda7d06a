//! The subset of the CRI that was released, and the calls that take its messages.

use prost::Message;

use crate::runtime::{CriRuntime, Runtime, RuntimeError, SimulatedRuntime};

/// The CRI's messages and clients, generated from `proto/compat/cri.proto`.
#[deprecated(note = "generate the CRI from its own definition")]
#[expect(
    clippy::all,
    unused_qualifications,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/compat/runtime.v1.rs"));

    pub mod events {
        tonic::include_proto!("containerd.services.events.v1");
    }

    pub mod health {
        tonic::include_proto!("grpc.health.v1");
    }
}

/// Between a released message and the complete one of the same name, which agree on the wire. Fields that the target
/// lacks are dropped.
pub(super) fn convert<A: Message, B: Message + Default>(message: &A) -> B {
    B::decode(message.encode_to_vec().as_slice()).expect("both messages have the same wire format")
}

impl Runtime {
    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn run_sandbox(&self, config: proto::PodSandboxConfig) -> Result<String, RuntimeError> {
        Box::pin(self.run_pod_sandbox(convert(&config), String::new())).await
    }

    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn create_container(
        &self,
        sandbox_id: &str,
        config: proto::ContainerConfig,
        sandbox_config: proto::PodSandboxConfig,
    ) -> Result<String, RuntimeError> {
        Box::pin(self.create_in_sandbox(sandbox_id, convert(&config), convert(&sandbox_config))).await
    }

    /// Returns the reference under which the image is to be used.
    #[deprecated(note = "use `Images::ensure`")]
    pub async fn pull_image(&self, image: &str, auth: Option<proto::AuthConfig>) -> Result<String, RuntimeError> {
        self.pull(image, auth.as_ref().map(convert)).await
    }
}

impl CriRuntime {
    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn run_sandbox(&self, config: proto::PodSandboxConfig) -> Result<String, RuntimeError> {
        Box::pin(self.run_pod_sandbox(convert(&config), String::new())).await
    }

    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn create_container(
        &self,
        sandbox_id: &str,
        config: proto::ContainerConfig,
        sandbox_config: proto::PodSandboxConfig,
    ) -> Result<String, RuntimeError> {
        Box::pin(self.create_in_sandbox(sandbox_id, convert(&config), convert(&sandbox_config))).await
    }

    /// Returns the reference under which the image is to be used.
    #[deprecated(note = "use `Images::ensure`")]
    pub async fn pull_image(&self, image: &str, auth: Option<proto::AuthConfig>) -> Result<String, RuntimeError> {
        self.pull(image, auth.as_ref().map(convert)).await
    }
}

impl SimulatedRuntime {
    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn run_sandbox(&self, config: proto::PodSandboxConfig) -> Result<String, RuntimeError> {
        self.run_pod_sandbox(convert(&config)).await
    }

    #[deprecated(note = "it takes a subset of the CRI's fields")]
    pub async fn create_container(
        &self,
        sandbox_id: &str,
        config: proto::ContainerConfig,
        sandbox_config: proto::PodSandboxConfig,
    ) -> Result<String, RuntimeError> {
        Box::pin(self.create_in_sandbox(sandbox_id, convert(&config), convert(&sandbox_config))).await
    }

    /// Returns the reference under which the image is to be used.
    #[deprecated(note = "use `Images::ensure`")]
    pub async fn pull_image(&self, image: &str, auth: Option<proto::AuthConfig>) -> Result<String, RuntimeError> {
        self.pull(image, auth.as_ref().map(convert)).await
    }
}
