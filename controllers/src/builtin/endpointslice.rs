//! EndpointSlices of services with a selector: the pods behind each service, by address family and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;

use super::backends::{
    HEADLESS_LABEL, family_of, hostname, matches, pods_of, ports, services_of, services_of_pod, target_ref,
};
use super::controller_reference;
use super::slices::{self, Group, SliceOwner};
use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::{
    Endpoint, EndpointConditions, EndpointPort, EndpointSlice, Hinted, Node, Pod, Projected, Service,
};
use crate::plan::{Plan, Postponable};
use backlog::{Backlog, Changed};

mod backlog;
mod hints;
mod proportion;
#[cfg(test)]
mod tests;

const MANAGER: &str = "endpointslice-controller.k8s.io";

#[derive(Clone, Debug)]
struct Observed {
    service: Arc<Service>,
    pods: Vec<Arc<Pod>>,
    slices: Vec<Arc<EndpointSlice>>,
    /// Node name → zone.
    zones: BTreeMap<String, String>,
    hints: hints::Mode,
    /// If `slices` are only a part of the Service's: by address type, the pods that belong in that part.
    part: Option<BTreeMap<String, BTreeSet<String>>>,
}

#[derive(Debug, Default)]
pub(crate) struct SliceController(Mutex<Backlog>);

impl SliceController {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn plan(&self, pass: &Pass, key: &ObjectKey) -> Plan {
        let changed = self.backlog().begin(key, pass.is_unfinished);
        let plan = observe(&pass.cache, key, &changed).map_or_default(|observed| plan(&observed, pass.now));
        if plan.actions.is_empty() {
            self.backlog().end(key);
        }
        plan
    }
}

impl Controller for SliceController {
    fn name(&self) -> &'static str {
        "endpoint_slice"
    }

    fn account(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn component(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::Service, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        let note = |(service, changed)| {
            self.backlog().note(&service, changed);
            service
        };
        concerns(cache, change).into_iter().map(note).collect()
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok(self.plan(&pass, &key)) })
    }
}

/// The Services that a change concerns, and how.
fn concerns(cache: &Cache, change: &Change) -> Vec<(ObjectKey, Changed)> {
    let each = |services: Vec<ObjectKey>, changed: &dyn Fn() -> Changed| -> Vec<_> {
        services.into_iter().map(|service| (service, changed())).collect()
    };
    match change {
        Change::Service(delta) => vec![(delta.key.clone(), Changed::Anything)],
        Change::Pod(delta) => each(services_of_pod(cache, delta), &|| Changed::pod(&delta.key.name)),
        Change::EndpointSlice(delta) => each(slices::service_of_slice(delta, MANAGER), &|| Changed::in_slice(delta)),
        Change::Node(delta) => {
            // A node that comes or goes has moved too.
            let zone = |node: &Option<Arc<Node>>| node.as_ref().map(|node| node.zone().cloned());
            let has_moved = zone(&delta.old) != zone(&delta.new);
            if !has_moved && delta.old.as_deref().map(Node::is_ready) == delta.new.as_deref().map(Node::is_ready) {
                return Vec::new();
            }

            // The zones' shares of the CPUs have changed.
            let shared_out = cache.services.linked(&Link::AutoHints);
            let mut services: Vec<_> = shared_out.iter().map(|own| (own.key(), Changed::Anything)).collect();
            if has_moved {
                for pod in cache.pods.on_node(&delta.key.name) {
                    services.extend(each(services_of(cache, &pod), &|| Changed::pod(pod.name())));
                }
            }
            services
        }
        _ => Vec::new(),
    }
}

fn observe(cache: &Cache, key: &ObjectKey, changed: &Changed) -> Option<Observed> {
    let service = cache.services.get(key)?;
    let slices = slices::managed_slices(cache, key, MANAGER);

    // Hints that share the endpoints out depend on all of them.
    if let Changed::Pods(names) = changed
        && !service.has_auto_hints()
        && let Some(part) = observe_part(cache, &service, &slices, names)
    {
        return Some(part);
    }
    Some(with_nodes(cache, pods_of(cache, &service), service, slices))
}

/// Only the slices that these pods concern, with their pods. `None` if that is all of them, or does not suffice.
fn observe_part(
    cache: &Cache,
    service: &Arc<Service>,
    all: &[Arc<EndpointSlice>],
    changed: &BTreeSet<String>,
) -> Option<Observed> {
    let slices = Some(backlog::concerned(all, changed)).filter(|slices| slices.len() < all.len())?;

    let mut part: BTreeMap<_, _> = families(service).map(|family| (family.to_owned(), changed.clone())).collect();
    for slice in &slices {
        part.get_mut(&slice.address_type)?.extend(slice.endpoints().filter_map(Endpoint::pod).map(str::to_owned));
    }

    let names: BTreeSet<&String> = part.values().flatten().collect();
    let pods = names.into_iter().filter_map(|name| cache.pods.find(service.namespace(), name));
    let pods = pods.filter(|pod| matches(service, pod.labels())).collect();
    let observed = Observed { part: Some(part), ..with_nodes(cache, pods, Arc::clone(service), slices) };

    // Whether an address type needs an empty slice depends on the other slices.
    let has_endpoints = families(service).all(|family| backends(&observed, family).next().is_some());
    has_endpoints.then_some(observed)
}

