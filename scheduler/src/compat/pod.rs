//! The released projection of a pod. It has no field for devices, and carries them as JSON in its `spec`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::requests::{HostPort, Resources};
use quorate_reflector::client::{items, text};
use serde_json::{Map, Value, json};

use crate::constraint::{PodAffinity, Spread, Term};
use crate::pod::{ClaimReference, ContainerRequests, Owner, PodData, PodDevices, PodKey, Unreadable};

const DEVICES: &str = "devices";

/// The projection of a Pod.
#[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
#[derive(Clone, Debug, PartialEq)]
pub struct PodInfo {
    pub key: PodKey,
    pub uid: String,
    pub resource_version: String,
    pub labels: BTreeMap<String, String>,
    pub scheduler_name: String,
    /// Empty until the pod is bound.
    pub node_name: String,
    pub requests: Resources,
    pub assumed_requests: Resources,
    pub host_ports: BTreeSet<HostPort>,
    pub priority: i64,
    pub gated: bool,
    pub finished: bool,
    pub deleting: bool,
    pub images: BTreeSet<String>,
    /// By whose selector the pod is spread.
    pub controller: Option<Owner>,
    /// `preemptionPolicy: Never`.
    pub never_preempts: bool,
    pub affinity: PodAffinity,
    pub spread: Vec<Spread>,
    /// The volume claims it uses; true for those that are to be made for it alone.
    pub claims: BTreeMap<String, bool>,
    /// What the rules about single nodes read in place.
    pub spec: Map<String, Value>,
}

/// Builds either projection from the other's common fields and the given ones. `$shared` converts those in an [`Arc`].
macro_rules! convert {
    ($pod:ident => $target:ident { $($field:ident),* }, $shared:path) => {
        $target {
            key: $pod.key,
            uid: $pod.uid,
            resource_version: $pod.resource_version,
            labels: $shared($pod.labels),
            scheduler_name: $pod.scheduler_name,
            node_name: $pod.node_name,
            requests: $shared($pod.requests),
            assumed_requests: $shared($pod.assumed_requests),
            host_ports: $pod.host_ports,
            priority: $pod.priority,
            gated: $pod.gated,
            finished: $pod.finished,
            deleting: $pod.deleting,
            images: $shared($pod.images),
            controller: $pod.controller,
            never_preempts: $pod.never_preempts,
            affinity: $pod.affinity,
            spread: $pod.spread,
            claims: $pod.claims,
            spec: $shared($pod.spec),
            $($field),*
        }
    };
}

impl PodInfo {
    pub fn from_json(pod: &Value) -> Result<Self, Unreadable> {
        let mut data = PodData::from_json(pod)?;
        if let Some(devices) = &data.devices {
            Arc::make_mut(&mut data.spec).insert(DEVICES.to_owned(), encode(devices, pod));
        }
        Ok(convert!(data => PodInfo {}, Arc::unwrap_or_clone))
    }

    pub(super) fn successor(&self) -> PodData {
        let mut pod = self.clone();
        let devices = pod.spec.remove(DEVICES).map(|devices| Box::new(decode(&devices)));
        convert!(pod => PodData { devices }, Arc::new)
    }

    /// Whether `other` is another state of this pod that asks for the same: nothing new to decide on.
    pub fn asks_as(&self, other: &Self) -> bool {
        self.uid == other.uid
            && self.labels == other.labels
            && self.spec == other.spec
            && self.spread == other.spread
            && self.requests == other.requests
            && self.priority == other.priority
    }

    pub fn namespace(&self) -> &str {
        &self.key.0
    }

    /// A list below the spec; empty if there is none.
    pub fn list(&self, pointer: &[&str]) -> &[Value] {
        self.value(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
    }

    /// A value below the spec.
    pub fn value(&self, path: &[&str]) -> Option<&Value> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(self.spec.get(*first)?, |value, field| value.get(field))
    }
}

impl Term {
    /// Whether the term means `pod`, whose namespace has these labels.
    #[deprecated(note = "internal to the scheduler; use `why` or `feasible_nodes`")]
    pub fn selects(&self, pod: &PodInfo, namespace_labels: &BTreeMap<String, String>) -> bool {
        self.matches(&pod.successor(), namespace_labels)
    }
}

/// Requests are spelled as in `pod`.
fn encode(devices: &PodDevices, pod: &Value) -> Value {
    let claims = devices.claims.iter().map(|reference| match reference {
        ClaimReference { claim, is_extended: true, .. } => json!({"claim": claim, "isExtended": true}),
        ClaimReference { name, claim, is_generated: true, .. } => {
            json!({"name": name, "claim": claim, "isGenerated": true})
        }
        ClaimReference { name, claim, .. } => json!({"name": name, "claim": claim}),
    });

    let sources = items(pod, "/spec/initContainers").iter().chain(items(pod, "/spec/containers"));
    let containers = devices.containers.iter().zip(sources).map(|(container, source)| {
        json!({"name": source["name"], "isInit": container.is_init, "requests": source["resources"]["requests"]})
    });

    json!({"claims": claims.collect::<Value>(), "containers": containers.collect::<Value>(), "isUnbound": devices.is_unbound})
}

fn decode(devices: &Value) -> PodDevices {
    let claims = items(devices, "/claims").iter().map(|reference| ClaimReference {
        name: text(reference, "/name").to_owned(),
        claim: reference["claim"].as_str().map(str::to_owned),
        is_generated: reference["isGenerated"] == true,
        is_extended: reference["isExtended"] == true,
    });
    let containers = items(devices, "/containers").iter().map(|container| ContainerRequests {
        name: text(container, "/name").to_owned(),
        is_init: container["isInit"] == true,
        requests: Resources::from_json(container.get("requests")).unwrap_or_default(),
    });

    PodDevices { claims: claims.collect(), containers: containers.collect(), is_unbound: devices["isUnbound"] == true }
}
