//! What an importing cluster derives from a ClusterSetService: a ServiceImport, a Service and EndpointSlices. Pure.

mod backends;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::quorate::network::{ENDPOINT_WEIGHT_ANNOTATION, SOURCE_CLUSTERS_ANNOTATION};
use serde_json::{Value, json};

use super::changes::{self, Changes, Condition, named, owned_metadata};
use super::merge::{merge, with_port_names};
use super::model::{Export, Family, Group, Port, Properties, Record, Route, State, groups_of};
use super::probe::{Health, MAX_PROBED_PORTS, Target};
use super::projections::{ServiceSpec, Slice};
use super::tiers::{self, Capacity, Tier};
use super::weights::Weights;
use super::{IMPORTS, SERVICES, fallback_name, import_name, name};
use crate::object;
use crate::watcher::Key;

/// Endpoints of one export that are probed. The others are up while any of these is.
pub(super) const MAX_PROBED: usize = 16;
const SOURCE_CLUSTER_LABEL: &str = "multicluster.kubernetes.io/source-cluster";
/// On a slice whose endpoints are nodes: how many ready pods the export has behind them.
const READY_PODS_ANNOTATION: &str = "federation.quorate.io/ready-pods";

/// The service proxy of the importing cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    Quorate,
    /// It gives all endpoints the same share.
    Upstream,
}

#[derive(Debug)]
pub(super) struct Observed<'a> {
    pub key: &'a Key,
    /// The ClusterSetService, and its decoded spec.
    pub object: Option<&'a Value>,
    pub record: &'a Record,
    pub import: Option<&'a Value>,
    pub services: &'a [Arc<Value>],
    pub slices: &'a [Arc<Value>],
    pub health: &'a BTreeMap<Target, Health>,
    pub proxy: Proxy,
    /// Why the last writes were refused.
    pub refusal: Option<&'a str>,
    pub now: &'a str,
}

/// The remote endpoints to probe.
pub(super) fn targets(record: &Record) -> Vec<Target> {
    let of_export = |export: &Export| -> Vec<Target> {
        let all = export
            .groups
            .iter()
            .flat_map(|group| (0..group.endpoints.len()).filter_map(move |at| target(export, group, at)));
        all.take(MAX_PROBED).collect()
    };
    record.exports.iter().flat_map(of_export).collect()
}

fn target(export: &Export, group: &Group, index: usize) -> Option<Target> {
    let endpoint = group.endpoints.get(index).filter(|_| !export.unprobed)?;
    let has_tcp = group.ports.iter().any(|port| port.protocol == "TCP");
    let ports = group.ports.iter().filter(|port| !has_tcp || port.protocol == "TCP");
    // Peers find each other by a headless service's names before they listen.
    let listens = has_tcp && !export.properties.headless;
    let ports: Vec<u16> = ports.map(|port| port.number).take(MAX_PROBED_PORTS).collect();
    // A node without a pod of an export that preserves sources. Its node port answers once it has one.
    let is_standby =
        export.route == Route::NodePorts && export.ready > 0 && endpoint.state == State::NotReady && listens;
    let is_probed = !ports.is_empty() && (endpoint.state == State::Ready || is_standby);
    is_probed.then_some(Target { address: endpoint.address, ports, listens, is_standby })
}

