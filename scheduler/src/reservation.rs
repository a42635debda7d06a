//! A Reservation: room on a node that is held for the replacement of a pod.

use jiff::Timestamp;
use quorate_reflector::client::text;
use serde_json::{Value, json};

use crate::api::key;
use crate::pod::{PLACEHOLDER, PodInfo};

/// The scheduler knows the reservation, so the pod that it is for can be evicted.
pub(crate) const HELD: &str = "Held";
pub(crate) const NO_SCHEDULER: &str = "NoScheduler";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Reservation {
    /// Stands for the pod to come, on its node, under a name that no pod can have.
    pub(crate) placeholder: PodInfo,
    /// Kind and name.
    owner: (String, String),
    pod_name: String,
    /// The name of the pod that is being moved.
    pub(crate) replaces: String,
    pub(crate) expires: Option<Timestamp>,
    pub(crate) phase: String,
}

impl Reservation {
    pub(crate) fn from_json(reservation: &Value) -> Option<Self> {
        let ((namespace, name), spec, metadata) = (key(reservation), &reservation["spec"], &reservation["metadata"]);
        let pod = json!({
            "metadata": {
                "namespace": namespace, "name": format!("{PLACEHOLDER}{name}"),
                "uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"],
            },
            "spec": {
                "nodeName": spec["nodeName"], "priority": spec["priority"], "schedulerName": spec["schedulerName"],
                "containers": [{"resources": {"requests": spec["requests"]}, "ports": spec["ports"]}],
            },
        });
        Some(Self {
            placeholder: PodInfo::from_json(&pod).ok()?,
            owner: (text(spec, "/owner/kind").to_owned(), text(spec, "/owner/name").to_owned()),
            pod_name: text(spec, "/podName").to_owned(),
            replaces: text(spec, "/replaces").to_owned(),
            expires: text(spec, "/expirationTime").parse().ok(),
            phase: text(reservation, "/status/phase").to_owned(),
        })
    }

    /// As the binding's transaction judges it.
    pub(crate) fn is_for(&self, pod: &PodInfo) -> bool {
        self.placeholder.namespace() == pod.namespace()
            && pod.controller.as_ref().is_some_and(|owner| (&owner.kind, &owner.name) == (&self.owner.0, &self.owner.1))
            && (self.pod_name.is_empty() || self.pod_name == pod.key.1)
    }
}
