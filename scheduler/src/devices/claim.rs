//! The projections of DeviceClass and ResourceClaim.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::placement::node_term_matches;
use quorate_reflector::client::{items, text};
use serde_json::Value;

use super::capacity::{Quantities, quantities};
use super::selector::{Selector, Selectors};
use crate::node::NodeInfo;

/// On the claims that a scheduler has allocated, which are those that the claim controller deallocates.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

#[derive(Clone, Debug)]
pub(super) struct Class {
    pub(super) selectors: Vec<Arc<Selector>>,
    pub(super) config: Vec<Value>,
    pub(super) extended_resource: String,
    pub(super) created: String,
}

#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(super) is_deleting: bool,
    pub(crate) is_protected: bool,
    /// The UID and name of the pod that it was made for.
    pub(crate) owner: Option<(String, String)>,
    /// The UID and name of each consumer.
    pub(crate) reserved: Vec<(String, String)>,
    pub(super) spec: Spec,
    pub(super) allocation: Option<Arc<Allocation>>,
    pub(super) readiness: Readiness,
}

#[derive(Debug)]
pub(super) struct Spec {
    /// Each with its alternatives, the preferred one first.
    pub(super) requests: Vec<Vec<Choice>>,
    pub(super) constraints: Vec<Constraint>,
    pub(super) config: Vec<Value>,
}

/// An `exactly` request, or an item of `firstAvailable`.
#[derive(Debug)]
pub(super) struct Choice {
    /// `REQUEST` or `REQUEST/SUBREQUEST`.
    pub(super) name: String,
    pub(super) class: String,
    pub(super) selectors: Vec<Arc<Selector>>,
    /// Absent for all devices that match.
    pub(super) count: Option<usize>,
    pub(super) is_admin: bool,
    pub(super) tolerations: Vec<Value>,
    pub(super) capacity: Quantities,
}

#[derive(Debug)]
pub(super) struct Constraint {
    /// Empty for all.
    pub(super) requests: Vec<Value>,
    pub(super) attribute: String,
    pub(super) is_distinct: bool,
}

#[derive(Debug)]
pub(super) struct Allocation {
    /// Without those of admin access, which take nothing.
    pub(super) takes: Vec<Take>,
    /// Empty where every node reaches the devices.
    node_terms: Vec<Value>,
    pub(super) has_conditions: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Take {
    /// `DRIVER/POOL`.
    pub(super) pool: String,
    pub(super) device: String,
    /// The capacity that it consumes; absent if it takes the whole device.
    pub(super) share: Option<Quantities>,
}

/// What the binding conditions of allocated devices say. The worst is the greatest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readiness {
    Ready,
    Pending,
    Failed(String),
}

impl Class {
    pub(super) fn read(class: &Value, selectors: &mut Selectors) -> Self {
        Self {
            selectors: selectors.read(&class["spec"]),
            config: items(class, "/spec/config").to_vec(),
            extended_resource: text(class, "/spec/extendedResourceName").to_owned(),
            created: text(class, "/metadata/creationTimestamp").to_owned(),
        }
    }
}

impl Claim {
    pub(super) fn read(claim: &Value, selectors: &mut Selectors) -> Self {
        let (metadata, status) = (&claim["metadata"], &claim["status"]);
        let identity = |of: &Value| (field(of, "uid").to_owned(), field(of, "name").to_owned());
        let mut owners = list(metadata, "ownerReferences").iter();
        Self {
            uid: field(metadata, "uid").to_owned(),
            resource_version: field(metadata, "resourceVersion").to_owned(),
            is_deleting: metadata.get("deletionTimestamp").is_some(),
            is_protected: list(metadata, "finalizers").iter().any(|own| own == FINALIZER),
            owner: owners.find(|owner| owner["controller"] == true && owner["kind"] == "Pod").map(identity),
            reserved: list(status, "reservedFor").iter().map(identity).collect(),
            spec: Spec::read(&claim["spec"]["devices"], selectors),
            allocation: status.get("allocation").map(|allocation| Arc::new(Allocation::read(allocation))),
            readiness: Readiness::read(status),
        }
    }

    pub(super) fn is_reserved_for(&self, uid: &str) -> bool {
        self.reserved.iter().any(|(own, _)| own == uid)
    }

    /// Whether a pod that could not use `old` might use this.
    pub(super) fn improves_on(&self, old: &Self) -> bool {
        (&self.uid, &self.owner) != (&old.uid, &old.owner)
            || self.reserved.len() < old.reserved.len()
            || (self.allocation.is_none() && old.allocation.is_some())
            || self.readiness < old.readiness
    }