pub(super) fn plan(observed: &Observed<'_>) -> Changes {
    let mut changes = Changes::new(observed.key);
    let derived_name = import_name(&observed.key.1);
    let derived = named(observed.services, &derived_name);
    let (Some(owner), Some(merged)) = (observed.object, merge(&observed.record.exports)) else {
        changes.remove(&SERVICES, derived);
        changes.slices(&derived_name, observed.slices, Vec::new());
        changes.slices(&observed.key.1, observed.slices, Vec::new());
        backends::remove_except(observed, &BTreeSet::new(), &mut changes);
        changes.remove(&IMPORTS, observed.import);
        return changes;
    };
    let (Ok(service), Ok(existing)) =
        (derived.map(object::spec::<ServiceSpec>).transpose(), Slice::all(observed.slices))
    else {
        return changes;
    };
    // A Service cannot change its family, or become or stop being headless; it is created again once it is gone.
    let shape = |service: &ServiceSpec| (service.cluster_ip == "None", Family::of_service(service));
    if service.as_ref().is_some_and(|service| shape(service) != (merged.headless, merged.family)) {
        changes.remove(&SERVICES, derived);
        return changes;
    }
    let sources: Vec<Source<'_>> =
        observed.record.exports.iter().map(|it| Source::new(it, &merged, observed, &existing)).collect();
    let routed = with_port_names(&merged);
    changes.slices(&derived_name, observed.slices, slices(&sources, &routed, owner));
    changes.slices(&observed.key.1, observed.slices, fallback(&sources, &merged, owner));

    // A deleted Service gets its address back, unless the server refuses that.
    let former = observed.import.filter(|_| observed.refusal.is_none()).and_then(|it| it["spec"]["ips"][0].as_str());
    let former = former.filter(|address| merged.family.has(address));
    let ip = service.as_ref().map(|service| service.cluster_ip.as_str()).or(former).filter(|_| !merged.headless);
    let mut spec = shared_spec(&routed);
    spec["clusterIP"] = if merged.headless { json!("None") } else { json!(ip) };
    let mut metadata = owned_metadata(&derived_name, owner);
    if !observed.record.sources.is_empty() {
        metadata["annotations"][SOURCE_CLUSTERS_ANNOTATION] = json!(json!(observed.record.sources).to_string());
    }
    changes.ensure(&SERVICES, derived, json!({ "metadata": metadata, "spec": spec }));
    changes.ensure(&IMPORTS, observed.import, service_import(&merged, ip, owner));
    backends::ensure(observed, &sources, &routed, owner, &mut changes);

    if let Some(import) = observed.import {
        let ready = match (observed.refusal, derived) {
            (Some(refusal), _) => Condition::new("Ready", false, "Failed", refusal),
            (None, None) => Condition::new("Ready", false, "Pending", "The derived Service is being created."),
            (None, Some(_)) => Condition::new("Ready", true, "Ready", &format!("Routed by Service {derived_name}.")),
        };
        let clusters: BTreeSet<&str> = sources.iter().map(|source| source.export.cluster.as_str()).collect();
        let clusters: Vec<Value> = clusters.into_iter().map(|cluster| json!({ "cluster": cluster })).collect();
        let status = json!({ "clusters": clusters, "endpointSliceObjects": "Present" });
        let mut conditions = vec![ready, reachable(&sources, &merged)];
        if observed.proxy == Proxy::Upstream && sources.iter().filter(|source| source.weight > 0).count() > 1 {
            let message = "kube-proxy has no weights, so clusters with a positive weight share this cluster's connections \
                           by their endpoints. For exact shares, use an HTTP gateway with the export's backends.";
            conditions.push(Condition::new("Weighted", false, "ProxyWithoutWeights", message));
        }
        changes.status(&IMPORTS, import, status, &conditions, observed.now);
    }
    changes
}

/// The fields that a Service and a ServiceImport have in common.
fn shared_spec(merged: &Properties) -> Value {
    let set = |value: &str| if value.is_empty() { Value::Null } else { json!(value) };
    let affinity = json!({ "clientIP": { "timeoutSeconds": merged.affinity_seconds } });
    json!({
        "ports": merged.ports,
        "ipFamilies": [merged.family],
        "sessionAffinity": set(&merged.session_affinity),
        "sessionAffinityConfig": (merged.affinity_seconds > 0).then_some(affinity),
        "internalTrafficPolicy": set(&merged.internal_traffic_policy),
        "trafficDistribution": set(&merged.traffic_distribution),
    })
}

fn service_import(merged: &Properties, ip: Option<&str>, owner: &Value) -> Value {
    let (mut metadata, mut spec) = (owned_metadata(name(owner), owner), shared_spec(merged));
    metadata["labels"] = json!(merged.labels);
    metadata["annotations"] = json!(merged.annotations);
    spec["type"] = json!(if merged.headless { "Headless" } else { "ClusterSetIP" });
    spec["ips"] = json!(ip.map(|ip| [ip]));
    json!({ "metadata": metadata, "spec": spec })
}

