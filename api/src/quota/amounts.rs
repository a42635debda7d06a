//! Named quantities. Unlike the integers of [`crate::requests`] they keep their suffixes, because people read these sums.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::list;
use crate::object::Object;
use crate::quantity::Quantity;
use crate::requests::{counts_for_whole_pods, is_sidecar};

/// Prints as `cpu=1,memory=1Gi`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amounts(BTreeMap<String, Quantity>);

/// One half of a container's `resources`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Requests,
    Limits,
}

impl Side {
    pub fn field(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Limits => "limits",
        }
    }
}

impl Amounts {
    /// Of an object in its canonical form, where every quantity is one.
    pub fn read(map: Option<&Value>) -> Self {
        let entries = map.and_then(Value::as_object).into_iter().flatten();
        Self(entries.filter_map(|(name, value)| Some((name.clone(), Quantity::from_value(value).ok()?))).collect())
    }

    /// From the field `resources` of `holder`.
    pub fn of(holder: &Value, side: Side) -> Self {
        Self::read(holder["resources"].get(side.field()))
    }

    pub fn get(&self, name: &str) -> Option<&Quantity> {
        self.0.get(name)
    }

    pub fn set(&mut self, name: impl Into<String>, amount: Quantity) {
        self.0.insert(name.into(), amount);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Quantity)> {
        self.0.iter().map(|(name, amount)| (name.as_str(), amount))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn only(mut self, wanted: impl Fn(&str) -> bool) -> Self {
        self.0.retain(|name, _| wanted(name));
        self
    }

    /// Only what `other` has a name for.
    pub fn named_in(self, other: &Self) -> Self {
        self.only(|name| other.0.contains_key(name))
    }

    /// By how much each amount is larger than in `other`, where it is.
    pub fn beyond(mut self, other: &Self) -> Self {
        self.0.retain(|name, amount| {
            if let Some(less) = other.get(name) {
                *amount = amount.saturating_sub(less);
            }
            *amount > Quantity::zero()
        });
        self
    }

    pub fn add(&mut self, other: &Self) {
        for (name, more) in other.iter() {
            self.set(name, self.get(name).map_or_else(|| more.clone(), |own| own.saturating_add(more)));
        }
    }

    pub fn raise_to(&mut self, other: &Self) {
        for (name, amount) in other.iter() {
            if self.get(name) < Some(amount) {
                self.set(name, amount.clone());
            }
        }
    }

    pub fn replace_by(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// What a pod's spec asks for, without overhead.
    pub fn asked_by(spec: &Value, side: Side) -> Self {
        let mut total = Self::peak(spec, &|container| Self::of(container, side));
        total.replace_by(Self::of(spec, side).only(counts_for_whole_pods));
        total
    }

    /// What a pod holds: with its overhead, and during a resize the most of what it asks for, was given and has.
    pub(super) fn held_by(pod: &Object, side: Side) -> Self {
        let spec = pod.get("/spec").unwrap_or(&Value::Null);
        let statuses = [list(pod.get("/status/containerStatuses")), list(pod.get("/status/initContainerStatuses"))];
        let mut conditions = list(pod.get("/status/conditions")).iter();
        let infeasible = conditions.any(|own| own["type"] == "PodResizePending" && own["reason"] == "Infeasible");
        let told = |pointers: &[&str]| {
            Self::peak(spec, &|container| {
                let status = statuses.into_iter().flatten().find(|status| status["name"] == container["name"]);
                let found = pointers.iter().find_map(|pointer| status?.pointer(pointer));
                if found.is_some() || infeasible { Self::read(found) } else { Self::of(container, side) }
            })
        };
        let mut total = told(&[]);
        match side {
            Side::Requests => {
                total.raise_to(&told(&["/allocatedResources"]));
                total.raise_to(&told(&["/resources/requests", "/allocatedResources"]));
            }
            Side::Limits => total.raise_to(&told(&["/resources/limits"])),
        }
        total.replace_by(Self::of(spec, side).only(counts_for_whole_pods));
        // What is unlimited stays so.
        let counts = |name: &str| side == Side::Requests || total.get(name).is_some_and(|limit| !limit.is_zero());
        let overhead = Self::read(spec.get("overhead")).only(counts);
        total.add(&overhead);
        total
    }

    /// The most that is needed at any moment of a pod's life.
    fn peak(spec: &Value, of: &dyn Fn(&Value) -> Self) -> Self {
        let (mut running, mut sidecars, mut starting) = (Self::default(), Self::default(), Self::default());
        for container in list(spec.get("initContainers")) {
            let mut now = of(container);
            now.add(&sidecars);
            starting.raise_to(&now);
            if is_sidecar(container) {
                sidecars = now;
            }
        }
        for container in list(spec.get("containers")) {
            running.add(&of(container));
        }
        running.add(&sidecars);
        running.raise_to(&starting);
        running
    }
}

impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(","))
    }
}
