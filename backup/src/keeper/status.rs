//! What is known about one destination, and what is reported of it.

use std::time::Duration;

use jiff::Timestamp;
use quorate_env::clock::Instant;
use quorate_raft_store::backup::BackupReport;

use super::Keeper;
use crate::directory::NoRoom;

/// A destination that has lacked committed writes for so long is reported, although nothing has failed yet.
const LAG_LIMIT: Duration = Duration::from_secs(15);

/// A destination has begun or ceased to fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub destination: String,
    /// None when it works again.
    pub problem: Option<String>,
}

impl Notice {
    pub(super) fn log(&self) {
        match &self.problem {
            Some(problem) => tracing::error!(destination = self.destination, "backups fail: {problem}"),
            None => tracing::info!(destination = self.destination, "backups work again"),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Status {
    /// When the destination last had all of the log; none while this member does not write to it.
    caught_up: Option<Instant>,
    /// The first entry that the store's log should keep.
    pub(super) held: Option<u64>,
    /// The copy of the log waits for disk space.
    pub(super) is_paused: bool,
    /// The disk space that the log leaves for the next snapshot.
    pub(super) reserve: u64,
    /// The time of the last write in the series' log, and that of its latest snapshot.
    pub(super) log_time: Option<Timestamp>,
    pub(super) snapshot_time: Option<Timestamp>,
    pub(super) verified_at: Option<Timestamp>,
    log_problem: Option<String>,
    pub(super) snapshot_problem: Option<String>,
    pub(super) verify_problem: Option<String>,
    pub(super) prune_problem: Option<String>,
    pub(super) audit_problem: Option<String>,
    /// Why the last series ended, until the next one has a snapshot.
    pub(super) ended: Option<String>,
}

impl Status {
    pub(super) fn begin(&mut self, now: Instant) {
        self.caught_up.get_or_insert(now);
    }

    pub(super) fn log_copied(&mut self, caught_up: Option<Instant>, next: u64) {
        self.caught_up = caught_up.or(self.caught_up);
        (self.held, self.is_paused, self.log_problem) = (Some(next), false, None);
    }

    pub(super) fn log_failed(&mut self, error: &anyhow::Error) {
        self.is_paused = error.is::<NoRoom>();
        // A held log would take the space that is lacking.
        self.held = self.held.filter(|_| !self.is_paused);
        self.log_problem = Some(format!("{error:#}"));
    }

    pub(super) fn end_series(&mut self, why: String) {
        let verify_problem = self.verify_problem.take();
        *self = Self { caught_up: self.caught_up, verify_problem, ended: Some(why), ..Self::default() };
    }

    /// None while this member does not write to the destination.
    pub(super) fn report(&self, keeper: &Keeper, now: Instant) -> Option<BackupReport> {
        let lag = now.saturating_duration_since(self.caught_up?);
        let slow = (lag > LAG_LIMIT + keeper.copy_every)
            .then(|| format!("the destination is too slow, and {} s behind", lag.as_secs()));
        let problems = [
            &self.log_problem,
            &self.snapshot_problem,
            &self.verify_problem,
            &self.ended,
            &slow,
            &self.prune_problem,
            &self.audit_problem,
        ];
        let problem = problems.into_iter().flatten().next().cloned();
        let mut report = BackupReport::default();
        (report.destination, report.problem) = (keeper.place.to_string(), problem.unwrap_or_default());
        report.restorable_to = self.snapshot_time.map(|taken| self.log_time.map_or(taken, |at| at.max(taken)));
        report.verified_at = self.verified_at;
        Some(report)
    }
}