/// An export, with the endpoints through which this cluster reaches it.
struct Source<'a> {
    export: &'a Export,
    tier: Tier,
    groups: Vec<Group>,
    /// For each endpoint of each group, whether it is ready and reachable.
    up: Vec<Vec<bool>>,
    /// All its probes have failed.
    down: bool,
    /// Its explicit weight; 0 without one.
    weight: u32,
    is_drained: bool,
}

impl<'a> Source<'a> {
    fn new(export: &'a Export, merged: &Properties, observed: &Observed<'_>, slices: &[Slice]) -> Self {
        let region = &observed.record.region;
        let (tier, groups) = match export.route {
            _ if export.properties.family != merged.family => (Tier::Anywhere, Vec::new()),
            Route::Local => (Tier::Cluster, groups_of(&observed.key.1, merged.family, slices)),
            Route::NodePorts if merged.headless => (Tier::Anywhere, Vec::new()),
            _ if !region.is_empty() && export.region == *region => (Tier::Region, export.groups.clone()),
            _ => (Tier::Anywhere, export.groups.clone()),
        };
        let probe = |group: &Group, at: usize| {
            let target = target(export, group, at).filter(|_| export.route != Route::Local)?;
            Some((*observed.health.get(&target)?, target.address.to_string()))
        };
        let probes: Vec<Vec<_>> =
            groups.iter().map(|group| (0..group.endpoints.len()).map(|at| probe(group, at)).collect()).collect();
        let results: Vec<Health> = probes.iter().flatten().flatten().map(|(health, _)| *health).collect();
        let down = !results.is_empty() && results.iter().all(|health| *health == Some(false));
        let is_up = |probe: &Option<(Health, String)>| match probe {
            Some((Some(up), _)) => *up,
            // Until its first result, as after a change of leader, an endpoint stays in or out of rotation.
            Some((None, address)) => is_in_rotation(address, &export.cluster, &observed.key.1, slices),
            None => !down,
        };
        let up = groups.iter().zip(&probes).map(|(group, probes)| {
            let endpoints = || group.endpoints.iter().zip(probes);
            // A standby node also answers for a terminating pod, so it serves only when no other node does.
            let uses_standby = !endpoints().any(|(endpoint, probe)| endpoint.state == State::Ready && is_up(probe));
            endpoints()
                .map(|(it, probe)| (it.state == State::Ready || uses_standby && probe.is_some()) && is_up(probe))
                .collect()
        });
        let weights: Weights = merged.weights.parse().unwrap_or_default();
        let (weight, is_drained) = (weights.of(&export.cluster), weights.drains(&export.cluster));
        Self { export, tier, up: up.collect(), groups, down, weight, is_drained }
    }

    /// The port of `group` behind a port of the import. A Service that gives the port another number does not serve it.
    fn backend_port(&self, group: &Group, port: &Port) -> Option<Port> {
        let own = self.export.properties.ports.iter().find(|own| own.has_number_of(port))?;
        let backend = group.ports.iter().find(|it| it.name == own.name && it.protocol == own.protocol)?;
        Some(Port { number: backend.number, ..port.clone() })
    }

    fn capacity(&self, port: &Port) -> Capacity {
        let mut capacity = Capacity { tier: self.tier, ready: 0, total: 0 };
        for (group, up) in
            self.groups.iter().zip(&self.up).filter(|(group, _)| self.backend_port(group, port).is_some())
        {
            let ready = up.iter().filter(|up| **up).count();
            if self.export.route == Route::NodePorts {
                // Any one node leads to all pods.
                (capacity.ready, capacity.total) = (if ready > 0 { self.export.ready } else { 0 }, self.export.total);
            } else {
                capacity.ready += ready;
                capacity.total += group.endpoints.iter().filter(|it| it.state != State::Terminating).count();
            }
        }
        capacity
    }

