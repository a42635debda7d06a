//! In a fleet of simulated nodes a quiet pod keeps no worker, which would be most of its memory. The next change starts a
//! new one, which finds the pod's state as it does after a restart of the agent.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{Desired, Worker};

/// A worker that may park does so when nothing has happened for this long.
pub(super) const QUIET: Duration = Duration::from_secs(3);

/// Where a worker that parks leaves its receiver, which knows the changes that it has seen.
#[derive(Clone, Default)]
pub(super) struct Slot(Arc<Mutex<Option<watch::Receiver<Desired>>>>);

impl Slot {
    pub(super) fn put(&self, desired: watch::Receiver<Desired>) {
        *self.0.lock() = Some(desired);
    }

    /// Whether the worker has parked and is needed again.
    pub(super) async fn wait(&self, wake: &Notify) -> bool {
        let Some(mut desired) = self.0.lock().take() else { return false };
        tokio::select! {
            changed = desired.changed() => changed.is_ok(),
            () = wake.notified() => true,
        }
    }
}

impl Worker {
    /// Whether nothing is under way, and the worker knows nothing that the API and the runtime do not.
    pub(super) fn may_park(&self) -> bool {
        if self.shared.fleet_turns.is_none() || !self.memory.busy.is_empty() || self.memory.verdict.is_some() {
            return false;
        }
        let desired = self.desired.borrow();
        let has_probes = crate::pod_spec::containers(&desired.pod).iter().any(|(_, container)| {
            container.readiness_probe.is_some()
                || container.liveness_probe.is_some()
                || container.startup_probe.is_some()
        });
        let mut statuses = self.shown.container_statuses.iter().chain(&self.shown.init_container_statuses).flatten();
        let is_settled = statuses
            .all(|own| own.restart_count == 0 && own.state.as_ref().is_some_and(|state| state.waiting.is_none()));
        let is_leaving = desired.gone || desired.leave.is_some() || desired.pod.metadata.deletion_timestamp.is_some();
        let is_known =
            self.device_changes.is_none() && self.usage_error.is_none() && self.drift.is_shown_by(&desired.pod);
        is_settled && is_known && !has_probes && !is_leaving
    }
}
