//! What the hub writes into one member for one service: its ClusterSetService, the node ports of its export, and the
//! export's conditions. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use quorate_api::quorate::network::{NODE_PORT_RANGES_ANNOTATION, PROXY_NAME, PROXY_NAME_LABEL};
use serde_json::{Value, json};

use super::changes::{self, Changes, Condition, named, owned_metadata};
use super::directory::{Site, Zones};
use super::firewall::{Agent, Firewalls};
use super::global::claims;
use super::import_plan::MAX_PROBED;
use super::model::{Endpoint, Export, Family, Group, Record, Route, State, count};
use super::offer::Offer;
use super::projections::ServiceSpec;
use super::tunnel_plan::{self, reaches_pods, tunnel};
use super::weights::Weights;
use super::{EXPORTS, RECORDS, SERVICES, digest, gateway_name, label, merge};
use crate::client::items;
use crate::cluster::OPEN_NODE_PORTS_ANNOTATION;
use crate::object;
use crate::watcher::Key;

/// Remote pods in one ClusterSetService, shared equally among its exports.
const MAX_REMOTE_PODS: usize = 5000;

#[derive(Debug)]
pub(super) struct Observed<'a> {
    pub key: &'a Key,
    pub cluster: &'a str,
    pub site: &'a Site,
    /// All members, this one included.
    pub sites: &'a BTreeMap<String, Site>,
    /// `None` until the hub has listed them.
    pub zones: Option<&'a Zones>,
    pub has_namespace: bool,
    pub record: Option<&'a Value>,
    /// The member's own ServiceExport, and its condition `Valid` if that is false.
    pub export: Option<&'a Value>,
    pub invalid: Option<&'a Condition>,
    pub services: &'a [Arc<Value>],
    pub slices: &'a [Arc<Value>],
    pub firewalls: &'a Firewalls,
    /// Why the last writes were refused.
    pub refusal: Option<&'a str>,
    pub now: &'a str,
}

/// The writes, and the conditions of the member's export if it has one.
pub(super) fn plan(observed: &Observed<'_>) -> (Changes, Vec<Condition>) {
    let mut changes = Changes::new(observed.key);
    let previous = Record::of(observed.record);
    // A record that does not decode may hold the exports of a cluster that the hub has not reached.
    let is_known = previous.is_some() || observed.sites.values().all(|site| site.known_offers(observed.key).is_some());
    let previous = previous.unwrap_or_default();
    let offer = observed.site.offers.as_ref().and_then(|offers| offers.get(observed.key));
    let behind_node_ports = offer.filter(|it| !it.properties.headless && !observed.site.settings.import_only);
    let preserving = offer.filter(|it| it.preserves_source);
    let record = Record {
        region: observed.site.settings.region.clone(),
        exports: exports(observed, &previous),
        admitted: behind_node_ports.map_or_default(|offer| admitted(observed, offer, &previous)),
        sources: preserving.map_or_default(|offer| sources(observed, offer.properties.family, &previous)),
    };
    gateway(observed, offer, &record, &mut changes);
    if observed.has_namespace && !record.exports.is_empty() {
        changes.ensure(&RECORDS, observed.record, json!({ "metadata": { "name": observed.key.1 }, "spec": record }));
    } else if is_known {
        changes.remove(&RECORDS, observed.record);
    }

    let Some(export) = observed.export else { return (changes, Vec::new()) };
    let conflict = match merge::conflict(&record.exports).filter(|_| offer.is_some()) {
        Some((reason, message)) => Condition::new("Conflict", true, &reason, &message),
        None => Condition::new("Conflict", false, "NoConflicts", "No other export of this name differs."),
    };
    let valid =
        observed.invalid.cloned().unwrap_or_else(|| Condition::new("Valid", true, "Valid", "The Service exists."));
    let ready = match offer {
        Some(offer) => readiness(observed, offer, &record),
        None => Condition::new("Ready", false, "Failed", &valid.message),
    };
    let mut conditions = vec![valid, ready, conflict];
    if let Some((entry, zones)) = offer.and_then(|offer| offer.entry.as_ref()).zip(observed.zones) {
        conditions.push(claims::condition((observed.cluster, observed.key, entry), observed.sites, zones));
    }
    changes.status(&EXPORTS, export, json!({}), &conditions, observed.now);
    (changes, conditions)
}

