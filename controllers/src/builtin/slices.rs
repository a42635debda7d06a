//! Puts endpoints into slices with as few writes as possible: what is in a slice stays there while it fits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::name::ObjectKey;
use serde_json::{Value, json};

use crate::body::Body;
use crate::builtin::{label_changes, seconds};
use crate::informer::{Cache, Delta, Link};
use crate::kind::Kind;
use crate::objects::{Endpoint, EndpointPort, EndpointSlice, Hinted, Projected};
use crate::plan::{Action, Create, Delete, Target};

/// Endpoints of one slice at most.
pub(crate) const MAX_ENDPOINTS: usize = 100;
pub(crate) const SERVICE_LABEL: &str = EndpointSlice::SERVICE_LABEL;
const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
pub(crate) const LAST_CHANGE: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// What all slices of one owner have in common.
#[derive(Clone, Debug)]
pub(crate) struct SliceOwner {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) manager: &'static str,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) reference: Value,
}

/// Endpoints that may share slices.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Group {
    pub(crate) address_type: String,
    pub(crate) ports: Vec<EndpointPort>,
    pub(crate) endpoints: Vec<Hinted>,
}

/// The service that a slice of this manager belongs to.
pub(crate) fn service_of_slice(delta: &Delta<EndpointSlice>, manager: &str) -> Vec<ObjectKey> {
    let ours = delta.states().filter(|slice| is_managed(slice, manager));
    let mut keys: Vec<ObjectKey> = ours
        .filter_map(|slice| Some(ObjectKey::namespaced(slice.namespace(), slice.labels().get(SERVICE_LABEL)?)))
        .collect();
    keys.dedup();
    keys
}

fn is_managed(slice: &EndpointSlice, manager: &str) -> bool {
    slice.labels().get(MANAGER_LABEL).is_some_and(|own| own == manager)
}

pub(crate) fn managed_slices(cache: &Cache, service: &ObjectKey, manager: &str) -> Vec<Arc<EndpointSlice>> {
    let mut slices = cache.endpoint_slices.linked(&Link::Service(service.clone()));
    slices.retain(|slice| is_managed(slice, manager) && !slice.is_deleting());
    slices
}

pub(crate) fn delete(slice: &EndpointSlice) -> Action {
    let target = Target::namespaced(Kind::EndpointSlice.resource(), slice.namespace(), slice.name());
    Action::Delete(Delete::of(target, Some(slice.uid().to_owned())))
}

pub(crate) fn reconcile(
    owner: &SliceOwner,
    slices: &[Arc<EndpointSlice>],
    groups: Vec<Group>,
    now: jiff::Timestamp,
) -> Vec<Action> {
    let mut kept = BTreeSet::new();
    let mut actions = Vec::new();
    let mut lacking = Vec::new();
    for group in groups {
        let fits = |slice: &&Arc<EndpointSlice>| {
            slice.address_type == group.address_type && sorted(slice.ports.clone()) == group.ports
        };
        let own: Vec<&Arc<EndpointSlice>> = slices.iter().filter(fits).collect();
        let (filled, rest) = fill(&own, group.endpoints);
        let mut used = false;
        for (slice, endpoints) in own.iter().zip(filled) {
            // An owner without any endpoint keeps one empty slice, so that readers can tell "none" from "not yet".
            let placeholder = !used && rest.is_empty() && endpoints.is_empty() && own.len() == 1;
            if endpoints.is_empty() && !placeholder {
                continue;
            }
            used = true;
            kept.insert(slice.name().to_owned());
            actions.extend(update(owner, slice, &group.ports, &endpoints, now));
        }
        let missing: Vec<&[Hinted]> =
            if rest.is_empty() && !used { vec![&[]] } else { rest.chunks(MAX_ENDPOINTS).collect() };
        lacking.extend(missing.into_iter().map(|own| (group.address_type.clone(), group.ports.clone(), own.to_vec())));
    }

    // One write in place of two, so that no reader sees both slices or neither.
    let mut spare: Vec<_> = slices.iter().filter(|slice| !kept.contains(slice.name())).collect();
    for (address_type, ports, endpoints) in lacking {
        match spare.iter().position(|slice| slice.address_type == address_type) {
            Some(position) => actions.extend(update(owner, spare.remove(position), &ports, &endpoints, now)),
            None => actions.push(create(owner, &address_type, &ports, &endpoints, now)),
        }
    }
    actions.extend(spare.into_iter().map(|slice| delete(slice)));
    actions
}

