//! What scheduling needs to know of a node.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::placement;
use quorate_api::requests::Resources;
use serde_json::Value;

use crate::pod::{Unreadable, string_map};

pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taint {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) effect: String,
}

impl Taint {
    /// Whether it keeps away pods that do not tolerate it.
    pub(crate) fn repels(&self) -> bool {
        self.effect == "NoSchedule" || self.effect == "NoExecute"
    }

    pub(crate) fn is_tolerated(&self, tolerations: &[Value]) -> bool {
        let taint = placement::Taint { key: &self.key, value: &self.value, effect: &self.effect };
        tolerations.iter().any(|own| placement::Toleration::from_json(own).tolerates(taint))
    }
}

/// The projection of a Node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeInfo {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) taints: Vec<Taint>,
    pub(crate) unschedulable: bool,
    pub(crate) allocatable: Resources,
    pub(crate) images: BTreeSet<String>,
}

impl NodeInfo {
    pub(crate) fn from_json(node: &Value) -> Result<Self, Unreadable> {
        let name = node.pointer("/metadata/name").and_then(Value::as_str).ok_or(Unreadable::Lacks("name"))?.to_owned();
        let list = |pointer: &str| node.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
        let text = |value: &Value, field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
        let taint = |taint: &Value| Taint {
            key: text(taint, "key"),
            value: text(taint, "value"),
            effect: text(taint, "effect"),
        };
        let names =
            list("/status/images").flat_map(|image| image.get("names").and_then(Value::as_array).into_iter().flatten());
        Ok(Self {
            name,
            labels: string_map(node.pointer("/metadata/labels")),
            taints: list("/spec/taints").map(taint).collect(),
            unschedulable: node.pointer("/spec/unschedulable").and_then(Value::as_bool).unwrap_or(false),
            allocatable: Resources::from_json(node.pointer("/status/allocatable"))?,
            images: names.filter_map(|name| name.as_str().map(str::to_owned)).collect(),
        })
    }
}