/// Among source ranges, it stands for the cluster's own pods. Nodes know it too.
const LOCAL_PODS: &str = "local";

/// Whether the pods of two clusters reach each other directly. A shared network promises routes for IPv4 only.
fn is_routable(a: &Site, b: &Site, family: Family) -> bool {
    let overlap = a.nodes.as_ref().zip(b.nodes.as_ref()).is_some_and(|(a, b)| a.overlap(b));
    family.is_ipv4() && !a.settings.network.is_empty() && a.settings.network == b.settings.network && !overlap
}

fn exports(observed: &Observed<'_>, previous: &Record) -> Vec<Export> {
    let mut exports = Vec::new();
    for (cluster, site) in observed.sites {
        let is_own = cluster == observed.cluster;
        if site.settings.import_only && !is_own {
            continue;
        }
        let mut export = match site.known_offers(observed.key) {
            Some(offers) => offers.get(observed.key).map(|offer| export(observed, cluster, site, offer)),
            // The hub has not read that export. It may well be serving, which the importer's probes will show.
            None => previous.exports.iter().find(|export| export.cluster == *cluster).cloned(),
        };
        if let Some((export, tunnel)) = export.as_mut().zip(tunnel(observed.site, cluster, site).filter(|_| !is_own)) {
            tunnel.restrict(&mut export.groups);
            // Nodes without a key have no rules either, and would send to these addresses in clear text.
            if observed
                .site
                .nodes
                .as_ref()
                .is_some_and(|nodes| nodes.ends.iter().all(|it| it.published.keys.is_empty()))
            {
                export.groups.clear();
            }
        }
        exports.extend(export);
    }
    // The importer's own family first, so that an export of the other one does not end a working import.
    let wants_ipv4 = match (&observed.site.nodes, previous.exports.first()) {
        (Some(nodes), _) => !nodes.is_ipv6_only(),
        (None, imported) => imported.is_none_or(|export| export.properties.family.is_ipv4()),
    };
    exports.sort_by_cached_key(|it| {
        (it.properties.family.is_ipv4() != wants_ipv4, it.created.clone(), it.cluster.clone())
    });
    // An importer of an earlier version could not decode a record with IPv6 endpoints.
    let family = exports.first().map(|oldest| oldest.properties.family);
    for export in exports.iter_mut().filter(|export| Some(export.properties.family) != family) {
        export.groups.clear();
    }
    let share = MAX_REMOTE_PODS / exports.len().max(1);
    for export in exports.iter_mut().filter(|export| export.route == Route::Pods) {
        limit(&mut export.groups, share);
    }
    exports
}

/// Keeps at most `most` endpoints, preferring ready ones.
fn limit(groups: &mut Vec<Group>, mut most: usize) {
    let is_over = groups.iter().map(|group| group.endpoints.len()).sum::<usize>() > most;
    for group in groups.iter_mut().filter(|_| is_over) {
        group.endpoints.retain(|endpoint| endpoint.state == State::Ready);
        group.endpoints.truncate(most);
        most -= group.endpoints.len();
    }
    groups.retain(|group| !group.endpoints.is_empty());
}