fn sorted(mut ports: Vec<EndpointPort>) -> Vec<EndpointPort> {
    ports.sort();
    ports
}

/// The new content of each slice, and the endpoints for which there is no room.
fn fill(slices: &[&Arc<EndpointSlice>], endpoints: Vec<Hinted>) -> (Vec<Vec<Hinted>>, Vec<Hinted>) {
    let mut wanted: BTreeMap<_, Hinted> = endpoints.into_iter().map(|own| (identity(&own.endpoint), own)).collect();
    let mut filled: Vec<Vec<Hinted>> = slices
        .iter()
        .map(|slice| {
            let stay = slice.endpoints().filter_map(|own| wanted.remove(&identity(own)));
            stay.take(MAX_ENDPOINTS).collect()
        })
        .collect();
    let mut rest: Vec<Hinted> = wanted.into_values().collect();
    let mut by_room: Vec<&mut Vec<Hinted>> = filled.iter_mut().collect();
    by_room.sort_by_key(|content| std::cmp::Reverse(content.len()));
    for content in by_room {
        let room = MAX_ENDPOINTS - content.len();
        content.extend(rest.drain(..rest.len().min(room)));
    }
    (filled, rest)
}

/// Who the endpoint is; the rest of it may change in place.
fn identity(endpoint: &Endpoint) -> (Vec<String>, Option<String>, Option<String>) {
    let target = endpoint.target_ref.as_ref();
    (endpoint.addresses.clone(), endpoint.hostname.clone(), target.and_then(|target| target.uid.clone()))
}

fn labels(owner: &SliceOwner) -> BTreeMap<String, String> {
    let mut labels = owner.labels.clone();
    labels.insert(SERVICE_LABEL.to_owned(), owner.service.clone());
    labels.insert(MANAGER_LABEL.to_owned(), owner.manager.to_owned());
    labels
}

fn update(
    owner: &SliceOwner,
    slice: &EndpointSlice,
    ports: &[EndpointPort],
    endpoints: &[Hinted],
    now: jiff::Timestamp,
) -> Option<Action> {
    let labels = labels(owner);
    let labels = label_changes(slice.labels(), &labels);
    let has_other_ports = sorted(slice.ports.clone()) != ports;
    let has_other_endpoints = has_other_ports || !same(slice, endpoints);
    if labels.is_none() && !has_other_endpoints {
        return None;
    }

    let annotations = Body::new().with_some(LAST_CHANGE, has_other_endpoints.then(|| seconds(now)));
    let metadata = Body::new().with("uid", slice.uid()).with_some("labels", labels).nest("annotations", &annotations);
    let body = Body::new()
        .nest("metadata", &metadata)
        .with_some("ports", has_other_ports.then_some(ports))
        .with_some("endpoints", has_other_endpoints.then_some(endpoints));

    let target = Target::namespaced(Kind::EndpointSlice.resource(), slice.namespace(), slice.name());
    Some(Action::merge(target, body))
}

fn same(slice: &EndpointSlice, endpoints: &[Hinted]) -> bool {
    let as_set = |all| <[Hinted]>::iter(all).collect::<BTreeSet<_>>();
    slice.endpoints == endpoints
        || slice.endpoints.len() == endpoints.len() && as_set(&slice.endpoints) == as_set(endpoints)
}

fn create(
    owner: &SliceOwner,
    address_type: &str,
    ports: &[EndpointPort],
    endpoints: &[Hinted],
    now: jiff::Timestamp,
) -> Action {
    Action::Create(Create {
        resource: Kind::EndpointSlice.resource(),
        namespace: Some(owner.namespace.clone()),
        body: json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "generateName": format!("{}-", owner.service),
                "namespace": owner.namespace,
                "labels": labels(owner),
                "annotations": {LAST_CHANGE: seconds(now)},
                "ownerReferences": [owner.reference],
            },
            "addressType": address_type,
            "endpoints": endpoints,
            "ports": ports,
        }),
    })
}
