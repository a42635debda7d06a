//! EndpointSlices of services with a selector: the pods behind each service, by address family and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::name::ObjectKey;

use super::backends::{HEADLESS_LABEL, family_of, hostname, pods_of, ports, services_of, services_of_pod, target_ref};
use super::controller_reference;
use super::slices::{self, Group, SliceOwner};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change, Link};
use crate::kind::Kind;
use crate::objects::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice, Node, Pod, Projected, Service};
use crate::plan::{Plan, Postponable};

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
}

pub(crate) fn controller() -> Pure {
    Pure {
        name: "endpoint_slice",
        kind: Kind::Service,
        account: "endpointslice-controller",
        component: "endpoint-slice-controller",
        wakes,
        plan: |pass, key| {
            let Some(observed) = observe(pass, key) else { return Plan::nothing() };
            hints::amend(plan(&observed, pass.now), &hints::Mode::of(&observed, &pass.cache), &observed.slices)
        },
    }
}

fn wakes(cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::Service(delta) => vec![delta.key.clone()],
        Change::Pod(delta) => services_of_pod(cache, delta),
        Change::EndpointSlice(delta) => slices::service_of_slice(delta, MANAGER),
        Change::Node(delta) => {
            // A node that comes or goes has moved too.
            let zone = |node: &Option<Arc<Node>>| node.as_ref().map(|node| node.zone().cloned());
            let has_moved = zone(&delta.old) != zone(&delta.new);
            if !has_moved && delta.old.as_deref().map(Node::is_ready) == delta.new.as_deref().map(Node::is_ready) {
                return Vec::new();
            }
            // The zones' shares of the CPUs have changed.
            let mut services: Vec<_> = cache.services.linked(&Link::AutoHints).iter().map(|own| own.key()).collect();
            if has_moved {
                services.extend(cache.pods.on_node(&delta.key.name).iter().flat_map(|pod| services_of(cache, pod)));
            }
            services
        }
        _ => Vec::new(),
    }
}

fn observe(pass: &Pass, key: &ObjectKey) -> Option<Observed> {
    let service = pass.cache.services.get(key)?;
    let mut pods = pods_of(&pass.cache, &service);
    let mut zones = BTreeMap::new();
    pods.retain(|pod| match pass.cache.nodes.get(&ObjectKey::cluster(&pod.spec.node_name)) {
        Some(node) => {
            zones.extend(node.zone().map(|zone| (node.name().to_owned(), zone.clone())));
            true
        }
        // The pods of a deleted Node look ready until they are collected, but nobody reports on them.
        None => pod.spec.node_name.is_empty() || service.spec.publish_not_ready_addresses,
    });

    let slices = slices::managed_slices(&pass.cache, key, MANAGER);
    Some(Observed { service, pods, slices, zones })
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
    let families =
        if service.spec.ip_families.is_empty() { vec!["IPv4".to_owned()] } else { service.spec.ip_families.clone() };
    let groups: Vec<Group> = families.iter().flat_map(|family| groups(observed, family)).collect();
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
        group.endpoints.iter().filter(is_ready).map(|endpoint| (endpoint, &group.address_type, &group.ports))
    });
    let stored: BTreeSet<_> = stored.collect();
    let wanted: BTreeSet<_> = wanted.collect();

    let serving = observed.slices.iter().filter(|slice| slice.endpoints().any(|it| is_ready(&it)));
    let served: BTreeSet<_> = serving.map(|slice| (&slice.address_type, &slice.ports)).collect();
    let begins_a_group = groups.iter().any(|group| {
        !served.contains(&(&group.address_type, &group.ports)) && group.endpoints.iter().any(|it| is_ready(&it))
    });
    stored.is_empty() || begins_a_group || !stored.is_subset(&wanted)
}

/// Pods with the same ports share slices; a family without any still gets one empty slice.
fn groups(observed: &Observed, family: &str) -> Vec<Group> {
    let mut by_ports: BTreeMap<Vec<EndpointPort>, Vec<Endpoint>> = BTreeMap::new();
    for pod in &observed.pods {
        let address = pod.addresses().into_iter().find(|ip| family_of(ip) == family).map(str::to_owned);
        let Some(address) = address.filter(|_| !pod.is_finished()) else { continue };
        let ports = ports(&observed.service, pod);
        by_ports.entry(ports).or_default().push(endpoint(observed, pod, address));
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