fn export(observed: &Observed<'_>, cluster: &str, site: &Site, offer: &Offer) -> Export {
    let mut export = Export {
        cluster: cluster.to_owned(),
        region: site.settings.region.clone(),
        created: offer.created.clone(),
        properties: offer.properties.clone(),
        unprobed: offer.unprobed,
        ..Export::default()
    };
    let (tunnel, family) = (tunnel(observed.site, cluster, site), offer.properties.family);
    let inner = |outer: &[IpAddr]| tunnel.as_ref().map_or_else(|| outer.to_vec(), |tunnel| tunnel.gateways(outer));
    let gateways = site.nodes.as_ref().map_or_default(|nodes| inner(&nodes.gateways_of(offer)));
    // The importer's probes find a pod that moves to one of these while the hub is down.
    let mut standby =
        site.nodes.as_ref().filter(|_| offer.preserves_source).map_or_else(Vec::new, |it| inner(&it.gateways(family)));
    standby.retain(|address| gateways.binary_search(address).is_err());
    if cluster == observed.cluster {
        (export.route, export.falls_back) = (Route::Local, offer.falls_back);
    } else if tunnel
        .map_or_else(|| is_routable(observed.site, site, family), |tunnel| reaches_pods(&tunnel, site, offer))
    {
        (export.route, export.groups) = (Route::Pods, offer.pods.clone());
    } else if !offer.node_ports.is_empty() && !gateways.is_empty() {
        export.route = Route::NodePorts;
        export.ready = count(&offer.pods, State::Ready);
        export.total = export.ready + count(&offer.pods, State::NotReady);
        // Each pair of service and importer starts at another node, which spreads the load over a large cluster.
        let seed = digest(&format!("{}/{}/{}", observed.cluster, observed.key.0, observed.key.1));
        let first = usize::try_from(seed).unwrap_or_default() % gateways.len();
        let state = if export.ready > 0 { State::Ready } else { State::NotReady };
        let nodes = gateways[first..].iter().chain(&gateways[..first]);
        let nodes = nodes.map(|it| (*it, state)).chain(standby.into_iter().map(|it| (it, State::NotReady)));
        let endpoint = |(address, state)| Endpoint { address, state, hostname: None, node: None };
        let endpoints = nodes.take(MAX_PROBED).map(endpoint).collect();
        export.groups = vec![Group { ports: offer.node_ports.clone(), endpoints }];
    }
    export
}

/// The source ranges of the clusters that reach this one through node ports.
fn admitted(observed: &Observed<'_>, offer: &Offer, previous: &Record) -> BTreeMap<String, Vec<String>> {
    let (mut admitted, family) = (BTreeMap::new(), offer.properties.family);
    for (cluster, site) in observed.sites.iter().filter(|(cluster, _)| *cluster != observed.cluster) {
        let ranges = match (tunnel(observed.site, cluster, site), &site.nodes) {
            (Some(_), _) if family == Family::IPv6 => None,
            (Some(tunnel), _) if tunnel.0.is_empty() || reaches_pods(&tunnel, observed.site, offer) => None,
            (Some(tunnel), _) => Some(tunnel.sources()),
            (None, None) => previous.admitted.get(cluster).cloned(),
            (None, Some(_)) if is_routable(observed.site, site, family) => None,
            (None, Some(nodes)) => Some(egress_ranges(site, family).unwrap_or_else(|| nodes.sources_in(family))),
        };
        admitted.extend(ranges.map(|ranges| (cluster.clone(), ranges)));
    }
    admitted
}

/// A cluster may be behind NAT in one family only.
fn egress_ranges(site: &Site, family: Family) -> Option<Vec<String>> {
    let ranges: Vec<String> = site.settings.egress_ranges.iter().filter(|range| family.has(range)).cloned().collect();
    (!ranges.is_empty()).then_some(ranges)
}

/// The addresses from which each cluster's connections reach this one's pods, for NetworkPolicies that name a cluster.
fn sources(observed: &Observed<'_>, family: Family, previous: &Record) -> BTreeMap<String, Vec<String>> {
    let of = |(cluster, site): (&String, &Site)| {
        // Not its pod ranges: from those its nodes also pass on what any client sends to a node port.
        if cluster == observed.cluster {
            return Some((cluster.clone(), vec![LOCAL_PODS.to_owned()]));
        }
        if let Some(tunnel) = tunnel(observed.site, cluster, site) {
            return Some((cluster.clone(), tunnel.sources()));
        }
        let Some(nodes) = &site.nodes else { return Some((cluster.clone(), previous.sources.get(cluster)?.clone())) };
        let mut ranges = egress_ranges(site, family).unwrap_or_default();
        if ranges.is_empty() || is_routable(observed.site, site, family) {
            ranges.extend(nodes.sources_in(family));
        }
        if is_routable(observed.site, site, family) {
            ranges.extend(nodes.pod_ranges.iter().map(ToString::to_string));
        }
        Some((cluster.clone(), ranges))
    };
    observed.sites.iter().filter_map(of).collect()
}

