//! The node's network: pods get addresses and cables, other nodes' pods get routes, Services get rules and names.
//!
//! Start reading at [`start`], then [`dataplane`] (the one task that writes rules and routes) and [`pods`]
//! (what a call of the CNI plugin does).
//!
//! Flow: a member's feed of Services, EndpointSlices, Endpoints and Nodes ([`feed`]) → the owner task ([`dataplane`]) → the
//! `catalog`, which DNS reads → plans of the touched services → one nftables transaction → [`Progress`].
//!
//! NetworkPolicies have a task and a table of their own (`enforcer`), and so has encryption (`wireguard`).
//!
//! Everything happens in the network namespace of the calling process (or thread, in tests): a node that lives in a
//! namespace of its own is started inside it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use ipnet::Ipv4Net;
use kube::Client;
use quorate_env::{Env, Scope, blocking};
use tokio::sync::Mutex;

use self::cache::{Cache, Caches};
use self::dataplane::{Dataplane, Setup, Stopped};
use self::enforcer::Enforcer;
use self::foreign::ForeignPods;
use self::host_check::HostCheck;
use self::ipam::{Ipam, IpamError};
pub use self::nodes::validate_node_label;
use self::pods::PodNetwork;
use self::self_test::{Reporter, SelfTest};
pub use self::settings::{CniConfig, Removal, Settings, Without};
use crate::catalog::SharedCatalog;
pub use crate::catalog::exposure::validate_service_annotation;
use crate::dns::standby::Standby;
use crate::dns::{self, DnsError};
use crate::events::{Level, Recorder, node_reference};
use crate::netlink::{NetlinkError, delete_link, index_of, interface_with, set_up};
use crate::policy::ruleset::Attribution;
use crate::proxy::family::Family;
use crate::proxy::nft::{self, NftError};
use crate::proxy::progress::Progress;
use crate::proxy::ruleset;
use crate::proxy::source_ranges;
use crate::standby::{self, Post};
use crate::{cni, policy};

mod cache;
pub mod cni_server;
pub mod dataplane;
mod dns_address;
mod enforcer;
mod fallback;
pub mod faults;
pub mod feed;
pub mod firewall;
pub mod firewalld;
pub mod foreign;
mod host_check;
pub mod host_firewall;
pub mod ipam;
pub mod ipv6;
pub mod link;
mod liveness;
mod localhost;
mod lost_members;
pub mod member_feed;
mod mtu;
pub(crate) mod nodes;
mod path_check;
mod paths;
mod peer_health;
pub mod pods;
mod probe;
pub mod reach;
pub mod routes;
mod self_test;
mod service_table;
mod settings;
mod silence;
mod tunnel_check;
mod vxlan;
mod watch;
pub mod wireguard;
mod witnesses;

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

/// What others may ask of the running network.
#[derive(Debug, Clone)]
pub struct Handle {
    dataplane: Dataplane,
    cache: Cache,
    wireguard: Option<wireguard::Handle>,
    /// Where the node enforces policies on another plugin's network.
    pub foreign_pods: Option<ForeignPods>,
}

/// Make the node ready for pods, and start the tasks in `scope`. Returns when the CNI plugin is installed and
/// answered and names are served; rules follow when the watches have delivered ([`Handle::loaded`]).
pub fn start<'a>(
    config: Settings,
    env: &'a Env,
    scope: &'a Scope,
    client: Client,
) -> BoxFuture<'a, Result<Handle, StartError>> {
    Box::pin(launch(config, env, scope, client))
}

