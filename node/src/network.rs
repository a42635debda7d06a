//! The node's network: pods get addresses and cables, other nodes' pods get routes, Services get rules and names.
//!
//! Start reading at `Network::launch`, then [`dataplane`] (the one task that writes rules and routes) and [`pods`]
//! (what a call of the CNI plugin does).
//!
//! Flow: a member's feed of Services, EndpointSlices, Endpoints and Nodes ([`feed`]) → the owner task ([`dataplane`]) → the
//! `catalog`, which DNS reads → plans of the touched services → one nftables transaction → [`dataplane::Progress`].
//!
//! NetworkPolicies have a task and a table of their own (`enforcer`), and so has encryption (`wireguard`).
//!
//! Everything happens in the network namespace of the calling process (or thread, in tests): a node that lives in a
//! namespace of its own is started inside it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};
use kube::Client;
use quorate_env::{Env, Scope, blocking};
use tokio::sync::Mutex;

use self::dataplane::{Dataplane, Parts, Progress, Stopped};
use self::enforcer::Enforcer;
use self::foreign::ForeignPods;
use self::ipam::{Ipam, IpamError};
use self::pods::PodNetwork;
use crate::catalog::SharedCatalog;
use crate::dns::standby::{self, Standby};
use crate::dns::{self, DnsError};
use crate::events::Recorder;
use crate::netlink::{NetlinkError, delete_link, index_of, interface_with, set_up};
use crate::policy::ruleset::Attribution;
use crate::proxy::family::Family;
use crate::proxy::nft::{self, NftError};
use crate::proxy::ruleset::{self, Constants};
use crate::proxy::{Viewpoint, source_ranges};
use crate::{cni, policy, runtime};

pub(crate) mod cni_server;
pub mod dataplane;
mod dns_address;
mod enforcer;
mod fallback;
pub mod feed;
pub(crate) mod firewalld;
pub(crate) mod foreign;
pub(crate) mod host_firewall;
pub mod ipam;
pub(crate) mod ipv6;
pub mod link;
mod liveness;
pub(crate) mod member_feed;
pub(crate) mod nodes;
mod path_check;
mod paths;
pub mod pods;
mod probe;
pub mod reach;
pub mod routes;
mod service_table;
mod tunnel_check;
mod vxlan;
mod watch;
pub(crate) mod wireguard;
mod witnesses;

pub use crate::compat::network::{catalog, netlink};

/// What the network is told when it starts.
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

/// The settings for which the released [`Config`] has no field.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// A process is left that serves DNS after the scope has ended.
    pub(crate) dns_standby: bool,
    pub(crate) encryption: wireguard::Settings,
    pub(crate) without: Without,
    /// Takes precedence over [`Config::mtu`], and applies to VXLAN too.
    pub(crate) mtu: Option<u32>,
    /// Of the node itself.
    pub(crate) ipv6_address: Option<Ipv6Addr>,
    /// Pods have no IPv4, and nodes reach each other by their IPv6 addresses.
    pub(crate) ipv6_only: bool,
    /// Takes the place of [`Config::dns`] on such a node.
    pub(crate) ipv6_dns: Option<dns::Settings>,
    /// Those that another plugin has connected before a restart.
    pub(crate) sandboxes: Vec<runtime::Sandbox>,
}

impl Options {
    /// The family of the network between nodes.
    fn underlay(&self) -> Family {
        if self.ipv6_only { Family::V6 } else { Family::V4 }
    }

    fn main_address(&self, ipv4: &[Ipv4Addr]) -> Option<IpAddr> {
        self.underlay().pick(ipv4.first().copied().map(IpAddr::V4), self.ipv6_address.map(IpAddr::V6))
    }
}

/// The parts that are left to other programs. DNS is served in any case.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Without {
    /// No CNI files, routes, tunnels or probes of peers.
    pub(crate) pod_network: bool,
    pub(crate) proxy: bool,
    pub(crate) policy: bool,
}

