//! The older Endpoints object of each service with a selector, for clients that still read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use serde_json::json;

use super::backends::{HEADLESS_LABEL, family_of, hostname, matches, pods_of, ports, services_of_pod, target_ref};
use super::slices::LAST_CHANGE;
use super::tally::{Classes, Tallies};
use super::{label_changes, seconds};
use crate::body::Body;
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Projected, Service};
use crate::plan::{Action, Create, Delete, Plan, Target};

#[cfg(test)]
mod tests;

/// Addresses of one object at most; what is left out is in the slices.
const MAX_ADDRESSES: usize = 1000;
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
const MANAGER_LABEL: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";

#[derive(Clone, Debug)]
struct Observed {
    service: Option<Arc<Service>>,
    endpoints: Option<Arc<Endpoints>>,
    /// In the order in which they get room.
    pods: Vec<Arc<Pod>>,
}

#[derive(Clone, Copy, Debug)]
struct Backend<'a> {
    pod: &'a Pod,
    ip: &'a str,
    is_ready: bool,
}

/// Its tallies sort the backends by whether they are ready.
#[derive(Default)]
pub(crate) struct EndpointsController(Tallies<bool>);

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoint"
    }

    fn account(&self) -> &'static str {
        MANAGER
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Service, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let services = wakes(cache, change);
        if let Change::Pod(delta) = change {
            for service in &services {
                self.0.note(service, delta);
            }
        }
        services
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok(plan(&self.observe(&pass.cache, &key), pass.now)) })
    }
}

impl EndpointsController {
    fn observe(&self, cache: &Cache, key: &ObjectKey) -> Observed {
        let endpoints = cache.endpoints.get(key);
        let Some(service) = cache.services.get(key) else {
            self.0.forget(key);
            return Observed { service: None, endpoints, pods: Vec::new() };
        };

        let own = Arc::clone(&service);
        let is_ready = move |pod: &Pod| Some(backend(&own, pod).filter(|_| matches(&own, pod.labels()))?.is_ready);
        let chosen = |classes: &Classes<bool>| candidates(classes, endpoints.as_deref());
        let pods = self.0.read((key, service.resource_version()), || pods_of(cache, &service), is_ready, chosen);
        Observed { service: Some(service), endpoints, pods }
    }
}

/// The pods that may be listed, and one more if there are too many. Ready ones come first, as upstream. Of those, the listed
/// ones stay, or every further pod would rewrite the object.
fn candidates(classes: &Classes<bool>, current: Option<&Endpoints>) -> Vec<Arc<Pod>> {
    let subsets = current.into_iter().flat_map(|current| &current.subsets);
    let addresses = subsets.flat_map(|own| own.addresses.iter().chain(&own.not_ready_addresses));
    let listed: BTreeSet<&String> =
        addresses.filter_map(|address| address.target_ref.as_ref()?.name.as_ref()).collect();

    let ranked = classes.values().rev().flat_map(|pods| {
        let others = pods.iter().filter(|(name, _)| !listed.contains(name)).map(|(_, pod)| pod);
        listed.iter().filter_map(|name| pods.get(*name)).chain(others)
    });
    ranked.take(MAX_ADDRESSES + 1).cloned().collect()
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::Service(delta) => vec![delta.key.clone()],
        Change::Pod(delta) => services_of_pod(cache, delta),
        Change::Endpoints(delta) => {
            // Those that somebody has made by hand may come before their service.
            let orphaned = |new: &Endpoints| {
                new.labels().get(MANAGER_LABEL).is_some_and(|own| own == MANAGER)
                    && cache.services.get(&delta.key).is_none()
            };
            if delta.new.as_deref().is_none_or(orphaned) { vec![delta.key.clone()] } else { Vec::new() }
        }
        _ => Vec::new(),
    }
}

fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let Some(service) = &observed.service else { return leftover(observed) };
    if service.spec.kind == "ExternalName" || service.spec.selector.is_empty() || service.is_deleting() {
        return Plan::nothing();
    }

    let mut backends = backends(service, &observed.pods);
    let truncated = (backends.len() > MAX_ADDRESSES).then_some("truncated");
    backends.truncate(MAX_ADDRESSES);
    let subsets = subsets(service, &backends);
    let labels = labels(service);
    let Some(current) = &observed.endpoints else {
        return Plan::of(vec![create(service, &subsets, &labels, truncated, now)]);
    };

    let labels = label_changes(current.labels(), &labels);
    let has_other_subsets = current.subsets != subsets;
    let is_marked_wrongly = current.annotations().get(OVER_CAPACITY).map(String::as_str) != truncated;
    if labels.is_none() && !has_other_subsets && !is_marked_wrongly {
        return Plan::nothing();
    }

    let annotations =
        Body::new().with(OVER_CAPACITY, truncated).with_some(LAST_CHANGE, has_other_subsets.then(|| seconds(now)));
    let metadata = Body::new().with("uid", current.uid()).with_some("labels", labels).nest("annotations", &annotations);
    let body = Body::new().nest("metadata", &metadata).with_some("subsets", has_other_subsets.then_some(&subsets));

    let target = Target::namespaced(Kind::Endpoints.resource(), service.namespace(), service.name());
    let mut plan = Plan::nothing();
    plan.report(Action::merge(target, body), is_awaited(&current.subsets, &subsets));
    plan
}