async fn launch(config: Settings, env: &Env, scope: &Scope, client: Client) -> Result<Handle, StartError> {
    let main_address = config.main_address().ok_or(StartError::NoAddress)?;
    forward_packets(config.underlay())?;
    let netlink = crate::netlink::open(scope)?;
    set_up(&netlink, index_of(&netlink, "lo").await?).await?;

    let directory = config.state_dir.clone();
    let has_ipv4 = !config.is_ipv6_only();
    let ipv4_pods = config.ipv4_pods();
    let ipam = blocking(move || open_ipam(&directory, ipv4_pods, has_ipv4)).await?;
    let events = Recorder::start(&config.node, client.clone(), env, scope);
    let mut interfaces = crate::netlink::links_with_prefix(&netlink, link::HOST_PREFIX).await?;
    interfaces.retain(|name| !link::TEST_LINKS.contains(&name.as_str()));
    let ipam = review_damaged(ipam, &config, interfaces.clone(), &events).await?;
    let caches = Caches::open(&config, &events, &env.clock, scope).await;
    let policy = caches.policies.clone().map(|cache| policy_config(&config, &ipam, &interfaces, cache));
    let ipam = Arc::new(Mutex::new(ipam));
    let catalog = SharedCatalog::default();

    // A socket runs one dump at a time, so each task has its own.
    let own_netlink = crate::netlink::open(scope)?;
    remove_left_out(&config, &netlink, env).await?;
    let policy = policy.map(|policy| Enforcer::start(policy, client.clone(), events.clone(), env, scope));
    let setup = dataplane_setup(&config, catalog.clone(), ipam.clone(), &caches, policy.as_ref(), own_netlink);
    let updates = feed::updates(&caches.services, &client, env, scope);
    let (dataplane, tunnels) = dataplane::spawn(setup, updates, events.clone(), env, scope);

    let host = HostCheck {
        config: config.clone(),
        address: main_address,
        ipam: ipam.clone(),
        progress: dataplane.progress(),
        netlink: crate::netlink::open(scope)?,
    };
    scope.spawn_lasting_until_cancelled("node-address", host.run(env.clock.clone()));
    if config.localhost_node_ports && !config.without.proxy {
        localhost::start(&config, catalog.clone(), dataplane.progress(), &env.clock, scope);
    }

    if let Some(address) = config.own_dns() {
        dns_address::record(address, &config.state_dir).await;
        dns_address::add(&netlink, address).await?;
    }
    let api = dns::Api { client: client.clone(), events: events.clone(), node: config.node.clone() };
    start_dns(&config, config.leaves_standbys.then_some(&dataplane), catalog, api, env, scope).await?;

    let reporter = Reporter {
        node: config.node.clone(),
        api: kube::Api::all(client.clone()),
        targets: tunnels.paths,
        clock: env.clock.clone(),
    };
    if config.without.pod_network {
        scope.spawn_lasting_until_cancelled("self-test", reporter.keep_clear());
        if policy.is_some() || !config.without.proxy {
            foreign::filter_bridges(&config.node, &events, &env.clock).await;
        }
        let foreign_pods = policy.map(|policy| ForeignPods::new(policy, &config.sandboxes));
        return Ok(Handle { dataplane, cache: caches.services, wireguard: None, foreign_pods });
    }

    let uplink = uplink(&netlink, main_address).await?;
    let mut source = None;
    let mut wireguard = None;
    if let IpAddr::V4(address) = main_address {
        source = uplink.map(|_| address);
        let device = wireguard::Parts {
            node: config.node.clone(),
            address,
            state_dir: config.state_dir.clone(),
            standby: config.leaves_standbys.then(|| config.cni.binary.clone()),
            settings: config.encryption,
            mtu: config.mtu,
            faults: config.faults.clone(),
            netlink: crate::netlink::open(scope)?,
        };
        wireguard = Some(wireguard::start(device, tunnels.wireguard, client.clone(), env, scope));
    }

    let report =
        liveness::publish(config.node.clone(), kube::Api::all(client.clone()), tunnels.report, env.clock.clone());
    scope.spawn_lasting_until_cancelled("unreachable-nodes", report);
    watch_paths(&config, reporter, policy.as_ref(), netlink.clone(), scope);

    let mtu = config.mtu.or(uplink.and_then(|(_, mtu)| mtu));
    let pods = PodNetwork { ipam, netlink, dataplane: dataplane.clone(), policy, mtu, source, has_ipv4 };
    serve_cni(config.cni, Arc::new(pods), env, scope).await?;
    caches.confirm().await;

    Ok(Handle { dataplane, cache: caches.services, wireguard, foreign_pods: None })
}

