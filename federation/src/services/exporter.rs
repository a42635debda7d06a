//! The hub's side: one task for each member, which publishes that member's exports and writes the others' into it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Scope;
use quorate_env::contain::Panic;
use serde_json::{Value, json};

use super::changes::Changes;
use super::directory::{Directory, Settings};
use super::export_plan::{self, Observed};
use super::firewall::{self, Firewalls};
use super::global::{delegation, publisher};
use super::mirror::{Index, Mirror};
use super::offer::{self, Nodes};
use super::ownership::Ownership;
use super::tunnel_record;
use super::tunnel_writer::TunnelWriter;
use super::worker::{Dirty, Queue, Worker};
use super::{EXPORTS, RECORDS, SERVICES, SLICES, definitions, hub_status, import_check, outdated, properties};
use crate::client::{Client, Error, Resource, api_client};
use crate::cluster::{API_VERSION, Cluster, OPEN_NODE_PORTS_ANNOTATION};
use crate::members::{MemberCluster, Registry};
use crate::watcher::Source;

const NODES: Resource = Resource::new("v1", "nodes", "Node");
const NAMESPACES: Resource = Resource::new("v1", "namespaces", "Namespace");

/// After a pass over all members, the pause for each of them. Every member changes after a restart, and one pass for
/// each change would cost members times members.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(200);

type Shared = Arc<Mutex<Directory>>;

