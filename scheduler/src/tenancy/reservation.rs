//! Passes Reservations to the scheduling loop, confirms that in their status, and deletes those that have expired.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::Scope;
use serde_json::{Value, json};

use super::Link;
use super::mirror::Mirror;
use super::rest::{RESERVATIONS, Rest, Subject, key, text};
use crate::pod::PodInfo;

/// The scheduler knows the reservation, so the pod that it is for can be evicted.
pub(crate) const HELD: &str = "Held";
pub(crate) const NO_SCHEDULER: &str = "NoScheduler";
/// Begins the name of a reservation's placeholder.
pub(crate) const PLACEHOLDER: &str = "reservation:";
/// How often expiry is checked, and a failed write is retried.
const TICK: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Reservation {
    /// Stands for the pod to come, on its node, under a name that no pod can have.
    pub(crate) placeholder: PodInfo,
    /// Kind and name.
    owner: (String, String),
    pod_name: String,
    /// The name of the pod that is being moved.
    pub(crate) replaces: String,
    expires: Option<Timestamp>,
    phase: String,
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

/// Ends only by being dropped.
pub(crate) async fn run(rest: Rest, link: Link, scheduler_names: Vec<String>, scope: Scope) {
    let wake = Arc::default();
    let mirror = Mirror::start(&rest, &scope, (RESERVATIONS, None), Reservation::from_json, &wake);
    let mut is_idle = true;
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = rest.env.clock.sleep(TICK), if !is_idle => {}
        }
        let Some(all) = mirror.all() else { continue };
        is_idle = all.is_empty();
        // Before the confirmation: the loop reads the link before each decision.
        link.reserve(all.clone());
        for (key, reservation) in &all {
            let pod = &reservation.placeholder;
            let subject = Subject(RESERVATIONS, key, &pod.uid);
            let phase = if scheduler_names.contains(&pod.scheduler_name) { HELD } else { NO_SCHEDULER };
            let written = if reservation.expires.is_none_or(|expires| expires <= rest.env.clock.wall()) {
                let unchanged = json!({"uid": pod.uid, "resourceVersion": pod.resource_version});
                rest.delete(&RESERVATIONS.path(&key.0, &key.1), unchanged).await
            } else if reservation.phase != phase {
                rest.set_status(subject, &json!({"phase": phase})).await
            } else {
                Ok(())
            };
            if let Err(error) = written {
                tracing::debug!(%error, namespace = key.0, name = key.1, "a write to a reservation will be retried");
            }
        }
    }
}