fn dataplane_setup(
    config: &Settings,
    catalog: SharedCatalog,
    ipam: Arc<Mutex<Ipam>>,
    caches: &Caches,
    policy: Option<&Enforcer>,
    netlink: rtnetlink::Handle,
) -> Setup {
    Setup {
        node: config.node.clone(),
        local_pods: config.ipv4_pods(),
        services: config.ipv4_services(),
        own_dns: config.own_dns(),
        proxy: !config.without.proxy,
        addresses: config.ipv4_addresses(),
        catalog,
        ipam,
        netlink,
        ipv6_address: config.ipv6_address(),
        underlay: config.underlay(),
        main_address: config.main_address(),
        without_pod_network: config.without.pod_network,
        encrypt_pod_traffic: config.encryption.encrypt_pod_traffic,
        tunnel_mtu: config.mtu,
        faults: config.faults.clone(),
        probe_cache: caches.probes.clone(),
        policy_namespaces: policy.map(|policy| policy.namespaces.clone()),
    }
}

/// Whether the kernel is known to lack the network of an earlier agent, as after a reboot or [`remove`].
pub async fn is_absent() -> bool {
    crate::proxy::presence::is_lost(ruleset::TABLE, "services").await
}

/// Take away what a stopped network left in the kernel on purpose, so that pods outlive the agent: rules, routes to
/// other nodes, the DNS address. For machines that stop being a node.
pub fn remove<'a>(config: &'a Removal, env: &'a Env, scope: &'a Scope) -> BoxFuture<'a, Result<(), RemoveError>> {
    Box::pin(async move {
        standby::dismiss(&config.state_dir).await;
        if !config.keeps_cache {
            Caches::discard(&config.state_dir).await;
        }
        let connection = scope.child("removal");
        let netlink = crate::netlink::open(&connection)?;
        let _ended_before_its_handle = connection.token().drop_guard();
        for (range, next_hop, error) in routes::sync(&netlink, routes::Owner::Node, &BTreeMap::new()).await? {
            tracing::warn!(%range, %next_hop, %error, "a route stays");
        }
        dns_address::remove(&netlink, config.ipv4_dns, &config.state_dir).await?;
        paths::remove_own_address(&netlink).await?;
        for device in [vxlan::DEVICE, wireguard::DEVICE].into_iter().chain(link::TEST_LINKS) {
            delete_link(&netlink, device).await?;
        }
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
    })
}

/// Serves the cluster's names, or ends the standby of an earlier run that did.
async fn start_dns(
    config: &Settings,
    standby: Option<&Dataplane>,
    catalog: SharedCatalog,
    api: dns::Api,
    env: &Env,
    scope: &Scope,
) -> Result<(), DnsError> {
    let (binary, directory) = (config.cni.binary.clone(), config.state_dir.clone());
    let sources = dns::Sources { state_dir: Some(directory.clone()), api: Some(api) };
    match (config.dns.clone(), standby) {
        (Some(config), Some(dataplane)) => {
            Standby { config, binary, directory, catalog, sources }.start(dataplane.progress(), env, scope).await?;
        }
        (Some(dns), None) => drop(dns::listen(&dns, catalog, sources, env, scope).await?),
        (None, _) => Post { directory, name: standby::DNS }.vacate().await,
    }
    Ok(())
}

fn policy_config(config: &Settings, ipam: &Ipam, interfaces: &[String], cache: Cache) -> enforcer::Config {
    let (attribution, running) = if config.without.pod_network {
        (Attribution::Address, config.sandboxes.iter().flat_map(foreign::bindings).collect())
    } else {
        // The runtime knows the pods whose records are damaged or missing.
        let reported = config.sandboxes.iter().map(enforcer::reported_sandbox);
        let mut running: BTreeMap<_, _> = reported.filter(|(interface, _)| interfaces.contains(interface)).collect();
        running.extend(ipam.allocations().map(|found| enforcer::sandbox_of(ipam, found)));
        (Attribution::Interface, running.into_iter().collect())
    };
    enforcer::Config { node: config.node.clone(), own_dns: config.own_dns(), attribution, running, cache }
}

