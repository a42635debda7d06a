//! Passes Reservations to the scheduling loop, confirms that in their status, and deletes those that have expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use quorate_env::{GraceClock, Scope};
use quorate_reflector::client::Client;
use serde_json::json;

use crate::api::{RESERVATIONS, Subject};
use crate::link::Link;
use crate::mirror::Mirror;
use crate::reservation::{HELD, NO_SCHEDULER, Reservation};

/// How often expiry is checked, and a failed write is retried.
const TICK: Duration = Duration::from_secs(1);
/// Checks that are further apart had a stall between them.
const GAP_MAX: Duration = Duration::from_secs(5);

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
pub(super) async fn run(client: Client, link: Link, scheduler_names: Vec<String>, scope: Scope) {
    let wake = Arc::default();
    let mirror = Mirror::start(&client, &scope, (RESERVATIONS, None), Reservation::from_json, &wake);
    let mut is_idle = true;
    let (mut clock, mut deadlines) = (GraceClock::new(client.env().clock.now(), GAP_MAX), Deadlines::default());
    loop {
        tokio::select! {
            () = wake.notified() => {}
            () = client.env().clock.sleep(TICK), if !is_idle => {}
        }
        let Some(all) = mirror.snapshot() else { continue };
        is_idle = all.is_empty();
        // Before the confirmation: the loop reads the link before each decision.
        link.reserve(all.clone());
        clock.tick(client.env().clock.now(), true);
        let earlier = std::mem::take(&mut deadlines);
        for (key, reservation) in &all {
            let pod = &reservation.placeholder;
            let subject = Subject(RESERVATIONS, key, &pod.uid);
            let phase = if scheduler_names.contains(&pod.scheduler_name) { HELD } else { NO_SCHEDULER };
            let written = if deadlines.is_over(&earlier, reservation, clock.elapsed(), client.env().clock.wall()) {
                let unchanged = json!({"uid": pod.uid, "resourceVersion": pod.resource_version});
                client.delete_if(&RESERVATIONS.path(&key.0, &key.1), &unchanged).await
            } else if reservation.phase != phase {
                subject.set_status(&client, &json!({"phase": phase})).await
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
