//! Hand-made Endpoints of services without a selector, mirrored into slices, so that readers need only know slices.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::name::ObjectKey;

use super::backends::family_of;
use super::controller_reference;
use super::slices::{self, Group, SliceOwner};
use crate::control_loop::{Pass, Pure};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{
    Endpoint, EndpointAddress, EndpointConditions, EndpointPort, EndpointSlice, Endpoints, Hinted, Projected, Service,
};
use crate::plan::Plan;

#[cfg(test)]
mod tests;

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Addresses of one subset at most, of each readiness.
const MAX_ADDRESSES: usize = 1000;

#[derive(Clone, Debug)]
struct Observed {
    service: Option<Arc<Service>>,
    endpoints: Option<Arc<Endpoints>>,
    slices: Vec<Arc<EndpointSlice>>,
}

pub(crate) fn controller() -> Pure {
    Pure {
        name: "endpoint_slice_mirroring",
        kind: Kind::Endpoints,
        account: "endpointslicemirroring-controller",
        component: "endpoint-slice-mirroring-controller",
        wakes,
        plan: |pass, key| plan(&observe(pass, key), pass.now),
    }
}

fn wakes(_cache: &Cache, change: &Change) -> Vec<ObjectKey> {
    match change {
        Change::Service(delta) => vec![delta.key.clone()],
        Change::Endpoints(delta) => vec![delta.key.clone()],
        Change::EndpointSlice(delta) => slices::service_of_slice(delta, MANAGER),
        _ => Vec::new(),
    }
}

fn observe(pass: &Pass, key: &ObjectKey) -> Observed {
    Observed {
        service: pass.cache.services.get(key),
        endpoints: pass.cache.endpoints.get(key),
        slices: slices::managed_slices(&pass.cache, key, MANAGER),
    }
}

fn plan(observed: &Observed, now: jiff::Timestamp) -> Plan {
    let serves = observed.service.as_ref().is_some_and(|service| {
        service.spec.selector.is_empty() && service.spec.kind != "ExternalName" && !service.is_deleting()
    });
    let mirrored = observed.endpoints.as_ref().filter(|endpoints| serves && wants_mirror(endpoints));
    let Some(endpoints) = mirrored else {
        return Plan::of(observed.slices.iter().map(|slice| slices::delete(slice)).collect());
    };
    let owner = SliceOwner {
        namespace: endpoints.namespace().to_owned(),
        service: endpoints.name().to_owned(),
        manager: MANAGER,
        labels: endpoints.labels().clone(),
        reference: controller_reference(Kind::Endpoints, endpoints.as_ref()),
    };
    Plan::of(slices::reconcile(&owner, &observed.slices, groups(endpoints), now))
}

fn wants_mirror(endpoints: &Endpoints) -> bool {
    !endpoints.is_deleting()
        && endpoints.labels().get(SKIP_LABEL).is_none_or(|skip| skip != "true")
        && !endpoints.is_of_an_election()
}

fn groups(endpoints: &Endpoints) -> Vec<Group> {
    let mut groups: BTreeMap<(String, Vec<EndpointPort>), Vec<Hinted>> = BTreeMap::new();
    for subset in &endpoints.subsets {
        let mut ports: Vec<EndpointPort> = subset.ports.iter().map(named).collect();
        ports.sort();
        let ready = subset.addresses.iter().take(MAX_ADDRESSES).map(|address| (address, true));
        let not_ready = subset.not_ready_addresses.iter().take(MAX_ADDRESSES).map(|address| (address, false));
        for (address, ready) in ready.chain(not_ready) {
            let key = (family_of(&address.ip).to_owned(), ports.clone());
            groups.entry(key).or_default().push(Hinted { endpoint: endpoint(address, ready), hints: None });
        }
    }
    let group = |((address_type, ports), endpoints)| Group { address_type, ports, endpoints };
    groups.into_iter().map(group).collect()
}

fn named(port: &EndpointPort) -> EndpointPort {
    EndpointPort { name: Some(port.name.clone().unwrap_or_default()), ..port.clone() }
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: EndpointConditions { ready: Some(ready), serving: None, terminating: None },
        hostname: address.hostname.clone(),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        zone: None,
    }
}
