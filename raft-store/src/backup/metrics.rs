//! What backups tell about themselves, beside the store's other metrics.

use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, Registry};

/// See the field names; each has its help text below.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(super) snapshots: IntCounter,
    pub(super) snapshot_failures: IntCounter,
    pub(super) snapshot_time: IntGauge,
    pub(super) archived: IntGauge,
    pub(super) archive_failures: IntCounter,
    pub(super) archive_gaps: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Self {
        let counter = |name: &str, help: &str| registered(registry, IntCounter::new(name, help));
        let gauge = |name: &str, help: &str| registered(registry, IntGauge::new(name, help));
        Self {
            snapshots: counter("store_snapshots_total", "Scheduled snapshots that this member has taken."),
            snapshot_failures: counter("store_snapshot_failures_total", "Scheduled snapshots that have failed."),
            snapshot_time: gauge(
                "store_snapshot_last_time_seconds",
                "When this member has taken its last scheduled snapshot, in seconds since 1970.",
            ),
            archived: gauge("store_archived_index", "The entry up to which this member has archived the log."),
            archive_failures: counter("store_archive_failures_total", "Failed attempts to archive the log."),
            archive_gaps: counter(
                "store_archive_gaps_total",
                "How often the log was cut before it was archived: a snapshot from after that is needed.",
            ),
        }
    }
}

/// Names are constants, so a failure is a mistake in this file that any test shows.
#[expect(clippy::expect_used, reason = "constant names, covered by every test that opens a store")]
fn registered<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("metric names are valid");
    registry.register(Box::new(metric.clone())).expect("metric names are distinct");
    metric
}
