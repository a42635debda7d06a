//! What the loop does about a panic.
//!
//! Nearly all of the loop's work changes the view, and a panic may leave it half changed. So the loop notes whom it works
//! for, and after a panic it holds that [`Suspect`] and builds a new view from lists. Only the pure choice of a node is
//! contained without that. The replicas of a workload share their faults, so they are held together, at the cost of one
//! new view and not of one for each.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::ApiResource;
use quorate_env::Clock;
use quorate_env::contain::{Panic, Quarantine};
use quorate_reflector::client::{items, text};
use quorate_reflector::events::{self, Event, Severity};
use serde_json::Value;

use super::Scheduler;
use crate::api::{PODS, Subject};
use crate::pod::PodInfo;

pub(super) const COMPONENT: &str = "scheduler";

/// Outlives the views of one term.
#[derive(Debug)]
pub(super) struct Held {
    /// Left out of the view. By the UID of their controller, or else their own.
    pub(super) objects: Quarantine<String>,
    /// Their pods are in the view, but get no decision. By [`workload`].
    pub(super) workloads: Quarantine<String>,
}

impl Held {
    pub(super) fn new(clock: &Clock) -> Arc<Self> {
        Arc::new(Self { objects: Quarantine::new(COMPONENT, clock), workloads: Quarantine::new(COMPONENT, clock) })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Key {
    Object(String),
    Workload(String),
}

/// The object that the loop is working on.
#[derive(Clone, Debug)]
pub(super) struct Suspect {
    pub(super) key: Key,
    pub(super) reference: ObjectReference,
}

impl Suspect {
    /// An object that is entering the view.
    pub(super) fn object(resource: &ApiResource, object: &Value) -> Self {
        let controller = items(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true);
        let uid = controller.map_or_else(|| text(object, "/metadata/uid"), |owner| text(owner, "/uid"));

        // The items of a list do not name their kind.
        let reference = ObjectReference {
            api_version: Some(resource.api_version.clone()),
            kind: Some(resource.kind.clone()),
            ..events::reference(object)
        };
        Self { key: Key::Object(uid.to_owned()), reference }
    }

    /// A pod that is being decided on.
    pub(super) fn pod(pod: &PodInfo) -> Self {
        Self { key: Key::Workload(workload(pod)), reference: Subject(PODS, &pod.key, &pod.uid).reference() }
    }

    pub(super) fn is_held(&self, held: &Held) -> bool {
        match &self.key {
            Key::Object(key) => held.objects.holds(key),
            Key::Workload(key) => held.workloads.holds(key),
        }
    }

    pub(super) fn hold(&self, held: &Held) {
        match &self.key {
            Key::Object(key) => held.objects.hold(key),
            Key::Workload(key) => held.workloads.hold(key),
        }
    }

    pub(super) fn event(self) -> Event {
        Event::new(self.reference, Severity::Warning, Panic::REASON, Panic.to_string()).action("Scheduling")
    }
}

/// Names the pod's gang, or else its controller, or else the pod.
pub(super) fn workload(pod: &PodInfo) -> String {
    let group = pod.spec.get("schedulingGroup").and_then(|group| group["podGroupName"].as_str());
    let (kind, name) = match (group, &pod.controller) {
        (Some(group), _) => ("PodGroup", group),
        (None, Some(owner)) => (owner.kind.as_str(), owner.name.as_str()),
        (None, None) => ("Pod", pod.key.1.as_str()),
    };
    format!("{}/{kind}/{name}", pod.namespace())
}

impl Scheduler {
    /// Takes the pod out of the queue for as long as its workload is held. Returns whether it is.
    pub(super) fn defer_if_held(&mut self, pod: &PodInfo, attempts: u32) -> bool {
        if !self.held.workloads.holds_any() {
            return false;
        }
        let Some(until) = self.held.workloads.held_until(&workload(pod)) else { return false };

        self.metrics.attempts.with_label_values(&["error"]).inc();
        self.reporter.panicked(Suspect::pod(pod));
        self.queue.put_backoff(pod.key.clone(), pod.priority, attempts, until);
        true
    }
}
