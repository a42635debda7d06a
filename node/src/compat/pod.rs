//! The runner without fencing, and the configurations of pods as the released CRI messages.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container as ContainerSpec, Pod, ResourceRequirements};
use quorate_env::{Env, Scope};
use tokio::sync::mpsc;

use super::runtime::{convert, proto};
use crate::config::Config;
use crate::devices::Devices;
use crate::events::Recorder;
use crate::fencing::Enforcement;
use crate::images::Images;
use crate::objects::Objects;
use crate::pod::config::{self, ConfigError, ContainerInput, SandboxInput};
use crate::pod::dns::{ClusterDns, resolver_config};
use crate::pod::manager::{self, Control, Pods};
use crate::pod::run::{BeforeSignal, HostParts, Outcome, PodRunner, Situation};
use crate::pod::shared::Shared;
use crate::pod::step::Action;
use crate::pod::worker::{self, Desired, Handle};
use crate::pod_spec::fields::{Addresses, Allocatable};
use crate::pod_spec::{ContainerKind, Qos};
use crate::runtime::{Image, Runtime};

/// What all pods of a node share.
#[deprecated(note = "it cannot enforce at-most-one; use `run_agent`")]
#[derive(Clone)]
pub struct Runner {
    pub config: Arc<Config>,
    pub env: Env,
    pub client: kube::Client,
    pub runtime: Runtime,
    pub images: Images,
    pub objects: Objects,
    pub events: Recorder,
    /// None where pods have no files: the simulated runtime.
    pub host: Option<HostParts>,
    pub node: Allocatable,
}

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").field("node", &self.config.name).finish_non_exhaustive()
    }
}

impl Runner {
    pub async fn run(&self, action: Action, at: Situation) -> Outcome {
        Box::pin(self.clone().current().run(action, at, BeforeSignal::Hook)).await
    }

    pub fn addresses(&self, at: &Situation) -> Addresses {
        self.clone().current().addresses(at)
    }

    fn current(self) -> PodRunner {
        let Self { config, env, client, runtime, images, objects, events, host, node } = self;
        PodRunner {
            devices: Arc::new(Devices::simulated(&config.name, client.clone(), events.clone(), &env)),
            config,
            env,
            client,
            runtime,
            images,
            objects,
            events,
            host,
            node,
            fencing: Enforcement::Unavailable,
            foreign_pods: None,
        }
    }
}

/// Watches, relists and keeps workers until the scope ends.
#[deprecated(note = "use `run_agent`")]
pub fn start(runner: Runner, scope: &Scope) -> (Pods, Control) {
    manager::spawn(runner.current(), Arc::default(), None, scope)
}

/// Starts the pod's worker, and a new one whenever it panics.
#[deprecated(note = "use `run_agent`")]
pub fn spawn(runner: Runner, desired: Desired, scope: &Scope, ended: mpsc::Sender<String>) -> Handle {
    let shared = Arc::new(Shared::default());
    shared.set_listed();
    worker::start(runner.current(), shared, desired, scope, ended)
}

/// What the sandbox configuration depends on beside the pod.
#[deprecated(note = "it has a subset of the CRI's fields")]
#[derive(Clone, Debug)]
pub struct SandboxContext<'a> {
    pub node: &'a str,
    pub log_root: &'a Path,
    pub dns: proto::DnsConfig,
    pub cgroup_parent: String,
    pub domain: &'a str,
}

#[deprecated(note = "it returns a subset of the CRI's fields")]
pub fn sandbox_config(
    pod: &Pod,
    attempt: u32,
    context: &SandboxContext<'_>,
) -> Result<proto::PodSandboxConfig, ConfigError> {
    let SandboxContext { node, log_root, dns, cgroup_parent, domain } = context.clone();
    let input = SandboxInput { node, log_root, dns: convert(&dns), cgroup_parent, domain, user_namespace: None };
    Ok(convert(&config::for_sandbox(pod, attempt, &input)?))
}

/// What a container's configuration depends on beside the pod.
#[deprecated(note = "it has a subset of the CRI's fields")]
#[derive(Clone, Debug)]
pub struct ContainerContext<'a> {
    pub kind: ContainerKind,
    pub attempt: u32,
    pub image: &'a Image,
    pub environment: Vec<(String, String)>,
    pub mounts: Vec<proto::Mount>,
    pub message_file: Option<&'a Path>,
    pub qos: Qos,
    pub node_memory_bytes: i64,
    /// Where the node's own seccomp profiles are.
    pub seccomp_dir: &'a Path,
    /// Whether the kernel can end a container as a whole that runs out of memory (version 2 of cgroups).
    pub ends_whole: bool,
    /// Id of the container an ephemeral one looks into.
    pub target_id: Option<String>,
}

#[deprecated(note = "it returns a subset of the CRI's fields")]
pub fn container_config(
    pod: &Pod,
    container: &ContainerSpec,
    context: &ContainerContext<'_>,
) -> Result<proto::ContainerConfig, ConfigError> {
    let input = ContainerInput {
        kind: context.kind,
        attempt: context.attempt,
        image: context.image,
        environment: context.environment.clone(),
        mounts: context.mounts.iter().map(convert).collect(),
        devices: Vec::new(),
        message_file: context.message_file,
        qos: context.qos,
        node_memory_bytes: context.node_memory_bytes,
        seccomp_dir: context.seccomp_dir,
        ends_whole: context.ends_whole,
        target_id: context.target_id.clone(),
    };
    Ok(convert(&config::for_container(pod, container, &input)?))
}

/// The limits the kernel is to enforce on one container.
#[deprecated(note = "it returns a subset of the CRI's fields")]
pub fn resources(
    requirements: Option<&ResourceRequirements>,
    qos: Qos,
    node_memory_bytes: i64,
) -> proto::LinuxContainerResources {
    convert(&config::linux_resources(requirements, qos, node_memory_bytes))
}

/// By the pod's policy; `host` is the text of the machine's own `resolv.conf`.
#[deprecated(note = "it returns a message of the released subset of the CRI")]
pub fn dns_config(pod: &Pod, cluster: &ClusterDns, host: &str) -> proto::DnsConfig {
    convert(&resolver_config(pod, cluster, host))
}