/// Starts the tasks that keep the paths between pods open, and report on them.
fn watch_paths(
    config: &Settings,
    reporter: Reporter,
    policy: Option<&Enforcer>,
    netlink: rtnetlink::Handle,
    scope: &Scope,
) {
    let Reporter { node, api, targets, clock } = &reporter;
    let check = path_check::run(node.clone(), api.clone(), targets.clone(), clock.clone());
    scope.spawn_lasting_until_cancelled("path-check", check);
    let announcement = path_check::announce_ipv6(node.clone(), api.clone(), targets.clone(), clock.clone());
    scope.spawn_lasting_until_cancelled("ipv6-annotation", announcement);

    let (passes, firewall_passes) = tokio::sync::watch::channel(0);
    let firewall = host_firewall::keep_open(
        config.own_dns(),
        config.state_dir.clone(),
        targets.clone(),
        config.faults.clone(),
        passes,
        clock.clone(),
    );
    scope.spawn_lasting_until_cancelled("host-firewall", firewall);

    let has_policy_rules = policy.map(|policy| policy.has_written.clone());
    let test = SelfTest { reporter, dns: config.dns.clone(), firewall_passes, has_policy_rules, netlink };
    scope.spawn_lasting_until_cancelled("self-test", test.run());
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
async fn remove_left_out(config: &Settings, netlink: &rtnetlink::Handle, env: &Env) -> Result<(), NetlinkError> {
    if config.without.pod_network {
        paths::remove_own_address(netlink).await?;
        let ours = cni::install::installed(&config.cni.bin_dir, &config.cni.conf_dir);
        for file in ours.iter().filter(|file| file.extension().is_some_and(|ending| ending == "conflist")) {
            if let Err(error) = tokio::fs::remove_file(file).await {
                tracing::warn!(%error, file = %file.display(), "cannot remove the CNI configuration of an earlier run");
            }
        }
    }
    if config.without.policy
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

/// Frees the addresses of damaged allocation files that no pod can have, and reports the others.
async fn review_damaged(
    mut ipam: Ipam,
    config: &Settings,
    interfaces: Vec<String>,
    events: &Recorder,
) -> Result<Ipam, StartError> {
    if ipam.damaged().is_empty() {
        return Ok(ipam);
    }

    let ipam = blocking(move || ipam.free_damaged(&interfaces).map(|()| ipam)).await?;

    let lost = if config.sandboxes.is_empty() { "NetworkPolicies and host ports" } else { "host ports" };
    for address in ipam.damaged() {
        let message = format!(
            "cannot read the record of the pod address {address}; a pod that has it runs without its {lost}; \
             delete that pod"
        );
        tracing::warn!("{message}");
        events.record(node_reference(&config.node), Level::Warning, "UnreadableAddressRecord", message);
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
    /// Resolves when the first rules and routes are in force.
    pub async fn loaded(&self) -> Result<(), Stopped> {
        let mut progress = self.dataplane.progress();
        progress.wait_for(|progress| progress.generation > 0).await.map(drop).map_err(|_closed| Stopped)?;

        match &self.wireguard {
            Some(wireguard) => wireguard.started().await,
            None => Ok(()),
        }
    }

    /// As [`Handle::loaded`], but rules from the cache do not count.
    pub async fn synced(&self) -> Result<(), Stopped> {
        self.cache.synced().await;
        self.barrier().await?;
        self.loaded().await
    }

    /// Returns when everything that the watches had delivered before the call is in force.
    pub async fn barrier(&self) -> Result<(), Stopped> {
        self.dataplane.barrier().await
    }

    pub fn progress(&self) -> tokio::sync::watch::Receiver<Progress> {
        self.dataplane.progress()
    }
}
