//! The owner of the kernel's state: all that changes rules or routes passes this one task, one transaction at a time.
//!
//! Events are collected for a moment, then the touched services are planned anew, the differences to the shadow are
//! written, and only then [`Progress`] counts up and those who wait are answered. Nothing is loaded before every watch
//! has delivered its first list, so that a restarted agent does not take services away for a moment.
//! Every [`CHECK_EVERY`] the task compares the kernel with the shadow and restores what another program has removed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use quorate_env::{Backoff, Clock, Env, Scope};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::time::Instant;

use super::cache::Cache;
use super::enforcer::PolicyNamespaces;
use super::faults::{Faults, Subject};
use super::feed::{FEED_CAPACITY, Source, Update};
use super::ipam::Ipam;
use super::liveness::{self, Liveness};
use super::lost_members::LostMembers;
use super::nodes::{FORWARDING_BLOCKED, Nodes};
use super::path_check::Targets;
use super::paths::{Paths, Wanted};
use super::peer_health::{Peer, PeerPod, PodPath};
use super::routes::{self, NodeAddress};
use super::service_table::{ServiceTable, Written};
use super::wireguard::guard::Guard;
use super::wireguard::record::Record;
use super::wireguard::{self, plan};
use super::{ipv6, vxlan, witnesses};
use crate::catalog::exposure::Proxy;
use crate::catalog::{Change, ServiceKey, SharedCatalog};
use crate::events::{Level, Recorder};
use crate::proxy::family::Family;
use crate::proxy::health::HealthChecks;
use crate::proxy::nft;
use crate::proxy::planner::{PublishedPort, Viewpoint};
use crate::proxy::progress::Progress;
use crate::proxy::ruleset::{LOST_LIFETIME, Neighbours, Program, Ruleset};
use crate::proxy::timing::Timing;

/// How long changes are collected before they are written.
pub(crate) const COALESCE: Duration = Duration::from_millis(20);
/// How often the kernel is checked for rules and routes that another program has removed.
pub const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Requests that wait for the owner task.
pub(crate) const COMMAND_CAPACITY: usize = 256;
/// Events taken at once before the task looks at its timer again.
const MAX_EVENTS_AT_ONCE: usize = 512;
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(15);

/// The owner task has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node's network is shutting down")]
pub struct Stopped;

/// Handle of the owner task.
#[derive(Debug, Clone)]
pub(crate) struct Dataplane {
    commands: mpsc::Sender<Command>,
    progress: watch::Receiver<Progress>,
}

#[derive(Debug)]
enum Command {
    HostPorts { sandbox: String, ports: Vec<PublishedPort>, done: Option<oneshot::Sender<()>> },
    Barrier { done: oneshot::Sender<()> },
}

impl Dataplane {
    /// Returns when the ports are in force.
    pub(super) async fn publish(&self, sandbox: &str, ports: Vec<PublishedPort>) -> Result<(), Stopped> {
        let sandbox = sandbox.to_owned();
        self.wait_for(|done| Command::HostPorts { sandbox, ports, done: Some(done) }).await
    }

    /// Returns at once.
    pub(crate) async fn remove_host_ports(&self, sandbox: &str) -> Result<(), Stopped> {
        let command = Command::HostPorts { sandbox: sandbox.to_owned(), ports: Vec::new(), done: None };
        self.commands.send(command).await.map_err(|_closed| Stopped)
    }

    /// Returns when everything that the watches had delivered before the call is in force.
    pub(crate) async fn barrier(&self) -> Result<(), Stopped> {
        self.wait_for(|done| Command::Barrier { done }).await
    }

    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    async fn wait_for(&self, command: impl FnOnce(oneshot::Sender<()>) -> Command) -> Result<(), Stopped> {
        let (done, answer) = oneshot::channel();
        self.commands.send(command(done)).await.map_err(|_closed| Stopped)?;
        answer.await.map_err(|_closed| Stopped)
    }
}