    /// Which endpoints of a group get traffic.
    fn rotation(&self, group: usize, reach: Reach<'_>) -> Vec<bool> {
        let endpoints = self.groups[group].endpoints.iter().zip(&self.up[group]);
        let usable = endpoints.map(|(endpoint, up)| match reach {
            _ if self.is_drained => false,
            Reach::Only(cluster) => *up && self.export.cluster == cluster,
            Reach::UpTo(tier) => *up && self.tier <= tier,
            Reach::Weighted => *up && self.weight > 0,
            Reach::IgnoreProbes => endpoint.state == State::Ready,
        });
        // kube-proxy weighs endpoints equally, so a cluster gets no more nodes than it has ready pods.
        let mut left = match (self.export.route, reach) {
            (Route::NodePorts, Reach::Only(_) | Reach::UpTo(_) | Reach::Weighted) => self.export.ready,
            _ => usize::MAX,
        };
        let limit = |usable: bool| {
            let taken = usable && left > 0;
            left -= usize::from(taken);
            taken
        };
        usable.map(limit).collect()
    }

    /// The cluster's weight, or else its ready pods, divided among its endpoints in rotation. `None` for the default.
    fn endpoint_weight(&self, port: &Port, reach: Reach<'_>) -> Option<String> {
        let total = match (reach, self.export.route) {
            (Reach::Weighted | Reach::IgnoreProbes, _) if self.weight > 0 => self.weight,
            (_, Route::NodePorts) => u32::try_from(self.export.ready).ok()?,
            _ => return None,
        };
        let serving = (0..self.groups.len()).filter(|at| self.backend_port(&self.groups[*at], port).is_some());
        let endpoints = u32::try_from(serving.flat_map(|at| self.rotation(at, reach)).filter(|it| *it).count()).ok()?;
        (endpoints > 0 && endpoints != total).then(|| format!("{:.6}", f64::from(total) / f64::from(endpoints)))
    }
}

fn is_in_rotation(address: &String, cluster: &str, service: &str, slices: &[Slice]) -> bool {
    let prefix = format!("{}.{cluster}.", import_name(service));
    let slices = slices.iter().filter(|slice| slice.metadata.name.starts_with(&prefix));
    let mut endpoints = slices.flat_map(|slice| &slice.endpoints);
    endpoints.any(|endpoint| endpoint.addresses.first() == Some(address) && endpoint.conditions.ready == Some(true))
}

/// Where the traffic of one port goes.
#[derive(Clone, Copy)]
enum Reach<'a> {
    /// To this cluster.
    Only(&'a str),
    UpTo(Tier),
    /// To the clusters with a positive weight, however far they are.
    Weighted,
    /// Nothing passes its probes. The fault may be the prober's, and trying is no worse than refusing.
    IgnoreProbes,
}