/// Traffic cannot wait for the first ready address, or for the removal of one.
fn is_awaited(old: &[EndpointSubset], new: &[EndpointSubset]) -> bool {
    fn ready(subsets: &[EndpointSubset]) -> BTreeSet<(&EndpointAddress, &[EndpointPort])> {
        subsets.iter().flat_map(|own| own.addresses.iter().map(|address| (address, &own.ports[..]))).collect()
    }
    let before = ready(old);
    before.is_empty() || !before.is_subset(&ready(new))
}

/// The service is gone, and Endpoints have no owner reference to follow it by.
fn leftover(observed: &Observed) -> Plan {
    let Some(endpoints) = &observed.endpoints else { return Plan::nothing() };
    if endpoints.is_deleting() || !endpoints.owners().is_empty() || endpoints.is_of_an_election() {
        return Plan::nothing();
    }
    let target = Target::namespaced(Kind::Endpoints.resource(), endpoints.namespace(), endpoints.name());
    let service = Target { resource: Kind::Service.resource(), ..target.clone() };
    let delete = Delete::of(target, Some(endpoints.uid().to_owned()));
    Plan::of(vec![Action::ConfirmAbsent { target: service }, Action::Delete(delete)])
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.labels().clone();
    labels.insert(MANAGER_LABEL.to_owned(), MANAGER.to_owned());
    if service.is_headless() {
        labels.insert(HEADLESS_LABEL.to_owned(), String::new());
    } else {
        labels.remove(HEADLESS_LABEL);
    }
    labels
}

fn create(
    service: &Service,
    subsets: &[EndpointSubset],
    labels: &BTreeMap<String, String>,
    truncated: Option<&str>,
    now: Timestamp,
) -> Action {
    let mut body = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {
            "name": service.name(),
            "namespace": service.namespace(),
            "labels": labels,
            "annotations": {LAST_CHANGE: seconds(now)},
        },
        "subsets": subsets,
    });
    if let Some(mark) = truncated {
        body["metadata"]["annotations"][OVER_CAPACITY] = json!(mark);
    }
    let namespace = Some(service.namespace().to_owned());
    Action::Create(Create { resource: Kind::Endpoints.resource(), namespace, body })
}

fn backends<'a>(service: &Service, pods: &'a [Arc<Pod>]) -> Vec<Backend<'a>> {
    pods.iter().filter_map(|pod| backend(service, pod)).collect()
}

fn backend<'a>(service: &Service, pod: &'a Pod) -> Option<Backend<'a>> {
    let family = service.spec.ip_families.first().map_or("IPv4", String::as_str);
    let tolerated = service.spec.publish_not_ready_addresses;
    let lacks_ports = || ports(service, pod).is_empty() && !is_headless_without_ports(service);
    if pod.is_finished() || (pod.is_deleting() && !tolerated) || lacks_ports() {
        return None;
    }

    let ip = pod.addresses().into_iter().find(|ip| family_of(ip) == family)?;
    Some(Backend { pod, ip, is_ready: tolerated || pod.is_ready() })
}

fn is_headless_without_ports(service: &Service) -> bool {
    service.spec.ports.is_empty() && service.is_headless()
}

/// Addresses with the same ports form a subset.
fn subsets(service: &Service, backends: &[Backend<'_>]) -> Vec<EndpointSubset> {
    let mut by_port: BTreeMap<Option<EndpointPort>, BTreeSet<(bool, EndpointAddress)>> = BTreeMap::new();
    for &Backend { pod, ip, is_ready } in backends {
        let own = ports(service, pod);
        let keys: Vec<Option<EndpointPort>> = if is_headless_without_ports(service) {
            vec![None]
        } else {
            own.into_iter().map(|port| Some(unnamed(port))).collect()
        };
        for port in keys {
            by_port.entry(port).or_default().insert((!is_ready, address_of(service, pod, ip.to_owned())));
        }
    }
    let mut by_addresses: BTreeMap<BTreeSet<(bool, EndpointAddress)>, Vec<EndpointPort>> = BTreeMap::new();
    for (port, addresses) in by_port {
        by_addresses.entry(addresses).or_default().extend(port);
    }
    let subset = |(addresses, ports): (BTreeSet<(bool, EndpointAddress)>, Vec<EndpointPort>)| {
        let (not_ready, ready): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|(not_ready, _)| *not_ready);
        let strip = |all: Vec<(bool, EndpointAddress)>| all.into_iter().map(|(_, address)| address).collect();
        EndpointSubset { addresses: strip(ready), not_ready_addresses: strip(not_ready), ports }
    };
    by_addresses.into_iter().map(subset).collect()
}

/// Here a port without a name has no name, while a slice gives it the empty one.
fn unnamed(port: EndpointPort) -> EndpointPort {
    EndpointPort { name: port.name.filter(|name| !name.is_empty()), ..port }
}

fn address_of(service: &Service, pod: &Pod, ip: String) -> EndpointAddress {
    EndpointAddress {
        ip,
        hostname: hostname(service, pod),
        node_name: Some(pod.spec.node_name.clone()).filter(|node| !node.is_empty()),
        target_ref: Some(target_ref(pod)),
    }
}