/// What the owner task is started with.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) node: String,
    /// The IPv4 range of this node's pods.
    pub(crate) local_pods: Option<Ipv4Net>,
    pub(crate) services: Option<Ipv4Net>,
    /// The cluster DNS address, if this node serves it.
    pub(crate) own_dns: Option<IpAddr>,
    /// Services are programmed.
    pub(crate) proxy: bool,
    /// Addresses of this node, for flows to its ports.
    pub(crate) addresses: Vec<Ipv4Addr>,
    pub(crate) catalog: SharedCatalog,
    pub(crate) ipam: Arc<Mutex<Ipam>>,
    pub(crate) netlink: rtnetlink::Handle,
    pub(crate) ipv6_address: Option<Ipv6Addr>,
    /// The family of the network between nodes.
    pub(crate) underlay: Family,
    /// The node's address in that family.
    pub(crate) main_address: Option<IpAddr>,
    pub(crate) without_pod_network: bool,
    pub(crate) encrypt_pod_traffic: bool,
    pub(crate) tunnel_mtu: Option<u32>,
    pub(crate) faults: Faults,
    pub(crate) probe_cache: Cache,
    pub(crate) policy_namespaces: Option<PolicyNamespaces>,
}

/// What the owner task has decided about tunnels.
pub(crate) struct Tunnels {
    /// The nodes that are reached directly and through VXLAN.
    pub(super) paths: watch::Receiver<Targets>,
    /// Each is sent once its guard is in force.
    pub(super) wireguard: wireguard::Plans,
    pub(super) report: liveness::Report,
}

/// Starts the owner task. `events` receives what is wrong with Services.
pub(crate) fn spawn(
    setup: Setup,
    feed: mpsc::Receiver<Update>,
    events: Recorder,
    env: &Env,
    scope: &Scope,
) -> (Dataplane, Tunnels) {
    let (targets, paths) = watch::channel(Targets::default());
    let (encrypted, wireguard) = watch::channel(None);
    let (commands, inbox) = mpsc::channel(COMMAND_CAPACITY);
    let (publish, progress) = watch::channel(Progress::default());
    let owner = Owner {
        tables: tables(&setup),
        families: if setup.ipv6_address.is_some() { 2 } else { 1 },
        ipv6_pods: None,
        unusable_ipv6: None,
        events,
        health: HealthChecks::new(setup.ipv6_address, env, scope),
        timing: Timing::new(&env.clock),
        paths: Paths::new(&setup, env),
        liveness: Liveness::start(setup.probe_cache.clone(), env.clock.clone(), scope),
        lost_members: LostMembers::new(Arc::clone(&setup.ipam), env.clock.clone(), scope.clone()),
        targets,
        record: None,
        guard: Guard::default(),
        guard_dirty: true,
        encrypted,
        check_at: env.clock.now() + CHECK_EVERY,
        nodes: Nodes::default(),
        blocked: BTreeSet::new(),
        avoided: BTreeSet::new(),
        lost_pods: (Vec::new(), env.clock.now()),
        loaded: false,
        missing: Source::ALL.into_iter().collect(),
        dirty: BTreeSet::new(),
        nodes_dirty: false,
        routes_dirty: false,
        waiting: Vec::new(),
        publish,
        flush_at: None,
        retry: Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone()),
        clock: env.clock.clone(),
        setup,
    };
    if owner.setup.proxy {
        owner.health.serve_node();
    }
    let (token, report) = (scope.clone(), owner.liveness.report.clone());
    scope.spawn_lasting("dataplane", async move { owner.run(feed, inbox, &token).await });
    (Dataplane { commands, progress }, Tunnels { paths, wireguard, report })
}

fn tables(setup: &Setup) -> [ServiceTable; 2] {
    let others = Neighbours { pod_network: setup.without_pod_network, proxy: !setup.proxy };
    let table = |family: Family, local_pods: Option<Ipv4Net>, services: Option<Ipv4Net>, addresses: Vec<IpAddr>| {
        let own_dns = setup.own_dns.filter(|address| family.has(*address));
        let viewpoint = Viewpoint { family, node: setup.node.clone(), local_pods: local_pods.map(IpNet::V4), own_dns };
        ServiceTable::new(Ruleset { program: Program::Agent, family, others, services, own_dns }, viewpoint, addresses)
    };

    [
        table(Family::V4, setup.local_pods, setup.services, setup.addresses.iter().copied().map(IpAddr::V4).collect()),
        table(Family::V6, None, None, setup.ipv6_address.map(IpAddr::V6).into_iter().collect()),
    ]
}

