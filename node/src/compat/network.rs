//! The network by itself, with a configuration that has no place for IPv6, encryption or the parts that are left out.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::Ipv4Net;
use kube::Client;
use quorate_env::{Env, Scope};

use crate::dns;
use crate::network::{self, CniConfig, Faults, Handle, RemoveError, Settings, StartError, Without, wireguard};

/// What the network is told when it starts.
#[deprecated(note = "`run_agent` configures the network from an `AgentConfig`")]
#[derive(Debug, Clone)]
pub struct Config {
    pub node: String,
    /// IPv4 addresses of this node; the first one is its main address.
    pub addresses: Vec<Ipv4Addr>,
    /// Addresses for pods. When absent, those of the Node object are waited for.
    pub pod_cidr: Option<Ipv4Net>,
    pub service_cidr: Option<Ipv4Net>,
    /// Names are served at this address when present.
    pub dns: Option<dns::Config>,
    /// Services are programmed.
    pub proxy: bool,
    /// Allocations are kept here.
    pub state_dir: PathBuf,
    pub cni: CniConfig,
    /// Of pod interfaces; that of the node's own interface when absent.
    pub mtu: Option<u32>,
}

impl Config {
    /// The network's part of the node's configuration.
    pub fn of(node: &crate::config::Config) -> Self {
        let settings = network::settings(node);
        let dns = settings.ipv4_dns().zip(settings.dns);

        Self {
            node: settings.node,
            addresses: settings.addresses,
            pod_cidr: settings.pod_cidr,
            service_cidr: settings.service_cidr,
            dns: dns.map(|(address, dns)| dns::Config { address, domain: dns.domain, upstreams: dns.upstreams }),
            proxy: !settings.without.proxy,
            state_dir: settings.state_dir,
            cni: settings.cni,
            mtu: settings.pod_mtu,
        }
    }

    fn into_settings(self) -> Settings {
        Settings {
            node: self.node,
            addresses: self.addresses,
            ipv6_address: None,
            ipv6_only: false,
            pod_cidr: self.pod_cidr,
            service_cidr: self.service_cidr,
            dns: self.dns.as_ref().map(dns::Settings::from),
            dns_standby: false,
            encryption: wireguard::Settings::default(),
            without: Without { proxy: !self.proxy, ..Without::default() },
            state_dir: self.state_dir,
            cni: self.cni,
            pod_mtu: self.mtu,
            tunnel_mtu: None,
            sandboxes: Vec::new(),
            localhost_node_ports: false,
            detect_address: None,
            has_static_pods: false,
            faults: Faults::default(),
        }
    }
}

/// The running network.
#[deprecated(note = "`run_agent` starts the network, and `reset` removes it")]
#[derive(Debug)]
pub struct Network;

impl Network {
    /// Makes the node ready for pods, without a DNS standby. Rules follow when the watches have delivered
    /// ([`Handle::loaded`]).
    pub async fn start(config: Config, env: &Env, scope: &Scope, client: Client) -> Result<Handle, StartError> {
        network::start(config.into_settings(), env, scope, client).await
    }

    /// For tests, which cannot wait for the rotation of a key with the usual lifetime.
    pub async fn with_key_lifetime(
        config: Config,
        key_lifetime: Duration,
        env: &Env,
        scope: &Scope,
        client: Client,
    ) -> Result<Handle, StartError> {
        let mut settings = config.into_settings();
        settings.encryption.key_lifetime = key_lifetime;

        network::start(settings, env, scope, client).await
    }

    /// Removes the rules, the routes to other nodes and the DNS address that a stopped network has left in the kernel.
    pub async fn remove(config: &Config, env: &Env, scope: &Scope) -> Result<(), RemoveError> {
        network::remove(&config.clone().into_settings(), env, scope).await
    }
}