    pub(crate) fn has_binding_conditions(&self) -> bool {
        self.allocation.as_ref().is_some_and(|allocation| allocation.has_conditions)
    }

    /// Whether its allocation keeps its pods off some nodes.
    pub(crate) fn restricts_nodes(&self) -> bool {
        self.allocation.as_ref().is_some_and(|allocation| !allocation.node_terms.is_empty())
    }
}

impl Spec {
    pub(super) fn read(devices: &Value, selectors: &mut Selectors) -> Self {
        let request = |request: &Value| match request.get("exactly") {
            Some(exactly) => vec![Choice::read(field(request, "name").to_owned(), exactly, selectors)],
            None => {
                let name = |choice: &Value| format!("{}/{}", field(request, "name"), field(choice, "name"));
                list(request, "firstAvailable").iter().map(|own| Choice::read(name(own), own, selectors)).collect()
            }
        };
        let constraint = |constraint: &Value| {
            let is_distinct = constraint.get("distinctAttribute").is_some();
            let attribute = field(constraint, if is_distinct { "distinctAttribute" } else { "matchAttribute" });
            Constraint { requests: list(constraint, "requests").to_vec(), attribute: attribute.to_owned(), is_distinct }
        };
        Self {
            requests: list(devices, "requests").iter().map(request).collect(),
            constraints: list(devices, "constraints").iter().map(constraint).collect(),
            config: list(devices, "config").to_vec(),
        }
    }
}

impl Choice {
    fn read(name: String, choice: &Value, selectors: &mut Selectors) -> Self {
        let count = choice["count"].as_u64().map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX));
        Self {
            name,
            class: field(choice, "deviceClassName").to_owned(),
            selectors: selectors.read(choice),
            count: (choice["allocationMode"] != "All").then_some(count),
            is_admin: choice["adminAccess"] == true,
            tolerations: list(choice, "tolerations").to_vec(),
            capacity: quantities(&choice["capacity"]["requests"]),
        }
    }

    /// Whether the `requests` of a constraint or a configuration mean it.
    pub(super) fn is_among(&self, requests: &[Value]) -> bool {
        let parent = self.name.split_once('/').map_or(self.name.as_str(), |(parent, _)| parent);
        requests.is_empty() || requests.iter().any(|own| *own == *self.name || own == parent)
    }
}

impl Allocation {
    pub(super) fn read(allocation: &Value) -> Self {
        let results = list(&allocation["devices"], "results");
        let take = |result: &Value| Take {
            pool: [field(result, "driver"), field(result, "pool")].join("/"),
            device: field(result, "device").to_owned(),
            share: result.get("shareID").map(|_| quantities(&result["consumedCapacity"])),
        };
        Self {
            takes: results.iter().filter(|result| result["adminAccess"] != true).map(take).collect(),
            node_terms: list(&allocation["nodeSelector"], "nodeSelectorTerms").to_vec(),
            has_conditions: results.iter().any(|result| !list(result, "bindingConditions").is_empty()),
        }
    }

    pub(super) fn is_available_on(&self, node: &NodeInfo) -> bool {
        self.node_terms.is_empty() || any_term_matches(&self.node_terms, &node.name, &node.labels)
    }
}

impl Readiness {
    fn read(status: &Value) -> Self {
        let of_result = |result: &Value| {
            let is_own =
                |report: &&Value| ["driver", "pool", "device", "shareID"].iter().all(|id| report[id] == result[id]);
            let conditions = list(status, "devices").iter().find(is_own).map_or(&[][..], |own| list(own, "conditions"));
            let holding = |kind: &Value| conditions.iter().find(|own| own["type"] == *kind && own["status"] == "True");
            if let Some(failure) = list(result, "bindingFailureConditions").iter().find_map(holding) {
                let [kind, reason, message] = ["type", "reason", "message"].map(|name| field(failure, name));
                let device = field(result, "device");
                return Self::Failed(format!(
                    "device binding failed: {device} has condition {kind} ({reason}): {message}"
                ));
            }
            if list(result, "bindingConditions").iter().all(|kind| holding(kind).is_some()) {
                Self::Ready
            } else {
                Self::Pending
            }
        };
        list(&status["allocation"]["devices"], "results").iter().map(of_result).max().unwrap_or(Self::Ready)
    }
}

pub(super) fn any_term_matches(terms: &[Value], node: &str, labels: &BTreeMap<String, String>) -> bool {
    terms.iter().any(|term| node_term_matches(term, node, labels))
}

pub(super) fn field<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_default()
}

pub(super) fn list<'a>(of: &'a Value, name: &str) -> &'a [Value] {
    of[name].as_array().map_or(&[], Vec::as_slice)
}