/// A second Service holds the node ports, so that the exported one stays as its owner wrote it.
fn gateway(observed: &Observed<'_>, offer: Option<&Offer>, record: &Record, changes: &mut Changes) {
    let name = gateway_name(&observed.key.1);
    let existing = named(observed.services, &name);
    // Importers would send to new ports that no node serves. Existing ones outlast a restart of the firewall.
    let is_served = existing.is_some() || serving(observed).any(|(_, serves)| serves);
    let service = named(observed.services, &observed.key.1).filter(|_| is_served && !record.admitted.is_empty());
    let (Some(owner), Some(offer), Some(service)) = (observed.export, offer, service) else {
        changes.remove(&SERVICES, existing);
        changes.slices(&name, observed.slices, Vec::new());
        return;
    };
    // A Service cannot change its family; it is created again once it is gone.
    let family = offer.properties.family;
    let stored = existing.and_then(|gateway| object::spec::<ServiceSpec>(gateway).ok());
    if stored.as_ref().is_some_and(|stored| Family::of_service(stored) != family) {
        return changes.remove(&SERVICES, existing);
    }

    // These fields are copied as they are, with whatever a newer server has added inside them.
    let spec = &service["spec"];
    let port = |port: &Value| {
        let target = &port["targetPort"];
        json!({ "name": port["name"], "protocol": port["protocol"], "port": port["port"], "targetPort": target })
    };
    let ranges: BTreeSet<&str> = record.admitted.values().flatten().map(String::as_str).collect();
    let mut metadata = owned_metadata(&name, owner);
    metadata["annotations"][NODE_PORT_RANGES_ANNOTATION] = json!(Vec::from_iter(ranges).join(","));
    if is_reserved(observed) {
        metadata["labels"][PROXY_NAME_LABEL] = json!(PROXY_NAME);
    }
    let gateway = json!({
        "type": "NodePort",
        "ipFamilies": [family],
        "externalTrafficPolicy": offer.preserves_source.then_some("Local"),
        "ports": items(spec, "/ports").iter().map(port).collect::<Vec<_>>(),
        "selector": spec["selector"],
        "publishNotReadyAddresses": spec["publishNotReadyAddresses"],
        "sessionAffinity": spec["sessionAffinity"],
        "sessionAffinityConfig": spec["sessionAffinityConfig"],
    });
    changes.ensure(&SERVICES, existing, json!({ "metadata": metadata, "spec": gateway }));

    // Without a selector, no controller gives the gateway its endpoints.
    let slices = offer.pods.iter().filter(|_| !offer.has_selector).enumerate().map(|(at, group)| {
        let mut endpoints = group.endpoints.iter().map(|endpoint| (endpoint, endpoint.state == State::Ready));
        changes::slice(owned_metadata(&format!("{name}.{at}"), owner), family, &group.ports, &mut endpoints)
    });
    changes.slices(&name, observed.slices, slices.collect());
}

