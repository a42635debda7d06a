//! What is behind a service with a selector: which pods, at which of their ports, under which name.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::int_or_string::IntOrString;
use quorate_api::name::ObjectKey;

use crate::informer::{Cache, Delta, required_by_map};
use crate::objects::{EndpointPort, Pod, Projected, Service, ServicePort, TargetRef};

pub(super) const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

/// The services that select the pod, now or before the change.
pub(super) fn services_of_pod(cache: &Cache, delta: &Delta<Pod>) -> Vec<ObjectKey> {
    if is_irrelevant(delta) {
        return Vec::new();
    }
    delta.labelled_states().flat_map(|pod| services_of(cache, pod)).collect()
}

pub(super) fn services_of(cache: &Cache, pod: &Pod) -> Vec<ObjectKey> {
    cache.services.selecting(pod, |service| matches(service, pod.labels()))
}

/// Most changes of a pod (container states, probes that repeat) do not concern its services, nor does a pod without an address.
fn is_irrelevant(delta: &Delta<Pod>) -> bool {
    if delta.states().all(|pod| pod.addresses().is_empty()) {
        return true;
    }

    let (Some(old), Some(new)) = (&delta.old, &delta.new) else { return false };
    old.uid() == new.uid()
        && old.labels() == new.labels()
        && old.spec == new.spec
        && old.is_ready() == new.is_ready()
        && old.is_finished() == new.is_finished()
        && old.is_deleting() == new.is_deleting()
        && old.addresses() == new.addresses()
}

/// The pods that the service selects, by name.
pub(super) fn pods_of(cache: &Cache, service: &Service) -> Vec<Arc<Pod>> {
    if service.spec.selector.is_empty() {
        return Vec::new();
    }
    cache
        .pods
        .labelled(service.namespace(), &required_by_map(&service.spec.selector), |labels| matches(service, labels))
}

pub(super) fn matches(service: &Service, labels: &BTreeMap<String, String>) -> bool {
    let selector = &service.spec.selector;
    !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value))
}

pub(super) fn family_of(ip: &str) -> &'static str {
    if ip.contains(':') { "IPv6" } else { "IPv4" }
}

/// A pod that names the service as its subdomain gets a DNS name of its own below it.
pub(super) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let named = !pod.spec.hostname.is_empty() && *pod.spec.subdomain == *service.name();
    named.then(|| pod.spec.hostname.to_string())
}

pub(super) fn target_ref(pod: &Pod) -> TargetRef {
    TargetRef {
        kind: Some("Pod".to_owned()),
        namespace: Some(pod.namespace().to_owned()),
        name: Some(pod.name().to_owned()),
        uid: Some(pod.uid().to_owned()),
    }
}

/// The service's ports as this pod has them. A port that the pod does not name is left out.
pub(super) fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let resolved = service.spec.ports.iter().filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone()),
            protocol: Some(protocol(&port.protocol).to_owned()),
            port: Some(target_port(port, pod)?),
            app_protocol: port.app_protocol.clone(),
        })
    });
    let mut ports: Vec<EndpointPort> = resolved.collect();
    ports.sort();
    ports
}

fn protocol(text: &str) -> &str {
    if text.is_empty() { "TCP" } else { text }
}

fn target_port(port: &ServicePort, pod: &Pod) -> Option<i32> {
    match &port.target_port {
        None | Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) => {
            let mut named = pod.spec.long_running().flat_map(|container| &container.ports);
            let found = named.find(|own| own.name == *name && protocol(&own.protocol) == protocol(&port.protocol));
            found.map(|own| own.container_port)
        }
    }
}