#[derive(Debug, Clone)]
pub struct CniConfig {
    pub binary: PathBuf,
    pub bin_dir: PathBuf,
    pub conf_dir: PathBuf,
    pub socket: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the node has no IPv4 address")]
    NoAddress,
    #[error("IP forwarding cannot be switched on ({path})")]
    Forwarding { path: &'static str, source: std::io::Error },
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Ipam(#[from] IpamError),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error(transparent)]
    CniInstall(#[from] cni::InstallError),
    #[error(transparent)]
    CniSocket(#[from] cni_server::SocketError),
}

#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Rules(#[from] NftError),
}

impl Config {
    /// The network's part of the node's configuration.
    pub fn of(node: &crate::config::Config) -> Self {
        let v4 = |net: IpNet| match net {
            IpNet::V4(net) => Some(net),
            IpNet::V6(_) => None,
        };
        let dns = match node.network.dns {
            IpAddr::V4(address) if node.run_dns => {
                Some(dns::Config { address, domain: node.network.domain.clone(), upstreams: Vec::new() })
            }
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        };
        Self {
            node: node.name.clone(),
            addresses: node
                .addresses
                .iter()
                .filter_map(|address| match address {
                    IpAddr::V4(address) => Some(*address),
                    IpAddr::V6(_) => None,
                })
                .collect(),
            pod_cidr: node.network.pod_cidr.and_then(v4),
            service_cidr: v4(node.network.service_cidr),
            dns,
            proxy: node.run_proxy,
            state_dir: node.network_dir(),
            cni: CniConfig {
                binary: node.binary.clone(),
                bin_dir: node.cni_bin_dir(),
                conf_dir: node.cni_conf_dir(),
                socket: node.cni_socket(),
            },
            mtu: None,
        }
    }
}

/// The running network.
#[derive(Debug)]
pub struct Network;

/// What others may ask of the running network.
#[derive(Debug, Clone)]
pub struct Handle {
    dataplane: Dataplane,
    /// Where the node enforces policies on another plugin's network.
    pub(crate) foreign_pods: Option<ForeignPods>,
}

impl Network {
    /// For tests, which cannot wait for the rotation of a key with the usual lifetime.
    pub async fn with_key_lifetime(
        config: Config,
        key_lifetime: std::time::Duration,
        env: &Env,
        scope: &Scope,
        client: Client,
    ) -> Result<Handle, StartError> {
        let encryption = wireguard::Settings { key_lifetime, ..wireguard::Settings::default() };
        Self::launch(config, Options { encryption, ..Options::default() }, env, scope, client).await
    }

    /// Make the node ready for pods, and start the tasks in `scope`. Returns when the CNI plugin is installed and
    /// answered and names are served; rules follow when the watches have delivered ([`Handle::loaded`]).
    pub(crate) async fn launch(
        mut config: Config,
        options: Options,
        env: &Env,
        scope: &Scope,
        client: Client,
    ) -> Result<Handle, StartError> {
        let main_address = options.main_address(&config.addresses).ok_or(StartError::NoAddress)?;
        config.proxy &= !options.without.proxy;
        forward_packets(options.underlay())?;
        let netlink = crate::netlink::open(scope)?;
        set_up(&netlink, index_of(&netlink, "lo").await?).await?;
        let (directory, range, has_ipv4) = (config.state_dir.clone(), config.pod_cidr, !options.ipv6_only);
        let ipam = blocking(move || open_ipam(&directory, range, has_ipv4)).await?;
        let dns = config.dns.as_ref().map(dns::Settings::from).or_else(|| options.ipv6_dns.clone());
        let own_dns = dns.as_ref().map(|dns| dns.address);
        let policy = (!options.without.policy).then(|| policy_config(&config, &options, &ipam, own_dns));
        let (ipam, catalog) = (Arc::new(Mutex::new(ipam)), SharedCatalog::default());

        let ipv4_dns = config.dns.as_ref().map(|dns| dns.address);
        let parts = Parts {
            constants: Constants { services: config.service_cidr, own_dns: ipv4_dns },
            viewpoint: Viewpoint { node: config.node.clone(), local_pods: config.pod_cidr, own_dns: ipv4_dns },
            proxy: config.proxy,
            addresses: config.addresses.clone(),
            catalog: catalog.clone(),
            ipam: ipam.clone(),
            // A socket runs one dump at a time, so each task has its own.
            netlink: crate::netlink::open(scope)?,
            published: Vec::new(),
        };
        let events = Recorder::start(&config.node, client.clone(), env, scope);
        remove_left_out(options.without, &config, &netlink, env).await?;
        let policy = policy.map(|policy| Enforcer::start(policy, client.clone(), events.clone(), env, scope));
        let updates = feed::updates(&feed::Source::ALL, &client, env, scope);
        let (dataplane, tunnels) = dataplane::spawn(parts, updates, Some(events.clone()), &options, env, scope);
        if let Some(address) = own_dns {
            dns_address::record(address, &config.state_dir).await;
            dns_address::add(&netlink, address).await?;
        }
        start_dns(dns, &config, options.dns_standby.then_some(&dataplane), catalog, env, scope).await?;
        if options.without.pod_network {
            if policy.is_some() || config.proxy {
                foreign::filter_bridges(&config.node, &events, &env.clock).await;
            }
            let foreign_pods = policy.map(|policy| ForeignPods::new(policy, &options.sandboxes));
            return Ok(Handle { dataplane, foreign_pods });
        }
        let uplink = uplink(&netlink, main_address).await?;
        let (mtu, mut source) = (options.mtu.or(config.mtu).or(uplink.and_then(|(_, mtu)| mtu)), None);
        if let IpAddr::V4(address) = main_address {
            source = uplink.map(|_| address);
            let (node, state_dir, settings) = (config.node.clone(), config.state_dir.clone(), options.encryption);
            let device = wireguard::Parts { node, address, state_dir, settings, netlink: crate::netlink::open(scope)? };
            wireguard::start(device, tunnels.wireguard, client.clone(), env, scope);
        }
        let report =
            liveness::publish(config.node.clone(), kube::Api::all(client.clone()), tunnels.report, env.clock.clone());
        scope.spawn_lasting_until_cancelled("unreachable-nodes", report);
        watch_paths(&config, own_dns, tunnels.paths, client, env, scope);
        let pods = PodNetwork { ipam, netlink, dataplane: dataplane.clone(), policy, mtu, source, has_ipv4 };
        serve_cni(config.cni, Arc::new(pods), env, scope).await?;
        Ok(Handle { dataplane, foreign_pods: None })
    }
}

impl Network {
    /// Take away what a stopped network left in the kernel on purpose, so that pods outlive the agent: rules, routes to
    /// other nodes, the DNS address. For machines that stop being a node.
    pub async fn remove(config: &Config, env: &Env, scope: &Scope) -> Result<(), RemoveError> {
        standby::dismiss(&config.state_dir).await;
        let connection = scope.child("removal");
        let netlink = crate::netlink::open(&connection)?;
        let _ended_before_its_handle = connection.token().drop_guard();
        for (range, next_hop, error) in routes::sync(&netlink, routes::Owner::Node, &BTreeMap::new()).await? {
            tracing::warn!(%range, %next_hop, %error, "a route stays");
        }
        dns_address::remove(&netlink, config.dns.as_ref().map(|dns| dns.address), &config.state_dir).await?;
        paths::remove_own_address(&netlink).await?;
        delete_link(&netlink, vxlan::DEVICE).await?;
        delete_link(&netlink, wireguard::DEVICE).await?;
        let tables = [
            ruleset::TABLE,
            ruleset::TABLE_IPV6,
            source_ranges::TABLE,
            source_ranges::TABLE_IPV6,
            vxlan::TABLE,
            vxlan::TABLE_IPV6,
            wireguard::guard::TABLE,
            policy::TABLE,
        ];
        nft::run(&env.clock, &tables.map(nft::removal).concat()).await?;
        // Last, since firewall-cmd can take longer than a shutdown allows.
        host_firewall::remove(&config.state_dir, &env.clock).await;
        Ok(())
    }
}

/// Serves the cluster's names, or ends the standby of an earlier run that did.
async fn start_dns(
    dns: Option<dns::Settings>,
    config: &Config,
    standby: Option<&Dataplane>,
    catalog: SharedCatalog,
    env: &Env,
    scope: &Scope,
) -> Result<(), DnsError> {
    let (binary, directory) = (config.cni.binary.clone(), config.state_dir.clone());
    match (dns, standby) {
        (Some(config), Some(dataplane)) => {
            Standby { config, binary, directory, catalog }.start(dataplane.progress(), env, scope).await?;
        }
        (Some(dns), None) => drop(dns::listen(&dns, catalog, env, scope).await?),
        (None, _) => standby::dismiss(&directory).await,
    }
    Ok(())
}

fn policy_config(config: &Config, options: &Options, ipam: &Ipam, own_dns: Option<IpAddr>) -> enforcer::Config {
    let (attribution, running) = if options.without.pod_network {
        (Attribution::Address, options.sandboxes.iter().flat_map(foreign::bindings).collect())
    } else {
        (Attribution::Interface, ipam.allocations().map(|found| enforcer::sandbox_of(ipam, found)).collect())
    };
    enforcer::Config { node: config.node.clone(), own_dns, attribution, running }
}

/// Starts the tasks that keep the paths between pods open, and report on them.
fn watch_paths(
    config: &Config,
    own_dns: Option<IpAddr>,
    paths: tokio::sync::watch::Receiver<path_check::Targets>,
    client: Client,
    env: &Env,
    scope: &Scope,
) {
    let (node, api, clock) = (&config.node, kube::Api::all(client), &env.clock);
    let check = path_check::run(node.clone(), api.clone(), paths.clone(), clock.clone());
    scope.spawn_lasting_until_cancelled("path-check", check);
    let announcement = path_check::announce_ipv6(node.clone(), api, paths.clone(), clock.clone());
    scope.spawn_lasting_until_cancelled("ipv6-annotation", announcement);
    let firewall = host_firewall::keep_open(own_dns, config.state_dir.clone(), paths, clock.clone());
    scope.spawn_lasting_until_cancelled("host-firewall", firewall);
}

/// Index and MTU of the interface with the node's address.
async fn uplink(netlink: &rtnetlink::Handle, address: IpAddr) -> Result<Option<(u32, Option<u32>)>, NetlinkError> {
    // A veth pair can have neither the MTU nor an address of the loopback interface.
    let uplink = interface_with(netlink, address).await?.filter(|_| !address.is_loopback());
    if uplink.is_none() {
        tracing::warn!(%address, "no interface has the node's address; pods see another source address");
    }
    Ok(uplink)
}

/// Removes what an earlier run left of the parts that are now left out. The owner task does so for rules and routes.
async fn remove_left_out(
    without: Without,
    config: &Config,
    netlink: &rtnetlink::Handle,
    env: &Env,
) -> Result<(), NetlinkError> {
    if without.pod_network {
        paths::remove_own_address(netlink).await?;
        let ours = cni::install::installed(&config.cni.bin_dir, &config.cni.conf_dir);
        for file in ours.iter().filter(|file| file.extension().is_some_and(|ending| ending == "conflist")) {
            if let Err(error) = tokio::fs::remove_file(file).await {
                tracing::warn!(%error, file = %file.display(), "cannot remove the CNI configuration of an earlier run");
            }
        }
    }
    if without.policy
        && let Err(error) = nft::run(&env.clock, &nft::removal(policy::TABLE)).await
    {
        tracing::warn!(%error, "cannot remove the network policy rules of an earlier run");
    }
    Ok(())
}

fn open_ipam(directory: &Path, range: Option<Ipv4Net>, has_ipv4: bool) -> Result<Ipam, IpamError> {
    let mut ipam = Ipam::open(&directory.join("addresses"))?;
    if !has_ipv4 {
        ipam.set_ipv6_only();
    }
    if let Some(range) = range {
        ipam.set_range(range);
    }
    Ok(ipam)
}

async fn serve_cni(config: CniConfig, pods: Arc<PodNetwork>, env: &Env, scope: &Scope) -> Result<(), StartError> {
    let offer = move || {
        // The socket first: as soon as the configuration is there, the runtime may call.
        let listener = cni_server::bind(&config.socket)?;
        cni::install(&config.binary, &config.bin_dir, &config.conf_dir, &config.socket)?;
        Ok::<_, StartError>(listener)
    };
    let listener = blocking(offer).await?;
    scope.spawn_lasting("cni", cni_server::serve(listener, pods, env.clock.clone(), scope.clone()));
    Ok(())
}

/// Packets of pods pass through this node.
fn forward_packets(family: Family) -> Result<(), StartError> {
    if family == Family::V6 {
        let path = "/proc/sys/net/ipv6/conf/all/forwarding";
        return ipv6::enable().map_err(|source| StartError::Forwarding { path, source });
    }
    let path = "/proc/sys/net/ipv4/ip_forward";
    let failed = |source| StartError::Forwarding { path, source };
    // Where the file system is read-only, somebody else may have done it.
    if std::fs::read_to_string(path).map_err(failed)?.trim() == "1" {
        return Ok(());
    }
    std::fs::write(path, "1").map_err(failed)
}

impl Handle {
    /// Resolves when the first rules are in force.
    pub async fn loaded(&self) -> Result<(), Stopped> {
        let mut progress = self.dataplane.progress();
        progress.wait_for(|progress| progress.generation > 0).await.map(drop).map_err(|_closed| Stopped)
    }

    /// Returns when everything that the watches had delivered before the call is in force.
    pub async fn barrier(&self) -> Result<(), Stopped> {
        self.dataplane.barrier().await
    }

    pub fn progress(&self) -> tokio::sync::watch::Receiver<Progress> {
        self.dataplane.progress()
    }
}