fn readiness(observed: &Observed<'_>, offer: &Offer, record: &Record) -> Condition {
    let not_ready = |reason, message: &str| Condition::new("Ready", false, reason, message);
    let others = observed.sites.iter().filter(|(cluster, _)| *cluster != observed.cluster);
    let family = offer.properties.family;
    let encrypted = tunnel_plan::partners(observed.cluster, observed.site, observed.sites);
    let is_direct = |cluster: &str, site| match tunnel(observed.site, cluster, site) {
        Some(tunnel) => reaches_pods(&tunnel, observed.site, offer),
        None => is_routable(observed.site, site, family),
    };
    let unroutable: Vec<&str> = others.filter(|it| !is_direct(it.0, it.1)).map(|it| it.0.as_str()).collect();
    let unroutable = unroutable.join(", ");
    let weights: Weights = offer.properties.weights.parse().unwrap_or_default();
    let exported =
        |how: &str| Condition::new("Ready", true, "Exported", &(how.to_owned() + &unweighted(observed, offer)));
    if let Some(refusal) = observed.refusal {
        not_ready("Failed", refusal)
    } else if observed.site.settings.import_only {
        not_ready("ImportOnly", "This cluster only imports: no other reaches it. See spec.importOnly of its Cluster.")
    } else if !offer.invalid.is_empty() {
        not_ready("InvalidSetting", &offer.invalid.join(" "))
    } else if let Some(unknown) = weights.clusters().find(|cluster| !observed.sites.contains_key(*cluster)) {
        let message = format!("The weights name {unknown}, which is not a member. The others apply; correct the name.");
        not_ready("UnknownCluster", &message)
    } else if let Some(unknown) = offer.properties.backends.iter().find(|it| !observed.sites.contains_key(*it)) {
        let message = format!("The backend {unknown} is not a member, so it leads to the others. Correct the name.");
        not_ready("UnknownCluster", &message)
    } else if let Some((partner, _)) = encrypted.first().filter(|_| family == Family::IPv6) {
        let message = format!(
            "Traffic with {partner} must be encrypted, and tunnels between clusters carry IPv4 only, so it cannot \
             reach this service. Add IPv4 to spec.ipFamilies."
        );
        not_ready("IPFamilyNotSupported", &message)
    } else if let Some(missing) = tunnel_plan::missing(observed.cluster, observed.site, observed.sites) {
        missing
    } else if unroutable.is_empty() {
        exported("Other clusters reach the pods directly.")
    } else if offer.properties.headless {
        let message = format!(
            "A headless service needs routable pod ranges, so {unroutable} cannot reach these pods. Give the clusters \
             distinct pod ranges. Then set spec.encrypt on their Clusters, or route the ranges and set the same \
             spec.network."
        );
        not_ready("NotRoutable", &message)
    } else if observed.site.nodes.as_ref().is_none_or(|nodes| nodes.gateways_of(offer).is_empty()) {
        let message =
            format!("No ready node has an {family:?} address that other clusters could reach. Check the nodes.");
        not_ready("NoNodeAddress", &message)
    } else if let Some((node, _)) = serving(observed).find(|(_, serves)| !serves) {
        let message = format!(
            "Node {node} runs no firewall, which must serve its node ports. Apply \
             docs/manifests/federation-firewall.yaml, or if something else restricts them, annotate the Cluster \
             {OPEN_NODE_PORTS_ANNOTATION}=true."
        );
        not_ready("NoFirewall", &message)
    } else if offer.node_ports.is_empty() || record.admitted.is_empty() {
        not_ready("Pending", &format!("Node ports are being opened for {unroutable}."))
    } else {
        exported(&format!("Exported through node ports to {unroutable}."))
    }
}

fn ready_nodes<'a>(observed: &Observed<'a>) -> impl Iterator<Item = (&'a str, Agent)> {
    observed.site.nodes.iter().flat_map(|nodes| &nodes.agents).map(|(node, agent)| (node.as_str(), *agent))
}

/// Whether kube-proxy is to ignore the gateway. In a cluster without kubelets that waits for the upgrade of its agents.
fn is_reserved(observed: &Observed<'_>) -> bool {
    let gateway = named(observed.services, &gateway_name(&observed.key.1));
    let was_reserved = gateway.is_some_and(|gateway| label(gateway, PROXY_NAME_LABEL) == Some(PROXY_NAME));
    let has = |wanted| ready_nodes(observed).any(|(_, agent)| agent == wanted);

    !observed.site.settings.opens_node_ports && (was_reserved || has(Agent::Kubelet) || !has(Agent::EarlierQuorate))
}

/// Each ready node, and whether it serves the gateway's ports.
fn serving<'a>(observed: &Observed<'a>) -> impl Iterator<Item = (&'a str, bool)> {
    let is_reserved = is_reserved(observed);
    let firewalls = observed.firewalls;

    ready_nodes(observed).map(move |(node, agent)| (node, !is_reserved || firewalls.serves(node, agent)))
}

/// A sentence about the importers that cannot apply the offer's weights, if there are any.
fn unweighted(observed: &Observed<'_>, offer: &Offer) -> String {
    let upstream =
        observed.sites.iter().find(|(_, site)| site.settings.upstream && !offer.properties.weights.is_empty());
    upstream.map_or_else(String::new, |(cluster, _)| {
        format!(" Clients in upstream members, such as {cluster}, obey only a weight of 0: kube-proxy has no weights.")
    })
}
