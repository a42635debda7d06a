//! The devices of a pod's claims, as amounts of the resources that stand for their DeviceClasses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::requests::Resources;
use quorate_env::Scope;
use quorate_reflector::client::{Client, items, text};
use serde_json::Value;
use tokio::sync::Notify;

use super::model::{Pod, Spec};
use crate::api::{DEVICE_CLAIMS, DEVICE_CLASSES, key};
use crate::devices::CLASS_PREFIX;
use crate::link::Tried;
use crate::mirror::Mirror;

pub(super) struct Claims {
    all: Mirror<Claim>,
    /// The `extendedResourceName` of each class that has one.
    classes: Mirror<String>,
    tried: Tried,
}

#[derive(Debug, PartialEq)]
struct Claim {
    name: String,
    /// The alternatives of each. Admin access takes no device, and is left out.
    requests: Vec<Vec<Choice>>,
    /// The request that each device serves.
    allocated: Option<Vec<String>>,
}

#[derive(Debug, PartialEq)]
struct Choice {
    /// As an allocation names it.
    name: String,
    class: String,
    count: i64,
}

/// Whether what the pods are charged depends on claims or classes.
pub(super) fn are_needed(spec: &Spec, pods: &[Arc<Pod>]) -> bool {
    let is_class = |name: &str| name.starts_with(CLASS_PREFIX);
    spec.resources.iter().any(|name| is_class(name))
        || pods.iter().any(|pod| !pod.claims.is_empty() || pod.requests.iter().any(|(name, _)| is_class(name)))
}

/// A request under one name of a class also counts under its other name.
fn charge_both_names(pod: &mut Arc<Pod>, names: &[(String, &str)]) {
    let mut more = Vec::new();
    for (implicit, named) in names {
        more.extend([(implicit.as_str(), pod.requests.get(named)), (*named, pod.requests.get(implicit))]);
    }
    for (name, count) in more.into_iter().filter(|(_, count)| *count > 0) {
        let requests = &mut Arc::make_mut(pod).requests;
        requests.set(name, requests.get(name).saturating_add(count));
    }
}

impl Claims {
    pub(super) fn start(client: &Client, scope: &Scope, wake: &Arc<Notify>, tried: Tried) -> Self {
        let resource = |class: &Value| class["spec"]["extendedResourceName"].as_str().map(str::to_owned);
        Self {
            all: Mirror::start(client, scope, (DEVICE_CLAIMS, None), |own| Some(Claim::read(own)), wake),
            classes: Mirror::start(client, scope, (DEVICE_CLASSES, None), resource, wake),
            tried,
        }
    }

    /// Adds the devices to the requests of a namespace's pods. None until claims and classes have been listed.
    pub(super) fn charge(&self, namespace: &str, pods: &mut [Arc<Pod>], evicted: &BTreeSet<String>) -> Option<()> {
        let (claims, classes) = (self.all.within(namespace)?, self.classes.snapshot()?);
        let claims: BTreeMap<&String, &Claim> = claims.iter().map(|claim| (&claim.name, &**claim)).collect();
        let mut tried = self.tried.lock();
        tried.retain(|key, _| key.0 != namespace || claims.get(&key.1).is_some_and(|claim| claim.allocated.is_none()));
        let names: BTreeMap<&str, &str> = classes.iter().map(|(key, name)| (key.1.as_str(), name.as_str())).collect();
        let counts = claims.iter().map(|(name, claim)| {
            let counts = claim.by_class(tried.get(&(namespace.to_owned(), (*name).clone())));
            (name.as_str(), counts)
        });
        charge(pods, &counts.collect(), &names, evicted);
        Some(())
    }
}

/// `claims` are by name, each with its number of devices by class; `names` are the classes' extended resources.
fn charge(
    pods: &mut [Arc<Pod>],
    claims: &BTreeMap<&str, Resources>,
    names: &BTreeMap<&str, &str>,
    evicted: &BTreeSet<String>,
) {
    let aliases: Vec<_> = names.iter().map(|(class, name)| (format!("{CLASS_PREFIX}{class}"), *name)).collect();
    for pod in &mut *pods {
        charge_both_names(pod, &aliases);
    }
    let is_leaving = |pod: &Pod| pod.deleting || evicted.contains(&pod.uid);
    let mut pods: Vec<&mut Arc<Pod>> = pods.iter_mut().filter(|pod| !pod.claims.is_empty()).collect();
    // A shared claim counts once, with the pod that is likely to keep it longest.
    pods.sort_by_cached_key(|pod| (!pod.bound, is_leaving(pod), Reverse(pod.priority), pod.created.clone()));
    let mut payers: BTreeMap<&str, (String, bool)> = BTreeMap::new();
    let mut leaving = BTreeSet::new();
    for pod in pods {
        let pod = Arc::make_mut(pod);
        for (name, counts) in pod.claims.clone().iter().filter_map(|name| claims.get_key_value(name.as_str())) {
            if let Some((payer, is_bound)) = payers.get(name) {
                pod.payer =
                    pod.payer.take().or_else(|| (*is_bound == pod.bound && *payer != pod.uid).then(|| payer.clone()));
                continue;
            }
            // A pending pod asks anew for the claim that only leaving pods have.
            if !is_leaving(pod) {
                payers.insert(name, (pod.uid.clone(), pod.bound));
            } else if !leaving.insert(*name) {
                continue;
            }
            for (class, count) in counts.iter() {
                for resource in names.get(class).copied().into_iter().chain([format!("{CLASS_PREFIX}{class}").as_str()])
                {
                    pod.requests.set(resource, pod.requests.get(resource).saturating_add(count));
                }
            }
        }
    }
}

impl Claim {
    fn read(claim: &Value) -> Self {
        let choices = |request: &Value| {
            let choice = |own: &Value| Choice {
                name: [text(request, "/name"), text(own, "/name")].join("/").trim_end_matches('/').to_owned(),
                class: text(own, "/deviceClassName").to_owned(),
                count: own["count"].as_i64().unwrap_or(1),
            };
            let all = items(request, "/firstAvailable").iter().chain(request.get("exactly"));
            all.filter(|own| own["adminAccess"] != true).map(choice).collect()
        };
        let served =
            |own: &Value| items(own, "/devices/results").iter().map(|it| text(it, "/request").to_owned()).collect();
        Self {
            name: key(claim).1,
            requests: items(claim, "/spec/devices/requests").iter().map(choices).collect(),
            allocated: claim.pointer("/status/allocation").map(served),
        }
    }

    /// What the claim has, or else what it was `tried` with, or else the least that it can get. The binding's transaction
    /// refuses an allocation that turns out to exceed the share.
    fn by_class(&self, tried: Option<&Vec<String>>) -> Resources {
        let mut counts = Resources::default();
        let mut add = |class: &str, count: i64| counts.set(class, counts.get(class).saturating_add(count));
        for choices in &self.requests {
            if let Some(served) = self.allocated.as_ref().or(tried) {
                for choice in choices {
                    add(&choice.class, served.iter().filter(|name| **name == choice.name).map(|_| 1).sum());
                }
            } else if let Some(first) = choices.first() {
                let of_class = choices.iter().map(|own| if own.class == first.class { own.count } else { 0 });
                add(&first.class, of_class.min().unwrap_or(0));
            }
        }
        counts
    }
}
