//! Starts the copies in the operator's directories, and keeps the cluster's key for them and for saved snapshots.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prometheus::{IntCounter, IntGauge};
use quorate_env::{Env, Scope};
use quorate_raft_store::Store;
use tokio::sync::watch;

use super::archive::Archive;
use super::schedule::Schedule;
use crate::offsite::Offsite;

/// Between two offers of this member's key, and between two attempts before the first.
const OFFER_EVERY: Duration = Duration::from_secs(1);
const FIRST_OFFER_EVERY: Duration = Duration::from_millis(100);
/// In a new cluster, another member may be the only one with a key.
const PEERS_OFFER_WITHIN: Duration = Duration::from_secs(5);

/// `--snapshot-dir` and `--archive-dir`.
#[derive(Clone, Debug, Default)]
pub struct Directories {
    pub snapshots: Option<Schedule>,
    /// The store must be opened with [`quorate_raft_store::Config::archives`].
    pub archive: Option<Archive>,
}

impl Directories {
    /// Runs until `scope` is cancelled. Every member calls it once, also without a directory.
    pub fn start(self, store: &Store, offsite: Offsite, env: &Env, scope: &Scope) -> prometheus::Result<()> {
        let metrics = Metrics::register(&store.metrics())?;
        let member = Member {
            store: store.clone(),
            env: env.clone(),
            metrics,
            has_gap: Arc::default(),
            has_key: watch::Sender::new(false),
        };

        if let Some(schedule) = self.snapshots {
            scope.spawn_until_cancelled("snapshots", Box::pin(schedule.run(member.clone())));
        }
        if let Some(archive) = self.archive {
            scope.spawn_until_cancelled("archive", Box::pin(archive.run(member.clone())));
        }
        scope.spawn_until_cancelled("copy-key", Box::pin(member.offer_key(offsite)));
        Ok(())
    }
}

/// What the schedule and the archive share.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) store: Store,
    pub(super) env: Env,
    pub(super) metrics: Metrics,
    /// The archive has had a gap since the last snapshot, so no later point can be restored.
    pub(super) has_gap: Arc<AtomicBool>,
    /// Until the key was first offered, a copy could be clear or have another key than the cluster's.
    has_key: watch::Sender<bool>,
}

impl Member {
    async fn offer_key(self, offsite: Offsite) {
        let mut first_offer = None;
        loop {
            let status = self.store.status();
            if status.ready && status.cluster_id.is_some() && status.feature_level > 0 {
                let waited = self.env.clock.now() - *first_offer.get_or_insert(self.env.clock.now());
                let recovery_key = offsite.recovery_key();
                let has_bucket = offsite.is_expected(&self.store).await;
                let is_resolved = recovery_key.is_some() || !has_bucket || offsite.health().is_some();

                // A store that cannot be written is reported elsewhere.
                let offered = self.store.offer_copy_key(recovery_key, has_bucket).await;
                if let Err(error) = &offered {
                    tracing::debug!(%error, "the record of the key for snapshots is not current");
                }

                let may_come = status.members.len() > 1 && status.sealing.is_some() && waited < PEERS_OFFER_WITHIN;
                if is_resolved && offered.is_ok() && (!may_come || self.store.copy_key_status().is_some()) {
                    self.has_key.send_replace(true);
                }
            }
            self.env.clock.sleep(if self.has_key() { OFFER_EVERY } else { FIRST_OFFER_EVERY }).await;
        }
    }

    pub(super) fn has_key(&self) -> bool {
        *self.has_key.borrow()
    }

    pub(super) async fn await_key(&self) {
        drop(self.has_key.subscribe().wait_for(|has_key| *has_key).await);
    }

    pub(super) fn note_gap(&self) {
        self.metrics.archive_gaps.inc();
        self.has_gap.store(true, Ordering::Relaxed);
    }

    pub(super) fn archive_failed(&self, directory: &Path, error: &anyhow::Error) {
        self.metrics.archive_failures.inc();
        let (directory, error) = (directory.display(), format!("{error:#}"));
        tracing::error!(%directory, error, "the log is not archived; trying again");
        self.store.report_archive_problem(Some(error));
    }
}

#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) snapshots: IntCounter,
    pub(super) snapshot_failures: IntCounter,
    pub(super) snapshot_time: IntGauge,
    pub(super) archived: IntGauge,
    archive_failures: IntCounter,
    archive_gaps: IntCounter,
}

impl Metrics {
    fn register(registry: &prometheus::Registry) -> prometheus::Result<Self> {
        let counter = |name: &str, help: &str| prometheus::register_int_counter_with_registry!(name, help, registry);
        let gauge = |name: &str, help: &str| prometheus::register_int_gauge_with_registry!(name, help, registry);

        Ok(Self {
            snapshots: counter("store_snapshots_total", "Scheduled snapshots that this member has taken.")?,
            snapshot_failures: counter("store_snapshot_failures_total", "Scheduled snapshots that have failed.")?,
            snapshot_time: gauge(
                "store_snapshot_last_time_seconds",
                "When this member has taken its last scheduled snapshot, in seconds since 1970.",
            )?,
            archived: gauge("store_archived_index", "The entry up to which this member has archived the log.")?,
            archive_failures: counter("store_archive_failures_total", "Failed attempts to archive the log.")?,
            archive_gaps: counter(
                "store_archive_gaps_total",
                "How often the log was cut before it was archived: a snapshot from after that is needed.",
            )?,
        })
    }
}

#[cfg(test)]
mod tests;
