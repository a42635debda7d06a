//! The devices of a pod's claims, as amounts of the resources that stand for their DeviceClasses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::requests::Resources;
use quorate_env::Scope;
use quorate_reflector::client::{Client, items, text};
use serde_json::Value;
use tokio::sync::Notify;

use super::model::Pod;
use crate::api::{DEVICE_CLAIMS, DEVICE_CLASSES, key};
use crate::devices::CLASS_PREFIX;
use crate::mirror::Mirror;

pub(super) struct Claims {
    /// Each with its name, and its number of devices by class.
    claims: Mirror<(String, Resources)>,
    /// The `extendedResourceName` of each class that has one.
    classes: Mirror<String>,
}

impl Claims {
    pub(super) fn start(client: &Client, scope: &Scope, wake: &Arc<Notify>) -> Self {
        let resource = |class: &Value| class["spec"]["extendedResourceName"].as_str().map(str::to_owned);
        Self {
            claims: Mirror::start(client, scope, (DEVICE_CLAIMS, None), |own| Some((key(own).1, by_class(own))), wake),
            classes: Mirror::start(client, scope, (DEVICE_CLASSES, None), resource, wake),
        }
    }

    /// Adds the devices to the requests of a namespace's pods. None until claims and classes have been listed.
    pub(super) fn charge(&self, namespace: &str, pods: &mut [Arc<Pod>]) -> Option<()> {
        let (claims, classes) = (self.claims.within(namespace)?, self.classes.all()?);
        let claims: BTreeMap<&String, &Resources> = claims.iter().map(|claim| (&claim.0, &claim.1)).collect();
        let mut pods: Vec<&mut Arc<Pod>> = pods.iter_mut().filter(|pod| !pod.claims.is_empty()).collect();
        // A shared claim counts once, with the pod that is likely to keep it longest.
        pods.sort_by_key(|pod| (!pod.bound, pod.deleting, std::cmp::Reverse(pod.priority)));
        let mut counted = BTreeSet::new();
        for pod in pods {
            let pod = Arc::make_mut(pod);
            let own = pod.claims.iter().filter_map(|name| claims.get_key_value(name));
            for (class, count) in own.filter(|(name, _)| counted.insert(**name)).flat_map(|(_, counts)| counts.iter()) {
                let named = classes.get(&(String::new(), class.to_owned())).map(|name| String::clone(name));
                for resource in named.into_iter().chain([format!("{CLASS_PREFIX}{class}")]) {
                    pod.requests.set(&resource, pod.requests.get(&resource).saturating_add(count));
                }
            }
        }
        Some(())
    }
}

/// What the claim has; before its allocation, the least that it can get of its first alternatives. The binding's
/// transaction refuses an allocation that turns out to exceed the share. Admin access takes no device.
fn by_class(claim: &Value) -> Resources {
    let results = claim.pointer("/status/allocation").map(|own| items(own, "/devices/results"));
    let mut counts = Resources::default();
    for request in items(claim, "/spec/devices/requests") {
        let choices = items(request, "/firstAvailable").iter().chain(request.get("exactly"));
        for (at, choice) in choices.filter(|choice| choice["adminAccess"] != true).enumerate() {
            let name = [text(request, "/name"), text(choice, "/name")].join("/");
            let count = match results {
                Some(results) => {
                    results.iter().filter(|own| own["request"] == name.trim_end_matches('/')).map(|_| 1).sum()
                }
                None if at == 0 => choice["count"].as_i64().unwrap_or(1),
                None => 0,
            };
            let class = text(choice, "/deviceClassName");
            counts.set(class, counts.get(class).saturating_add(count));
        }
    }
    counts
}
