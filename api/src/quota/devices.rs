//! What ResourceClaims use: devices by class, and the extended resources that classes stand for.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Amounts, REQUESTS, list, of_pod, text};
use crate::object::{Object, OwnerReference};
use crate::quantity::{Format, Quantity};

/// Before a class's name: the extended resource that every class is.
pub(super) const IMPLICIT: &str = "deviceclass.resource.kubernetes.io/";
const OF_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// Who asks for all devices can get so many.
const ALL_DEVICES: i64 = 32;

/// What must be known beside a claim to tell its usage. Other kinds need none of it.
#[derive(Clone, Debug, Default)]
pub struct Devices {
    /// By class.
    extended: BTreeMap<String, String>,
    /// By claim: what its pod is charged with already.
    paid: BTreeMap<String, Amounts>,
}

/// The pod for whose extended resources the scheduler has made a claim, as the claim says.
pub fn claiming_pod(claim: &Object) -> Option<OwnerReference> {
    claim.annotation("resource.kubernetes.io/extended-resource-claim").filter(|mark| *mark == "true")?;
    claim.controller_owner().filter(|owner| owner.kind == "Pod" && owner.api_version == "v1")
}

impl Devices {
    pub fn note_class(&mut self, class: &Object) {
        let resource = text(class, "/spec/extendedResourceName");
        if !resource.is_empty() {
            self.extended.insert(class.name().to_owned(), resource.to_owned());
        }
    }

    /// A pod pays for one of `claims` only, however many name it: the one in its status, until then the oldest.
    pub fn note_pod(&mut self, pod: &Object, claims: &[Object]) {
        let named = text(pod, "/status/extendedResourceClaimStatus/resourceClaimName");
        let is_own = |claim: &&Object| claiming_pod(claim).is_some_and(|owner| Some(owner.uid.as_str()) == pod.uid());
        let own = claims.iter().filter(is_own).filter(|claim| named.is_empty() || claim.name() == named);
        if let Some((_, name)) = own.map(|claim| (claim.creation_timestamp(), claim.name())).min() {
            self.paid.insert(name.to_owned(), of_pod(pod));
        }
    }

    pub(super) fn draw_on(&self, name: &str) -> bool {
        let is_of_class = |resource: &str| {
            self.extended.iter().any(|(class, own)| own == resource || resource.strip_prefix(IMPLICIT) == Some(class))
        };
        name.ends_with(OF_CLASS) || name.strip_prefix(REQUESTS).is_some_and(is_of_class)
    }

    pub(super) fn usage(&self, claim: &Object) -> Amounts {
        let mut by_class = Amounts::default();
        for request in list(claim.get("/spec/devices/requests")) {
            let mut worst = Amounts::default();
            for choice in list(request.get("firstAvailable")).iter().chain(request.get("exactly")) {
                worst.raise_to(&asked(choice));
            }
            by_class.add(&worst);
        }
        let mut used = Amounts::default();
        for (class, count) in by_class.iter() {
            used.set([class, OF_CLASS].concat(), count.clone());
            used.set([REQUESTS, IMPLICIT, class].concat(), count.clone());
            if let Some(resource) = self.extended.get(class) {
                used.set(format!("{REQUESTS}{resource}"), count.clone());
            }
        }
        used.beyond(self.paid.get(claim.name()).unwrap_or(&Amounts::default()))
    }
}

fn asked(choice: &Value) -> Amounts {
    let count = if choice["allocationMode"] == "All" { ALL_DEVICES } else { choice["count"].as_i64().unwrap_or(0) };
    let mut asked = Amounts::default();
    asked.set(choice["deviceClassName"].as_str().unwrap_or_default(), Quantity::new(count, Format::DecimalSi));
    asked
}
