//! Everything that an agent is started with.

pub(crate) mod fleet;
pub(crate) mod network;
pub(crate) mod paths;
pub(crate) mod pods;

use std::time::Duration;

use quorate_node_network::network::wireguard::{self, DEFAULT_KEY_LIFETIME};
use quorate_node_network::network::{Settings, Without};

use crate::config::Config;
use crate::containerd::RuntimeHandler;
use crate::images::VerificationPolicy;
use crate::runtime::SimulatedRuntime;
use crate::thresholds::EvictionOptions;

/// A new setting is a field here with a default, so that it breaks no caller.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// The settings without a default.
    pub node: Config,
    pub eviction: EvictionOptions,
    /// How long SIGTERM waits when a ready endpoint of a Service is deleted and has no preStop hook.
    pub drain_delay: Duration,
    /// RuntimeClass handlers of a private containerd, beside `runc`.
    pub runtime_handlers: Vec<RuntimeHandler>,
    /// Leaves a process that serves DNS while the agent is away. [`Config::binary`] must call [`quorate_node_network::dns::standby::main`].
    pub dns_standby: bool,
    /// With [`crate::RuntimeChoice::Simulated`]: the runtime of a simulated machine, which outlives the agent. Such a node
    /// creates no file, and enforces at-most-one Leases with a simulated watchdog.
    pub simulated_machine: Option<SimulatedRuntime>,
    /// Which images on the node a pod may use without credentials that have pulled them.
    pub image_verification: VerificationPolicy,
    /// Called once the container runtime answers, which needs no API server.
    pub on_runtime_started: Option<fn()>,
    /// Notified when the API refuses the Node for its pod range.
    pub range_refused: std::sync::Arc<tokio::sync::Notify>,
    /// When the node's client certificate expires. Its Lease shows this, so that no earlier one is renewed after its expiry.
    pub certificate_expiry: Option<tokio::sync::watch::Receiver<jiff::Timestamp>>,
    /// The agent runs inside the cluster's only member, and yields its name to no other agent.
    pub owns_name: bool,
    /// Pod traffic between all nodes of the cluster goes through WireGuard, or is dropped.
    pub encrypt_pod_traffic: bool,
    /// How long the node uses one WireGuard key.
    pub wireguard_key_lifetime: Duration,
    /// The caller's own metrics, which `/metrics` serves after the node's.
    pub metrics: prometheus::Registry,
    pub paths: paths::PathSettings,
    pub pods: pods::PodSettings,
    pub fleet: fleet::FleetSettings,
    pub network: network::NetworkSettings,
}

impl AgentConfig {
    pub fn new(node: Config) -> Self {
        Self {
            node,
            eviction: EvictionOptions::default(),
            drain_delay: Duration::ZERO,
            runtime_handlers: Vec::new(),
            dns_standby: false,
            simulated_machine: None,
            image_verification: VerificationPolicy::default(),
            on_runtime_started: None,
            range_refused: std::sync::Arc::default(),
            certificate_expiry: None,
            owns_name: false,
            encrypt_pod_traffic: false,
            wireguard_key_lifetime: DEFAULT_KEY_LIFETIME,
            metrics: prometheus::Registry::new(),
            paths: paths::PathSettings::default(),
            pods: pods::PodSettings::default(),
            fleet: fleet::FleetSettings::default(),
            network: network::NetworkSettings::default(),
        }
    }

    pub(crate) fn network(&self) -> Settings {
        let base = self.node.network_settings();

        Settings {
            dns_standby: self.dns_standby,
            encryption: wireguard::Settings {
                encrypt_pod_traffic: self.encrypt_pod_traffic,
                key_lifetime: self.wireguard_key_lifetime,
            },
            without: Without {
                pod_network: self.fleet.without_pod_network,
                proxy: base.without.proxy || self.fleet.without_proxy,
                policy: self.fleet.without_policy,
            },
            pod_mtu: self.network.pod_mtu,
            tunnel_mtu: self.network.pod_mtu,
            localhost_node_ports: self.network.localhost_node_ports,
            detect_address: self.network.detect_address,
            has_static_pods: self.pods.manifest_path.is_some(),
            ..base
        }
    }
}