fn with_nodes(
    cache: &Cache,
    mut pods: Vec<Arc<Pod>>,
    service: Arc<Service>,
    slices: Vec<Arc<EndpointSlice>>,
) -> Observed {
    let mut zones = BTreeMap::new();
    pods.retain(|pod| match cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name)) {
        Some(node) => {
            zones.extend(node.zone().map(|zone| (node.name().to_owned(), zone.clone())));
            true
        }
        // The pods of a deleted Node look ready until they are collected, but nobody reports on them.
        None => pod.spec.node_name.is_empty() || service.spec.publish_not_ready_addresses,
    });

    let observed = Observed { service, pods, slices, zones, hints: hints::Mode::None, part: None };
    Observed { hints: hints::Mode::of(&observed, cache), ..observed }
}

fn families(service: &Service) -> impl Iterator<Item = &str> {
    let named = &service.spec.ip_families;
    named.iter().map(String::as_str).chain(named.is_empty().then_some("IPv4"))
}

fn plan(observed: &Observed, now: jiff::Timestamp) -> Plan {
    let service = observed.service.as_ref();
    if service.spec.kind == "ExternalName" || service.spec.selector.is_empty() || service.is_deleting() {
        return Plan::nothing();
    }
    let mut labels = service.labels().clone();
    if service.is_headless() {
        labels.insert(HEADLESS_LABEL.to_owned(), String::new());
    } else {
        labels.remove(HEADLESS_LABEL);
    }
    let owner = SliceOwner {
        namespace: service.namespace().to_owned(),
        service: service.name().to_owned(),
        manager: MANAGER,
        labels,
        reference: controller_reference(Kind::Service, service),
    };
    let groups: Vec<Group> = families(service).flat_map(|family| groups(observed, family)).collect();
    let postponable = if is_awaited(observed, &groups) { Postponable::Nothing } else { Postponable::All };
    Plan { postponable, ..Plan::of(slices::reconcile(&owner, &observed.slices, groups, now)) }
}

/// Traffic cannot wait for the first ready endpoint of a group, or for the removal or change of one. With a local policy,
/// any endpoint may be all that its node has.
fn is_awaited(observed: &Observed, groups: &[Group]) -> bool {
    let spec = &observed.service.spec;
    if spec.internal_traffic_policy == "Local" || spec.external_traffic_policy == "Local" {
        return true;
    }

    let is_ready = |endpoint: &&Endpoint| endpoint.conditions.ready != Some(false);
    let stored = observed.slices.iter().flat_map(|slice| {
        slice.endpoints().filter(is_ready).map(|endpoint| (endpoint, &slice.address_type, &slice.ports))
    });
    let wanted = groups.iter().flat_map(|group| {
        group
            .endpoints
            .iter()
            .map(|it| &it.endpoint)
            .filter(is_ready)
            .map(|endpoint| (endpoint, &group.address_type, &group.ports))
    });
    let stored: BTreeSet<_> = stored.collect();
    let wanted: BTreeSet<_> = wanted.collect();

    let serving = observed.slices.iter().filter(|slice| slice.endpoints().any(|it| is_ready(&it)));
    let served: BTreeSet<_> = serving.map(|slice| (&slice.address_type, &slice.ports)).collect();
    let begins_a_group = groups.iter().any(|group| {
        !served.contains(&(&group.address_type, &group.ports))
            && group.endpoints.iter().any(|it| is_ready(&&it.endpoint))
    });
    stored.is_empty() || begins_a_group || !stored.is_subset(&wanted)
}

/// The pods that get an endpoint of this address type, each with its address.
fn backends<'a>(observed: &'a Observed, family: &'a str) -> impl Iterator<Item = (&'a Pod, &'a str)> {
    let part = observed.part.as_ref().and_then(|part| part.get(family));
    let pods =
        observed.pods.iter().filter(move |pod| !pod.is_finished() && part.is_none_or(|it| it.contains(pod.name())));
    pods.filter_map(move |pod| Some((&**pod, pod.addresses().into_iter().find(|ip| family_of(ip) == family)?)))
}

/// Pods with the same ports share slices; a family without any still gets one empty slice.
fn groups(observed: &Observed, family: &str) -> Vec<Group> {
    let mut by_ports: BTreeMap<Vec<EndpointPort>, Vec<Hinted>> = BTreeMap::new();
    for (pod, address) in backends(observed, family) {
        let endpoint = observed.hints.apply(endpoint(observed, pod, address.to_owned()));
        by_ports.entry(ports(&observed.service, pod)).or_default().push(endpoint);
    }
    if by_ports.is_empty() {
        by_ports.insert(Vec::new(), Vec::new());
    }
    let group = |(ports, endpoints)| Group { address_type: family.to_owned(), ports, endpoints };
    by_ports.into_iter().map(group).collect()
}

fn endpoint(observed: &Observed, pod: &Pod, address: String) -> Endpoint {
    let service = &observed.service;
    let (serving, terminating) = (pod.is_ready(), pod.is_deleting());
    let ready = service.spec.publish_not_ready_addresses || (serving && !terminating);
    let node = &pod.spec.node_name;
    Endpoint {
        addresses: vec![address],
        conditions: EndpointConditions { ready: Some(ready), serving: Some(serving), terminating: Some(terminating) },
        hostname: hostname(service, pod),
        node_name: Some(node.clone()).filter(|node| !node.is_empty()),
        target_ref: Some(target_ref(pod)),
        zone: observed.zones.get(node).cloned(),
    }
}