struct Owner {
    setup: Setup,
    /// Of IPv4 and IPv6.
    tables: [ServiceTable; 2],
    /// How many of them are in use. IPv6 is once the node has an address or a range of it.
    families: usize,
    ipv6_pods: Option<Ipv6Net>,
    /// A range that this machine cannot use, which is not reported again.
    unusable_ipv6: Option<Ipv6Net>,
    events: Recorder,
    health: HealthChecks,
    timing: Timing,
    paths: Paths,
    liveness: Liveness,
    lost_members: LostMembers,
    targets: watch::Sender<Targets>,
    record: Option<Record>,
    guard: Guard,
    guard_dirty: bool,
    encrypted: watch::Sender<Option<plan::Plan>>,
    check_at: Instant,
    nodes: Nodes,
    /// The other nodes that report that they forward nothing to their pods.
    blocked: BTreeSet<String>,
    /// The nodes whose endpoints get no traffic: the blocked ones, and those that fail their probes.
    avoided: BTreeSet<String>,
    /// The ranges to which connections are reset, and when they were written.
    lost_pods: (Vec<IpNet>, Instant),
    /// The last write has succeeded.
    loaded: bool,
    /// Watches that have not delivered their first list.
    missing: BTreeSet<Source>,
    dirty: BTreeSet<ServiceKey>,
    nodes_dirty: bool,
    routes_dirty: bool,
    waiting: Vec<oneshot::Sender<()>>,
    publish: watch::Sender<Progress>,
    flush_at: Option<Instant>,
    retry: Backoff,
    clock: Clock,
}

impl Owner {
    async fn run(mut self, mut feed: mpsc::Receiver<Update>, mut inbox: mpsc::Receiver<Command>, scope: &Scope) {
        self.publish_running_pods().await;
        let mut events = Vec::with_capacity(MAX_EVENTS_AT_ONCE);
        loop {
            let due = self.flush_at.filter(|_| self.missing.is_empty());
            tokio::select! {
                biased;
                () = scope.cancelled() => return,
                () = sleep_until(&self.clock, due) => self.flush().await,
                () = self.clock.sleep_until(self.check_at) => self.check().await,
                Ok(()) = self.liveness.dead.changed() => self.flush_within(Duration::ZERO),
                command = inbox.recv() => {
                    // What the watches delivered before the command belongs before it.
                    for event in std::iter::from_fn(|| feed.try_recv().ok()).take(FEED_CAPACITY) {
                        self.absorb(event);
                    }
                    match command {
                        Some(command) => self.obey(command),
                        // A shutdown during the start drops the handles first, which is no failure.
                        None => return scope.cancelled().await,
                    }
                }
                taken = feed.recv_many(&mut events, MAX_EVENTS_AT_ONCE) => {
                    if taken == 0 {
                        return;
                    }
                    events.drain(..).for_each(|event| self.absorb(event));
                }
            }
        }
    }

    /// The host ports of the sandboxes from before a restart.
    async fn publish_running_pods(&mut self) {
        let ipam = self.setup.ipam.lock().await;
        for (allocation, ports) in ipam.allocations().map(|allocation| (allocation, ipam.ports_of(allocation))) {
            for table in self.tables.iter_mut().filter(|_| !ports.is_empty()) {
                table.set_host_ports(&allocation.sandbox, &ports);
            }
        }
    }

    fn absorb(&mut self, update: Update) {
        match update {
            Update::Catalog(change) => {
                self.report_invalid_ranges(&change);
                let triggered = change.triggered();
                let touched = self.setup.catalog.write().update(change);
                self.timing.received(triggered.filter(|_| self.setup.proxy && !touched.is_empty()));
                self.dirty.extend(touched);
            }
            Update::Nodes(change) => {
                let own = &self.setup.node;
                let (zone, vxlan) = (self.nodes.zone(own).map(str::to_owned), self.nodes.vxlan(own));
                self.nodes_dirty |= self.nodes.update(change);
                self.nodes.vxlan(own).warn_if_newly_invalid(vxlan);
                if self.nodes.zone(own) != zone.as_deref() {
                    self.dirty.extend(self.setup.catalog.read().hinted_services().cloned());
                }
            }
            Update::Tunnels(record) => {
                self.guard_dirty |= self.record != record;
                self.record = record;
            }
            Update::Listed(source) => {
                if self.missing.remove(&source) && self.missing.is_empty() {
                    self.flush_within(Duration::ZERO);
                }
            }
        }
        if self.nodes_dirty || self.guard_dirty || !self.dirty.is_empty() {
            self.flush_within(COALESCE);
        }
    }

