//! Passes Reservations to the scheduling loop, confirms that in their status, and deletes those that have expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::{GraceClock, Scope};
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
/// Checks that are further apart had a stall between them.
const GAP_MAX: Duration = Duration::from_secs(5);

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

/// When each reservation expires by the grace clock, by uid and `expirationTime`. The wall clock is read only at first
/// sight, so that neither a stall nor a step of it takes the room from a pod that has been evicted already.
#[derive(Debug, Default)]
struct Deadlines(BTreeMap<(String, Option<Timestamp>), Duration>);

impl Deadlines {
    /// `earlier` holds the deadlines of the last check.
    fn is_over(&mut self, earlier: &Self, reservation: &Reservation, counted: Duration, wall: Timestamp) -> bool {
        let key = (reservation.placeholder.uid.clone(), reservation.expires);
        let left = reservation.expires.and_then(|expires| Duration::try_from(expires.duration_since(wall)).ok());
        let deadline = earlier.0.get(&key).copied().unwrap_or(counted + left.unwrap_or_default());
        self.0.insert(key, deadline);
        deadline <= counted
    }
}

/// Ends only by being dropped.
pub(crate) async fn run(rest: Rest, link: Link, scheduler_names: Vec<String>, scope: Scope) {
    let wake = Arc::default();
    let mirror = Mirror::start(&rest, &scope, (RESERVATIONS, None), Reservation::from_json, &wake);
    let mut is_idle = true;
    let (mut clock, mut deadlines) = (GraceClock::new(rest.env.clock.now(), GAP_MAX), Deadlines::default());
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = rest.env.clock.sleep(TICK), if !is_idle => {}
        }
        let Some(all) = mirror.all() else { continue };
        is_idle = all.is_empty();
        // Before the confirmation: the loop reads the link before each decision.
        link.reserve(all.clone());
        clock.tick(rest.env.clock.now(), true);
        let earlier = std::mem::take(&mut deadlines);
        for (key, reservation) in &all {
            let pod = &reservation.placeholder;
            let subject = Subject(RESERVATIONS, key, &pod.uid);
            let phase = if scheduler_names.contains(&pod.scheduler_name) { HELD } else { NO_SCHEDULER };
            let written = if deadlines.is_over(&earlier, reservation, clock.elapsed(), rest.env.clock.wall()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_expires_by_counted_time_whatever_the_wall_clock_does() {
        let metadata = json!({"namespace": "a", "name": "r", "uid": "u", "resourceVersion": "1"});
        let spec = json!({"nodeName": "n", "expirationTime": "1970-01-01T00:01:00Z"});
        let reservation = Reservation::from_json(&json!({"metadata": metadata, "spec": spec})).unwrap();
        let mut deadlines = Deadlines::default();
        let over = [(5, 0), (64, 9000), (65, -9000)].map(|(counted, wall)| {
            let (earlier, wall) = (std::mem::take(&mut deadlines), Timestamp::from_second(wall).unwrap());
            deadlines.is_over(&earlier, &reservation, Duration::from_secs(counted), wall)
        });
        assert_eq!(over, [false, false, true]);
    }
}
