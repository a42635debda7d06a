//! The older Endpoints object of each service with a selector, for clients that still read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::name::ObjectKey;
use serde_json::{Value, json};

use super::backends::{HEADLESS_LABEL, family_of, hostname, pods_of, ports, services_of_pod, target_ref};
use super::seconds;
use super::slices::LAST_CHANGE;
use crate::control_loop::{Pass, Pure};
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
    pods: Vec<Arc<Pod>>,
}

#[derive(Clone, Copy, Debug)]
struct Backend<'a> {
    pod: &'a Pod,
    ip: &'a str,
    is_ready: bool,
}

pub(crate) fn controller() -> Pure {
    Pure {
        name: "endpoint",
        kind: Kind::Service,
        account: "endpoint-controller",
        component: "endpoint-controller",
        wakes,
        plan: |pass, key| plan(&observe(pass, key), pass.now),
    }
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

fn observe(pass: &Pass, key: &ObjectKey) -> Observed {
    let service = pass.cache.services.get(key);
    let pods = match &service {
        Some(service) => pods_of(&pass.cache, service),
        None => Vec::new(),
    };
    Observed { service, endpoints: pass.cache.endpoints.get(key), pods }
}

fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let Some(service) = &observed.service else { return leftover(observed) };
    if service.spec.kind == "ExternalName" || service.spec.selector.is_empty() || service.is_deleting() {
        return Plan::nothing();
    }
    let (backends, complete) = within_capacity(backends(service, &observed.pods), observed.endpoints.as_deref());
    let subsets = subsets(service, &backends);
    let labels = labels(service);
    let Some(current) = &observed.endpoints else { return Plan::of(vec![create(service, &subsets, &labels, now)]) };
    let mut body = json!({});
    if current.subsets != subsets {
        body["subsets"] = json!(subsets);
        body["metadata"]["annotations"][LAST_CHANGE] = seconds(now);
        body["metadata"]["annotations"][OVER_CAPACITY] = if complete { Value::Null } else { json!("truncated") };
    }
    if current.labels() != &labels {
        let mut changed: BTreeMap<String, Value> =
            current.labels().keys().map(|key| (key.clone(), Value::Null)).collect();
        changed.extend(labels.iter().map(|(key, value)| (key.clone(), json!(value))));
        body["metadata"]["labels"] = json!(changed);
    }
    if body == json!({}) {
        return Plan::nothing();
    }
    body["metadata"]["uid"] = json!(current.uid());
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

fn create(service: &Service, subsets: &[EndpointSubset], labels: &BTreeMap<String, String>, now: Timestamp) -> Action {
    let body = json!({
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
    let namespace = Some(service.namespace().to_owned());
    Action::Create(Create { resource: Kind::Endpoints.resource(), namespace, body })
}

fn backends<'a>(service: &Service, pods: &'a [Arc<Pod>]) -> Vec<Backend<'a>> {
    let family = service.spec.ip_families.first().map_or("IPv4", String::as_str);
    let tolerated = service.spec.publish_not_ready_addresses;

    let serving = pods.iter().filter(|pod| !pod.is_finished() && (tolerated || !pod.is_deleting()));
    let backend = |pod: &'a Arc<Pod>| {
        let ip = pod.addresses().into_iter().find(|ip| family_of(ip) == family)?;
        Some(Backend { pod, ip, is_ready: tolerated || pod.is_ready() })
    };
    serving.filter_map(backend).collect()
}

/// Ready ones come first, as upstream. Of those, the listed ones stay, or every further pod would rewrite the object. The flag
/// says whether all found room.
fn within_capacity<'a>(mut backends: Vec<Backend<'a>>, current: Option<&Endpoints>) -> (Vec<Backend<'a>>, bool) {
    if backends.len() <= MAX_ADDRESSES {
        return (backends, true);
    }

    let subsets = current.into_iter().flat_map(|current| &current.subsets);
    let addresses = subsets.flat_map(|own| own.addresses.iter().chain(&own.not_ready_addresses));
    let listed: BTreeSet<&str> = addresses.map(|address| address.ip.as_str()).collect();
    backends.sort_by_cached_key(|backend| (!backend.is_ready, !listed.contains(backend.ip)));
    backends.truncate(MAX_ADDRESSES);
    (backends, false)
}

/// Addresses with the same ports form a subset.
fn subsets(service: &Service, backends: &[Backend<'_>]) -> Vec<EndpointSubset> {
    let mut by_port: BTreeMap<Option<EndpointPort>, BTreeSet<(bool, EndpointAddress)>> = BTreeMap::new();
    for &Backend { pod, ip, is_ready } in backends {
        let own = ports(service, pod);
        let headless_without_ports = service.spec.ports.is_empty() && service.is_headless();
        let keys: Vec<Option<EndpointPort>> =
            if headless_without_ports { vec![None] } else { own.into_iter().map(|port| Some(unnamed(port))).collect() };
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
