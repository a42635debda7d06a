//! Detects changes that others make to the part of a pod's status that the node owns.
//!
//! The watched pod is compared with the API's response to the node's last write, not with what the node sent: the API
//! truncates times and normalizes quantities, and such differences must neither hide a change nor cause a write loop.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::Worker;
use super::report::OWN_CONDITIONS;
use crate::pod::memory::after;

/// The shortest time between two repairs, so that the node and a controller that disagree do not spin.
const REPAIR_PERIOD: Duration = Duration::from_secs(2);
/// The API server's request timeout: for this long, a write that got no answer may still be applied.
const LATE_WRITE: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Drift {
    /// The resource version and the node's fields of the last status that is known to be the node's own.
    version: Option<u64>,
    stored: PodStatus,
    /// The API holds something else, so the next report is written even if nothing has changed on the node.
    pub needs_write: bool,
    pub repaired_at: Option<Timestamp>,
    /// Of the last write with an unknown outcome.
    pub unanswered_at: Option<Timestamp>,
}

impl Drift {
    pub(super) fn of(pod: &Pod) -> Self {
        Self { version: version(pod), stored: own_fields(pod), ..Self::default() }
    }

    /// Records the API's response to a status write.
    pub(super) fn written(&mut self, pod: &Pod) {
        *self = Self { repaired_at: self.repaired_at, unanswered_at: self.unanswered_at, ..Self::of(pod) };
    }

    /// Whether the watch has shown the node's last write.
    pub(super) fn is_shown_by(&self, watched: &Pod) -> bool {
        !self.needs_write && version(watched) >= self.version
    }

    /// A watch may lag behind the node's own writes, so only a newer version counts.
    fn is_in(&self, watched: &Pod) -> bool {
        version(watched) > self.version && own_fields(watched) != self.stored
    }
}

impl Worker {
    /// Schedules a write if the API holds another status than the node wrote. Returns when to look again.
    pub(super) fn detect_drift(&mut self, watched: &Pod, now: Timestamp) -> Option<Timestamp> {
        if !self.drift.is_in(watched) || quorate_env::bugs::happens("unready-pods") {
            return None;
        }
        // The next status keeps correct transition times only if it starts from the conditions that clients have seen.
        if let (Some(reported), Some(seen)) = (&mut self.reported, &watched.status) {
            let is_final = matches!(seen.phase.as_deref(), Some("Succeeded" | "Failed"));
            let due = self.drift.repaired_at.map(|at| after(at, REPAIR_PERIOD));
            if !is_final && due.is_some_and(|due| due > now) {
                return due;
            }
            reported.conditions.clone_from(&seen.conditions);
            if is_final {
                reported.phase.clone_from(&seen.phase);
            }
        }
        let unanswered_at = self.drift.unanswered_at.filter(|at| now < after(*at, LATE_WRITE));
        if unanswered_at.is_some() {
            tracing::debug!("a status write that got no answer may have been applied; writing the status again");
        } else {
            tracing::info!("the pod's status was changed by another client; writing the node's status again");
            self.shared.pods.counters().status_repairs.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        self.drift = Drift { needs_write: true, repaired_at: Some(now), unanswered_at, ..Drift::of(watched) };
        None
    }
}

fn version(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_deref()?.parse().ok()
}

fn own_fields(pod: &Pod) -> PodStatus {
    let status = pod.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.unwrap_or_default();
    conditions.retain(|condition| OWN_CONDITIONS.contains(&condition.type_.as_str()));
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    PodStatus {
        conditions: Some(conditions),
        phase: status.phase,
        host_ip: status.host_ip,
        host_ips: status.host_ips,
        pod_ip: status.pod_ip,
        pod_ips: status.pod_ips,
        start_time: status.start_time,
        container_statuses: status.container_statuses,
        init_container_statuses: status.init_container_statuses,
        ephemeral_container_statuses: status.ephemeral_container_statuses,
        ..PodStatus::default()
    }
}