/// Starts the hub's tasks for multi-cluster services in `scope`.
pub(crate) fn spawn(hub: &Client, members: &Registry, scope: &Scope) {
    let directory = Shared::default();
    let (rest, roles) = (hub.clone(), &[definitions::ROLES]);
    scope.spawn_until_cancelled("service-roles", async move { definitions::install(&rest, roles).await });
    let status = hub_status::run(hub.clone(), Arc::clone(&directory), scope.clone());
    scope.spawn_lasting_until_cancelled("export-status", status);
    scope.spawn_lasting_until_cancelled("profiles", properties::profiles::run(hub.clone(), scope.clone()));
    let zones = delegation::run(hub.clone(), Arc::clone(&directory), scope.clone());
    scope.spawn_lasting_until_cancelled("global-zones", zones);

    let (mut updates, registry, hub, parent) = (members.subscribe(), members.clone(), hub.clone(), scope.clone());
    scope.spawn_until_cancelled("exporters", async move {
        let mut running = BTreeMap::new();
        loop {
            let members = Arc::clone(&updates.borrow_and_update());
            follow(&members, &registry, &mut running, &directory, &hub, &parent);
            // While a snapshot is held, the registry copies all members to change one.
            drop(members);
            hub.env().clock.sleep(PAUSE_PER_MEMBER * u32::try_from(running.len()).unwrap_or(u32::MAX)).await;
            if updates.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Starts and stops the tasks of members. `running` holds the UID and the scope of each.
fn follow(
    members: &BTreeMap<String, MemberCluster>,
    registry: &Registry,
    running: &mut BTreeMap<String, (String, Scope)>,
    shared: &Shared,
    hub: &Client,
    parent: &Scope,
) {
    let mut directory = shared.lock();
    let mut changed = false;
    running.retain(|name, (uid, scope)| {
        let stays = members.get(name).is_some_and(|it| it.cluster.metadata.uid == *uid && !it.cluster.is_leaving());
        if !stays {
            scope.cancel();
            directory.sites.remove(name);
            directory.excluded.remove(name);
            changed = true;
        }
        stays
    });
    for (name, member) in members.iter().filter(|(_, member)| !member.cluster.is_leaving()) {
        let settings = settings(&member.cluster);
        if let Some(excluded) = directory.excluded.get_mut(name) {
            *excluded = settings;
            continue;
        }
        let site = directory.sites.entry(name.clone()).or_default();
        changed |= site.settings != settings;
        site.settings = settings;
        if !running.contains_key(name) {
            let scope = parent.child(&format!("services of {name}"));
            let serving = serve(member.clone(), registry.clone(), hub.clone(), Arc::clone(shared), scope.clone());
            scope.spawn_until_cancelled("ownership", serving);
            running.insert(name.clone(), (member.cluster.metadata.uid.clone(), scope));
            changed = true;
        }
    }
    if changed {
        directory.wake_all();
        directory.hub_queue.push_all();
    }
}

fn settings(cluster: &Cluster) -> Settings {
    Settings {
        region: cluster.spec.region.clone(),
        network: cluster.spec.network.clone(),
        import_only: cluster.spec.import_only,
        egress_ranges: cluster.spec.egress_ranges.clone(),
        upstream: cluster.status.distribution == "Kubernetes",
        opens_node_ports: cluster.metadata.annotations.get(OPEN_NODE_PORTS_ANNOTATION).is_some_and(|it| it == "true"),
        encrypt: cluster.spec.encrypt,
    }
}

/// Runs the tasks of one member while this hub owns its services.
async fn serve(member: MemberCluster, registry: Registry, hub: Client, shared: Shared, parent: Scope) {
    let (name, rest) = (
        member.cluster.name(),
        api_client(member.client.clone(), hub.env().clone()).with_cluster(member.cluster.name()),
    );
    definitions::install(&rest, definitions::MEMBER).await;
    let mut ownership = Ownership::new(rest.clone(), registry.hub_id());
    loop {
        let exclude = |is_excluded| shared.lock().exclude(name, is_excluded);
        ownership.acquired(&hub, &reference(&member.cluster), exclude).await;
        let queues = shared.lock().sites.get(name).map(|site| [&site.queue, &site.names_queue].map(Arc::clone));
        let (Some(queues), Some(current)) = (queues, registry.get(name)) else { return };
        let ([worker, names], scope) = (queues.map(|queue| Worker::new(rest.clone(), queue)), parent.child("owned"));
        let publisher = publisher::run(name.to_owned(), names, Arc::clone(&shared), scope.clone());
        scope.spawn_until_cancelled("names", publisher);
        let properties = properties::publish(name.to_owned(), rest.clone(), hub.clone(), scope.clone());
        scope.spawn_until_cancelled("properties", properties);
        let check = import_check::run(name.to_owned(), rest.clone(), hub.clone(), registry.clone());
        scope.spawn_until_cancelled("import-check", check);
        let exporter = run(current.cluster, hub.clone(), worker, Arc::clone(&shared), scope.clone());
        scope.spawn_until_cancelled("exporter", exporter);
        ownership.lost().await;
        scope.cancel();
    }
}

fn reference(cluster: &Cluster) -> Value {
    let metadata = json!({"name": cluster.name(), "uid": cluster.metadata.uid});
    json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": metadata})
}

async fn run(cluster: Arc<Cluster>, hub: Client, mut worker: Worker, directory: Shared, scope: Scope) {
    let object = reference(&cluster);
    let mut tunnels = TunnelWriter::new(&cluster, &hub, &scope);
    let mut watches = Watches::new(&worker.rest, &worker.queue, scope);
    loop {
        let mut dirty = worker.next().await;
        let tunnels_dirty = dirty.keys.remove(&tunnel_record::key()) || dirty.all;
        if watches.exports.take_not_served() | watches.records.take_not_served() {
            definitions::install(&worker.rest, definitions::MEMBER).await;
            Box::pin(outdated::report(&worker.rest, &hub, &object)).await;
        }
        let needs_nodes = directory.lock().needs_nodes() || tunnels.has_reported();
        // A watch that is still listing queues everything when it is done, so nothing is lost here.
        let is_synced = watches.prepare(needs_nodes);
        if (watches.topology.is_none() || tunnels.observe(&directory, &worker)) && is_synced {
            let plans = watches.plan(cluster.name(), dirty, &directory, &worker);
            worker.write(plans).await;
            if tunnels_dirty {
                tunnels.write(&directory, &mut worker).await;
            }
        }
    }
}

/// The watches of one member. Most start only when they are needed.
struct Watches {
    exports: Mirror,
    records: Mirror,
    /// Nodes, control plane addresses and namespaces, once any cluster exports something or needs tunnels.
    topology: Option<[Mirror; 3]>,
    /// Services, EndpointSlices and the firewalls' pods, once this cluster exports something.
    backends: Option<[Mirror; 3]>,
    rest: Client,
    queue: Arc<Queue>,
    scope: Scope,
}

impl Watches {
    fn new(rest: &Client, queue: &Arc<Queue>, scope: Scope) -> Self {
        let [exports, records] =
            [EXPORTS, RECORDS].map(|it| Mirror::start(&scope, Source::new(rest, it), Index::Name, queue));
        Self { exports, records, topology: None, backends: None, rest: rest.clone(), queue: Arc::clone(queue), scope }
    }

    /// Starts the watches that are needed now, and returns whether all have listed.
    fn prepare(&mut self, needs_nodes: bool) -> bool {
        if !(self.exports.is_synced() && self.records.is_synced()) {
            return false;
        }
        let all = |resource| Source::new(&self.rest, resource);
        let watch = |source, index| Mirror::start(&self.scope, source, index, &self.queue);
        let exports = !self.exports.is_empty();
        if self.topology.is_none() && (exports || needs_nodes || !self.records.is_empty()) {
            let control_plane = all(SLICES).namespace("default").labels("kubernetes.io/service-name=kubernetes");
            self.topology = Some([
                watch(all(NODES), Index::All(offer::project_node)),
                watch(control_plane, Index::All(Value::clone)),
                watch(all(NAMESPACES), Index::All(|it| json!(it["metadata"]["deletionTimestamp"].is_null()))),
            ]);
        }
        if self.backends.is_none() && exports {
            let firewalls = all(firewall::PODS).namespace(firewall::NAMESPACE).labels(firewall::SELECTOR);
            self.backends = Some([
                watch(all(SERVICES), Index::Service),
                watch(all(SLICES), Index::Service),
                watch(firewalls, Index::All(firewall::project_pod)),
            ]);
        }
        self.topology.iter().flatten().chain(self.backends.iter().flatten()).all(Mirror::is_synced)
    }

    fn plan(&self, cluster: &str, mut dirty: Dirty, shared: &Shared, worker: &Worker) -> Vec<Changes> {
        let is_first = (shared.lock().sites.get(cluster))
            .is_some_and(|site| site.offers.is_none() || self.topology.is_some() && site.nodes.is_none());
        if dirty.all || is_first {
            dirty.keys.extend(self.exports.keys().into_iter().chain(self.records.keys()));
            dirty.keys.extend(shared.lock().keys());
            if let Some([nodes, control_plane, _]) = &self.topology {
                let (nodes, mut directory) = (Nodes::of(&nodes.all(), &control_plane.all()), shared.lock());
                // While a Node does not decode, the last known nodes stay. Without any, nothing can be planned.
                match nodes {
                    Some(nodes) => directory.publish_nodes(cluster, nodes),
                    None if directory.sites.get(cluster).is_some_and(|site| site.nodes.is_some()) => {}
                    None => return Vec::new(),
                }
            }
        }
        let (mut offers, mut inputs) = (Vec::new(), Vec::new());
        for key in dirty.keys {
            let export = self.exports.get(&key).filter(|_| self.backends.is_some());
            let [services, slices] = self.backends.as_ref().map_or_default(|[a, b, _]| [a.of(&key), b.of(&key)]);
            let offer = || export.as_ref().map(|export| offer::offer(export, &services, &slices)).transpose();
            // A held export keeps its last offer, as one does that fails to decode.
            let offer = worker
                .plan(&key, export.as_deref(), offer)
                .unwrap_or_else(|| Err(Error::status(500, Panic.to_string())));
            if let Ok(offer) = &offer {
                let invalid = offer.as_ref().and_then(|offer| offer.as_ref().err().cloned());
                inputs.push((key.clone(), export, invalid, services, slices));
            }
            offers.push((key, offer.map(|offer| offer.and_then(Result::ok))));
        }
        shared.lock().publish_offers(cluster, offers);

        let Some([.., namespaces]) = &self.topology else { return Vec::new() };
        let firewalls = self.backends.as_ref().map_or_default(|[.., pods]| Firewalls::of(&pods.all()));
        let (now, mut plans) = (self.rest.now(), Vec::new());
        for (key, export, invalid, services, slices) in &inputs {
            let mut directory = shared.lock();
            let Some(site) = directory.sites.get(cluster) else { break };
            let plan = || {
                export_plan::plan(&Observed {
                    key,
                    cluster,
                    site,
                    sites: &directory.sites,
                    zones: directory.zones.as_ref(),
                    has_namespace: namespaces
                        .get(&(String::new(), key.0.clone()))
                        .is_some_and(|active| *active == true),
                    record: self.records.get(key).as_deref(),
                    export: export.as_deref(),
                    invalid: invalid.as_ref(),
                    services,
                    slices,
                    firewalls: &firewalls,
                    refusal: worker.refusal(key).as_deref(),
                    now: &now,
                })
            };
            let Some((changes, conditions)) = worker.plan(key, export.as_deref(), plan) else { continue };
            directory.report(cluster, key, conditions);
            plans.push(changes);
        }
        plans
    }
}