    /// Reports once for each version of a Service's exposure, so it comes before the catalog takes the change.
    fn report_invalid_ranges(&self, change: &Change) {
        let entries = match change {
            Change::Service(entry) => std::slice::from_ref(entry),
            Change::Services(entries) => entries.as_slice(),
            _ => return,
        };
        let catalog = self.setup.catalog.read();
        for entry in entries {
            let key = &entry.service.key;
            let changed = entry.exposure.as_deref().filter(|exposure| catalog.exposure(key) != Some(exposure));
            if let Some((service, message)) = changed.and_then(|exposure| exposure.warning(key)) {
                self.events.record(service, Level::Warning, "InvalidSourceRange", message);
            }
        }
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::HostPorts { sandbox, ports, done } => {
                for table in &mut self.tables {
                    table.set_host_ports(&sandbox, &ports);
                }
                self.waiting.extend(done);
            }
            Command::Barrier { done } => self.waiting.push(done),
        }
        self.flush_within(Duration::ZERO);
    }

    fn flush_within(&mut self, delay: Duration) {
        let due = self.clock.now() + delay;
        self.flush_at = Some(self.flush_at.map_or(due, |earlier| earlier.min(due)));
    }

    async fn flush(&mut self) {
        self.flush_at = None;
        let began = self.clock.now();
        if std::mem::take(&mut self.nodes_dirty) {
            self.take_nodes().await;
        }
        self.take_avoided_nodes();
        let dirty = std::mem::take(&mut self.dirty);
        self.plan_services(&dirty);
        let written = match self.write().await {
            Ok(written) => written,
            Err(error) => {
                tracing::error!(%error, "the service rules could not be written; they will be reloaded");
                self.health.set_proxy_healthy(false);
                self.loaded = false;
                // Rules that are merely outdated still serve.
                let cause = "the Service rules are missing and cannot be written; the node's log has the error of nft";
                let is_absent = super::is_absent().await;
                self.setup.faults.set(Subject::Rules, is_absent.then(|| cause.to_owned()));
                self.dirty = dirty;
                let delay = self.retry.next_delay();
                self.flush_within(delay);
                return;
            }
        };
        self.retry.reset();
        self.setup.faults.set(Subject::Rules, None);
        if self.setup.proxy {
            self.timing.written(began, &self.clock);
        }
        self.serve_health_checks(&dirty);
        self.write_lost_pods().await;
        self.routes_dirty |= written.get(1).is_some_and(Written::changes_cluster_ips);
        if std::mem::take(&mut self.routes_dirty) || dirty.contains(&api_service()) {
            self.write_routes().await;
            self.choose_probe_targets();
        }
        if self.setup.proxy && dirty.contains(&api_service()) {
            self.lost_members.set(self.members());
        }
        for (table, written) in self.tables.iter().zip(written) {
            table.forget_flows(&dirty, written).await;
        }
        self.publish.send_modify(|progress| progress.generation += 1);
        for done in self.waiting.drain(..) {
            // Whoever asked may have given up.
            let _unheard = done.send(());
        }
    }

    fn take_avoided_nodes(&mut self) {
        let avoided = &*self.liveness.dead.borrow() | &self.blocked;
        let changed = &avoided ^ &self.avoided;

        if !changed.is_empty() {
            self.dirty.extend(self.setup.catalog.read().services_on(&changed).cloned());
            self.avoided = avoided;
        }
    }

    fn plan_services(&mut self, dirty: &BTreeSet<ServiceKey>) {
        let catalog = self.setup.catalog.read();
        let zone = self.nodes.zone(&self.setup.node);
        for table in &mut self.tables[..self.families] {
            for key in dirty {
                table.plan(key, &catalog, zone, &self.avoided);
            }
        }
    }

    /// A node is lost when both this node's probes and the control plane say so. Otherwise a client with an open
    /// connection to one of its pods would retransmit for a quarter of an hour.
    async fn write_lost_pods(&mut self) {
        let dead = self.liveness.dead.borrow().clone();
        let lost = dead.iter().filter_map(|name| self.nodes.entry(name)).filter(|entry| !entry.node.ready);
        let ranges = lost.flat_map(|entry| [entry.node.pods.map(IpNet::V4), entry.ipv6_pods.map(IpNet::V6)]);
        let ranges: Vec<IpNet> = ranges.flatten().collect();

        let now = self.clock.now();
        let (written, at) = &self.lost_pods;
        if ranges == *written && (ranges.is_empty() || now < *at + LOST_LIFETIME / 2) {
            return;
        }

        for table in &self.tables[..self.families] {
            if let Err(error) = table.write_lost_pods(&ranges, &self.clock).await {
                return tracing::warn!(%error, "cannot update which nodes' connections are reset");
            }
        }
        self.lost_pods = (ranges, now);
    }

    /// Only once the rules are in force: a load balancer sends traffic as soon as a check succeeds.
    fn serve_health_checks(&mut self, dirty: &BTreeSet<ServiceKey>) {
        self.health.set_proxy_healthy(true);
        self.health.set_node_leaving(self.nodes.is_leaving(&self.setup.node));
        let catalog = self.setup.catalog.read();
        for key in dirty.iter().filter(|_| self.setup.proxy) {
            let exposure = catalog.exposure(key).filter(|exposure| exposure.proxy != Proxy::Other);
            let port = exposure.and_then(|exposure| exposure.health_check_port);
            self.health.set(key, port, catalog.groups_of(key), &self.setup.node);
        }
    }

    async fn write(&mut self) -> Result<Vec<Written>, nft::NftError> {
        // First, so that no rule leads to an endpoint whose range is not protected.
        self.write_guard().await?;
        let (used, unused) = self.tables.split_at_mut(self.families);
        for table in unused.iter_mut().filter(|_| !self.loaded) {
            table.remove_stale(&self.clock).await?;
        }
        let mut written = Vec::new();
        for table in used {
            written.push(table.write(&self.clock).await?);
        }
        self.loaded = true;
        Ok(written)
    }

    async fn write_guard(&mut self) -> Result<(), nft::NftError> {
        if !self.guard_dirty {
            return Ok(());
        }
        let observed = plan::Observed {
            node: &self.setup.node,
            demands_encryption: self.setup.encrypt_pod_traffic,
            nodes: &self.nodes,
            record: self.record.as_ref(),
            local_pods: self.setup.local_pods,
            services: self.setup.services,
        };
        let plan = plan::Plan::of(&observed);
        self.guard.write(&plan, &observed, &self.clock).await?;
        self.guard_dirty = false;
        self.encrypted.send_replace(Some(plan));
        Ok(())
    }

    /// Restores what another program has removed from the kernel.
    async fn check(&mut self) {
        if self.loaded {
            if self.guard.is_outdated(&self.clock).await {
                self.guard_dirty = true;
                self.flush_within(Duration::ZERO);
            }
            let mut is_lost = false;
            for table in &mut self.tables[..self.families] {
                is_lost |= table.is_lost().await;
            }
            if is_lost {
                tracing::warn!("another program removed the Service rules from nftables; restoring them");
                // UDP flows that began meanwhile are tracked untranslated, and are ended for dirty Services.
                self.dirty.extend(self.setup.catalog.read().services().map(|service| service.key.clone()));
                self.flush().await;
            }
            self.write_lost_pods().await;
            self.paths.converge().await;
        }
        self.publish_targets();
        if self.missing.is_empty() {
            self.choose_probe_targets();
        }
        self.check_at = self.clock.now() + CHECK_EVERY;
    }

    /// Among the other nodes that have an endpoint.
    fn choose_probe_targets(&self) {
        let (catalog, own) = (self.setup.catalog.read(), self.setup.node.as_str());
        let probes = self.setup.proxy && !self.setup.without_pod_network;
        let policy_namespaces = self.setup.policy_namespaces.as_ref().and_then(|known| known.lock().clone());
        let mut endpoints: BTreeMap<&str, BTreeSet<PeerPod>> = BTreeMap::new();
        for service in catalog.services().filter(|_| probes) {
            let may_be_isolated =
                policy_namespaces.as_ref().is_none_or(|known| known.contains(&*service.key.namespace));
            for endpoint in catalog.groups_of(&service.key).flat_map(|group| &group.endpoints) {
                if let Some(node) = endpoint.node.as_deref().filter(|node| *node != own) {
                    let pod = PeerPod { may_be_isolated, address: endpoint.address };
                    // A hung agent makes its endpoints unready, but an answer from one still shows that they run.
                    let may_answer = endpoint.ready || self.nodes.get(node).is_some_and(|node| !node.ready);
                    endpoints.entry(node).or_default().extend(may_answer.then_some(pod));
                }
            }
        }
        let names: BTreeSet<&str> = endpoints.keys().copied().collect();

        let near = self.nodes.entries().filter(|it| it.node.ready && it.zone.as_deref() == self.nodes.zone(own));
        let near = near.filter_map(|it| Some((it.node.name.as_str(), it.unreachable.as_deref()?))).collect();
        let duties = witnesses::duties(own, &names, &near);
        let addressed = |names: BTreeSet<&str>| {
            let peer = |name: &str| self.peer(name, endpoints.get(name)?);
            names.into_iter().filter_map(|name| Some((name.to_owned(), peer(name)?))).collect()
        };
        // A witness stays one, so that a cluster at the threshold does not rewrite all its Nodes again and again.
        let published = self.nodes.entry(own).map(|entry| entry.unreachable.clone());
        let published = published.filter(|published| published.is_some() || names.len() > witnesses::PROBED_MAX);
        let targets =
            liveness::Targets { probed: addressed(duties.probed), reported: addressed(duties.reported), published };
        self.liveness.targets.send_replace(targets);
    }

    /// How to probe a node with these endpoints. The path to its pods counts once this node has written its routes.
    fn peer(&self, name: &str, endpoints: &BTreeSet<PeerPod>) -> Option<Peer> {
        let entry = self.nodes.entry(name)?;
        let family = self.setup.underlay;
        let written = self.targets.borrow();

        let source = family.pick(written.source.map(IpAddr::V4), written.ipv6_source.map(IpAddr::V6));
        let range = family.pick(entry.node.pods.map(IpNet::V4), entry.ipv6_pods.map(IpNet::V6));
        let path = source.zip(range).and_then(|(source, range)| PodPath::new(source, range, endpoints.iter().copied()));

        Some(Peer { address: entry.address(family)?, path })
    }

    /// Ranges of pods.
    async fn take_nodes(&mut self) {
        let own = self.nodes.get(&self.setup.node).and_then(|node| node.pods);
        if let Some(range) = own.filter(|range| self.setup.local_pods != Some(*range)) {
            tracing::info!(%range, "pod addresses of this node");
            self.setup.local_pods = Some(range);
            self.setup.ipam.lock().await.set_range(range);
            // Which endpoints are this node's own pods has changed for all services.
            self.dirty.extend(self.setup.catalog.read().services().map(|service| service.key.clone()));
        }
        self.take_ipv6_range().await;
        self.take_blocked_nodes();
        let [ipv4, ipv6] = &mut self.tables;
        let ranges = self.nodes.values().filter_map(|node| node.pods).map(IpNet::V4).collect();
        ipv4.set_pod_ranges(self.setup.local_pods.map(IpNet::V4), &ranges);
        if self.families > 1 {
            let ranges = self.nodes.entries().filter_map(|entry| entry.ipv6_pods).map(IpNet::V6).collect();
            ipv6.set_pod_ranges(self.ipv6_pods.map(IpNet::V6), &ranges);
        }
        (self.routes_dirty, self.guard_dirty) = (true, true);
    }

    fn take_blocked_nodes(&mut self) {
        let blocked = self.nodes.entries().filter(|entry| entry.blockage.as_deref() == Some(FORWARDING_BLOCKED));
        self.blocked = blocked.map(|entry| entry.node.name.clone()).filter(|name| *name != self.setup.node).collect();
    }

    async fn take_ipv6_range(&mut self) {
        let own = self.nodes.entry(&self.setup.node).and_then(|entry| entry.ipv6_pods);
        let Some(range) = own.filter(|_| own != self.ipv6_pods && own != self.unusable_ipv6) else { return };
        if let Err(error) = ipv6::enable() {
            tracing::warn!(%range, %error, "pods get no IPv6 addresses; enable IPv6 on this machine and restart the agent");
            self.unusable_ipv6 = own;
            return;
        }
        tracing::info!(%range, "IPv6 pod addresses of this node");
        (self.ipv6_pods, self.families) = (own, self.tables.len());
        self.setup.ipam.lock().await.set_ipv6_range(range);
        self.dirty.extend(self.setup.catalog.read().services().map(|service| service.key.clone()));
    }

    /// While traffic is encrypted, VXLAN goes to a node's address in its pod range, which only WireGuard reaches.
    fn ipv6_tunnel(&self, is_encrypted: bool) -> Option<ipv6::Tunnel> {
        let local_pods = self.ipv6_pods?;
        let others = self.nodes.entries().filter(|it| it.routes_ipv6 && it.node.name != self.setup.node);
        let peers = others.filter_map(|entry| {
            let node = entry.address(self.setup.underlay)?;
            let via = if is_encrypted { vxlan::node_address(entry.node.pods?).into() } else { node };
            Some((entry.ipv6_pods.filter(|range| *range != local_pods)?, ipv6::Peer { node, via }))
        });
        let members = self.members_without_node().into_iter().filter_map(|member| match member {
            IpAddr::V6(address) => Some((vxlan::member_range(address), ipv6::Peer::at(member))),
            IpAddr::V4(_) => None,
        });
        let peers = peers.chain(members);
        let catalog = self.setup.catalog.read();
        let addresses = catalog.services().filter(|_| self.setup.proxy).flat_map(|service| &service.cluster_ips);
        let services = addresses.filter_map(|address| match address {
            IpAddr::V6(address) => Some(Ipv6Net::from(*address)),
            IpAddr::V4(_) => None,
        });
        Some(ipv6::Tunnel { local_pods, peers: peers.collect(), services: services.collect() })
    }

    /// Routes to other nodes' pods. Only with the rules in force: a packet that took a route before its range counted as
    /// pods would carry this node's address instead of its pod's.
    async fn write_routes(&mut self) {
        if self.setup.without_pod_network {
            // No route is wanted, so this removes those of an earlier run.
            return self.paths.converge().await;
        }
        let own = &self.setup.node;
        let tunnelled = |node: &&NodeAddress| self.nodes.forces_vxlan(own) || self.nodes.forces_vxlan(&node.name);
        let members = self.members_without_node().into_iter().filter_map(|member| match member {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
        let (members, family) = (members.collect::<BTreeSet<_>>(), self.setup.underlay);
        let forced_members = members.iter().copied().filter(|_| self.nodes.forces_vxlan(own));
        let is_encrypted = self.encrypted.borrow().as_ref().is_some_and(|plan| plan.encrypts_nodes);
        let in_wireguard = self.nodes.values().filter_map(|node| node.pods.filter(|_| is_encrypted));
        let in_wireguard = in_wireguard.map(|pods| vxlan::node_address(pods).into());
        let nodes = self.nodes.entries().filter_map(|entry| entry.address(family)).chain(in_wireguard);
        let wanted = Wanted {
            routes: routes::plan(self.nodes.values().filter(|_| !is_encrypted), own),
            forced: self
                .nodes
                .values()
                .filter(tunnelled)
                .filter_map(|node| node.address)
                .chain(forced_members)
                .collect(),
            local_pods: self.setup.local_pods,
            members,
            ready: self.nodes.entries().filter(|it| it.node.ready).filter_map(|it| it.address(family)).collect(),
            own: self.nodes.vxlan(own),
            mtu: self.setup.tunnel_mtu,
            ipv6: self.ipv6_tunnel(is_encrypted),
            announces_ipv6: self.nodes.entry(own).is_some_and(|entry| entry.routes_ipv6),
            is_encrypted,
            nodes: nodes.collect(),
        };
        self.paths.set(wanted).await;
        self.publish_targets();
    }

    fn publish_targets(&self) {
        let reports_blocked_pods = self.nodes.entry(&self.setup.node).is_some_and(|own| own.blockage.is_some());
        self.targets.send_replace(Targets { reports_blocked_pods, ..self.paths.targets() });
    }

    fn members(&self) -> BTreeSet<SocketAddr> {
        let catalog = self.setup.catalog.read();
        let key = api_service();

        let mut members = BTreeSet::new();
        for group in catalog.groups_of(&key) {
            for port in group.ports.iter().filter_map(|port| port.port) {
                members.extend(group.endpoints.iter().map(|endpoint| SocketAddr::new(endpoint.address, port)));
            }
        }
        members
    }

    fn members_without_node(&self) -> BTreeSet<IpAddr> {
        let (catalog, key, family) = (self.setup.catalog.read(), api_service(), self.setup.underlay);
        let addresses = catalog.groups_of(&key).flat_map(|group| &group.endpoints).map(|own| own.address);
        let is_node = |address: IpAddr| self.nodes.entries().any(|entry| entry.address(family) == Some(address));
        addresses.filter(|address| family.has(*address) && !is_node(*address)).collect()
    }
}

/// Its endpoints are the members.
fn api_service() -> ServiceKey {
    ServiceKey::new("default", "kubernetes")
}

async fn sleep_until(clock: &Clock, due: Option<Instant>) {
    match due {
        Some(due) => clock.sleep_until(due).await,
        None => std::future::pending().await,
    }
}