fn reach(sources: &[Source<'_>], port: &Port, merged: &Properties) -> Reach<'static> {
    let usable = sources.iter().filter(|source| !source.is_drained);
    let capacities: Vec<Capacity> = usable.map(|source| source.capacity(port)).collect();
    if capacities.iter().all(|capacity| capacity.ready == 0) {
        Reach::IgnoreProbes
    } else if merged.headless {
        Reach::UpTo(Tier::Anywhere)
    } else if sources.iter().any(|source| source.weight > 0 && source.capacity(port).ready > 0) {
        Reach::Weighted
    } else {
        Reach::UpTo(tiers::farthest(&capacities, merged.spill_over_below.parse().unwrap_or_default()))
    }
}

/// Tiers are chosen for each port, because a near cluster may not serve all of them.
fn slices(sources: &[Source<'_>], merged: &Properties, owner: &Value) -> Vec<Value> {
    let reaches: Vec<_> = merged.ports.iter().map(|port| reach(sources, port, merged)).collect();
    slices_for(sources, merged, &reaches, owner)
}

/// `reaches` has an entry for each port.
fn slices_for(sources: &[Source<'_>], merged: &Properties, reaches: &[Reach<'_>], owner: &Value) -> Vec<Value> {
    let mut slices = Vec::new();
    for source in sources {
        let (cluster, first) = (&source.export.cluster, slices.len());
        let weights: Vec<Option<String>> =
            merged.ports.iter().zip(reaches).map(|(port, reach)| source.endpoint_weight(port, *reach)).collect();
        for (at, group) in source.groups.iter().enumerate() {
            let mut by_rotation: BTreeMap<(Vec<bool>, Option<&String>), Vec<Port>> = BTreeMap::new();
            for ((port, reach), weight) in merged.ports.iter().zip(reaches).zip(&weights) {
                if let Some(backend) = source.backend_port(group, port) {
                    by_rotation.entry((source.rotation(at, *reach), weight.as_ref())).or_default().push(backend);
                }
            }
            if merged.ports.is_empty() {
                by_rotation.insert((source.rotation(at, Reach::UpTo(Tier::Anywhere)), None), Vec::new());
            }
            for ((rotation, weight), ports) in by_rotation {
                // The node's DNS server reads the cluster from this name.
                let slice_name = format!("{}.{cluster}.{}", import_name(name(owner)), slices.len() - first);
                let mut metadata = owned_metadata(&slice_name, owner);
                metadata["labels"] = json!({
                    "multicluster.kubernetes.io/service-name": name(owner),
                    SOURCE_CLUSTER_LABEL: cluster,
                });
                let pods = (source.export.route == Route::NodePorts).then(|| source.export.ready.to_string());
                metadata["annotations"] = json!({ ENDPOINT_WEIGHT_ANNOTATION: weight, READY_PODS_ANNOTATION: pods });
                slices.push(changes::slice(metadata, merged.family, &ports, &mut group.endpoints.iter().zip(rotation)));
            }
        }
    }
    slices
}

/// The slices that lead the ordinary Service to the other clusters, while it has no ready endpoint of its own.
fn fallback(sources: &[Source<'_>], merged: &Properties, owner: &Value) -> Vec<Value> {
    let Some(own) = sources.iter().find(|source| source.export.falls_back) else { return Vec::new() };
    if own.up.iter().flatten().any(|up| *up) {
        return Vec::new();
    }
    // A proxy matches the ports of a slice to those of the Service by name.
    let ordinary = Properties { ports: own.export.properties.ports.clone(), ..merged.clone() };
    let mut remote = slices(sources, &ordinary, owner);
    remote.retain(|slice| slice["metadata"]["labels"][SOURCE_CLUSTER_LABEL] != *own.export.cluster);
    for slice in &mut remote {
        let renamed = name(slice).replacen(&import_name(name(owner)), &fallback_name(name(owner)), 1);
        (slice["metadata"]["name"], slice["metadata"]["labels"]) = (json!(renamed), json!({}));
    }
    remote
}

fn reachable(sources: &[Source<'_>], merged: &Properties) -> Condition {
    let clusters = |is: &dyn Fn(&Source<'_>) -> bool| {
        let found: Vec<&str> = sources.iter().filter(|it| is(it)).map(|it| it.export.cluster.as_str()).collect();
        Some(found.join(", ")).filter(|found| !found.is_empty())
    };
    let has_no_route = |source: &Source<'_>| match source.export.route {
        Route::None => true,
        Route::NodePorts => merged.headless,
        Route::Local | Route::Pods => false,
    };
    if sources.iter().all(|source| source.is_drained) {
        let message = "Every exporting cluster has the weight 0. Give one of them a positive weight.";
        Condition::new("Reachable", false, "Drained", message)
    } else if let Some(down) = clusters(&|source| source.down) {
        let message = format!(
            "The endpoints in {down} fail their TCP probes. If they are running, check routes, firewalls and \
             NetworkPolicies; behind NAT, set spec.egressRanges of this Cluster."
        );
        Condition::new("Reachable", false, "ProbesFailing", &message)
    } else if let Some(unrouted) = clusters(&has_no_route) {
        let message = format!(
            "There is no route to the endpoints in {unrouted}; see the ServiceExport there. A headless service needs \
             routable pod ranges."
        );
        Condition::new("Reachable", false, "NoRoute", &message)
    } else {
        Condition::new("Reachable", true, "Reachable", "No exporting cluster fails its probes.")
    }
}
