//! The store's metrics, registered by their owner. What etcd counts, too, has etcd's name, because dashboards and alerts
//! ask for it; what only this store has begins with `store_`.

use std::sync::Arc;

use prometheus::core::{Collector, Metric};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

/// The number of a member, in etcd's spelling.
const TO: &str = "To";
const FROM: &str = "From";

/// See the field names; each has its help text below.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) latencies: Latencies,
    pub(crate) backend_commit_seconds: Histogram,
    pub(crate) entries_per_fsync: Histogram,
    pub(crate) leader_changes: IntCounter,
    pub(crate) hand_overs: IntCounter,
    pub(crate) step_downs: IntCounterVec,
    pub(crate) member_ready: IntGaugeVec,
    pub(crate) broken_paths: IntGaugeVec,
    pub(crate) virtual_ip_held: IntGaugeVec,
    pub(crate) failed: IntCounter,
    pub(crate) pending: IntGauge,
    pub(crate) fenced: IntGauge,
    pub(crate) compared_revision: IntGauge,
    pub(crate) resealing: IntGauge,
    pub(crate) resealed: IntCounter,
    pub(crate) watchers: IntGauge,
    pub(crate) now: Now,
    pub(crate) size: IntGauge,
    pub(crate) size_in_use: IntGauge,
    pub(crate) peers: Peers,
}

/// How long the steps of reads, writes and watches take.
#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    pub(crate) propose: Histogram,
    pub(crate) fsync: Histogram,
    pub(crate) apply: Histogram,
    pub(crate) read_index: Histogram,
    pub(crate) watch_lag: Histogram,
}

/// Set when they are asked for.
#[derive(Clone, Debug)]
pub(crate) struct Now {
    pub(crate) has_leader: IntGauge,
    pub(crate) is_leader: IntGauge,
    pub(crate) committed: IntGauge,
    pub(crate) applied: IntGauge,
    pub(crate) revision: IntGauge,
    pub(crate) cut: IntGauge,
}

/// What goes between this member and each other one.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    round_trip_seconds: HistogramVec,
    send_failures: IntCounterVec,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    checkpoints: IntCounterVec,
}

impl Metrics {
    pub(crate) fn new() -> Arc<Self> {
        let registry = Registry::new();
        let made = Maker(&registry);
        Arc::new(Self {
            latencies: Latencies {
                propose: made
                    .seconds("store_propose_seconds", "Time from a proposal to its response, including elections."),
                fsync: made.seconds("etcd_disk_wal_fsync_duration_seconds", "Duration of one synced write of the log."),
                apply: made.seconds("store_apply_seconds", "Time to apply and publish one batch of entries."),
                read_index: made.seconds(
                    "store_read_index_seconds",
                    "Duration of one read index confirmation, shared by all waiting reads.",
                ),
                watch_lag: made
                    .seconds("store_watch_lag_seconds", "Time from applying an event until its watcher receives it."),
            },
            backend_commit_seconds: made.seconds(
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of one write of the state, which a later flush makes durable.",
            ),
            entries_per_fsync: made.histogram(
                "store_log_fsync_entries",
                "Entries in one synced write of the log.",
                exponential(1.0, 2.0, 13),
            ),
            leader_changes: made.counter("etcd_server_leader_changes_seen_total", "Leader changes seen."),
            hand_overs: made
                .counter("store_slow_disk_hand_overs_total", "Leadership transfers caused by a stalled or slow disk."),
            step_downs: made.counters(
                "store_step_downs_total",
                "Leadership transfers by a leader that could not serve.",
                "cause",
            ),
            member_ready: made.gauges("store_member_ready", "Whether a live member completes its work.", &["member"]),
            broken_paths: made.gauges("store_path_broken", "1 while calls between live members fail.", &["from", "to"]),
            virtual_ip_held: made.gauges("quorate_virtual_ip_held", "Whether this member holds it.", &["address"]),
            failed: made.counter("etcd_server_proposals_failed_total", "Proposals without an answer."),
            pending: made.gauge("etcd_server_proposals_pending", "Pending proposals."),
            fenced: made.gauge("store_fenced", "1 while this member serves no requests because its state is corrupt."),
            resealing: made.gauge("store_resealing", "1 while stored data is being re-encrypted."),
            resealed: made.counter("store_resealed_records_total", "Records and log entries that were re-encrypted."),
            compared_revision: made.gauge(
                "store_compared_revision",
                "The newest revision at which the leader, if this is it, found the states of all members equal.",
            ),
            watchers: made.gauge("store_watchers", "Open watches."),
            now: Now {
                has_leader: made.gauge("etcd_server_has_leader", "Whether this member and a quorum have a leader."),
                is_leader: made.gauge("etcd_server_is_leader", "Whether this member leads."),
                committed: made.gauge("etcd_server_proposals_committed_total", "Log entries known to be committed."),
                applied: made.gauge("etcd_server_proposals_applied_total", "Log entries applied here."),
                revision: made.gauge("store_revision", "The newest revision of this member."),
                cut: made.gauge("store_log_cut_index", "Index of the last purged log entry, which checkpoints cover."),
            },
            size: made
                .gauge("etcd_mvcc_db_total_size_in_bytes", "Total size of the files in this member's data directory."),
            size_in_use: made.gauge(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Size in use; equal to the total size, as no defragmentation is needed.",
            ),
            peers: Peers {
                round_trip_seconds: made.register(HistogramVec::new(
                    HistogramOpts::new("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a peer.")
                        .buckets(seconds()),
                    &[TO],
                )),
                send_failures: made.counters("etcd_network_peer_sent_failures_total", "Messages not answered.", TO),
                sent_bytes: made.counters("etcd_network_peer_sent_bytes_total", "Log and checkpoints sent.", TO),
                received_bytes: made.counters(
                    "etcd_network_peer_received_bytes_total",
                    "Log data received from a leader.",
                    FROM,
                ),
                checkpoints: made.counters("etcd_network_snapshot_receive_success", "Checkpoints installed.", FROM),
            },
            registry,
        })
    }

    pub(crate) fn registry(&self) -> Registry {
        self.registry.clone()
    }
}

impl Peers {
    pub(crate) fn answered(&self, member: u64, seconds: f64) {
        self.round_trip_seconds.with_label_values(&[label(member)]).observe(seconds);
    }

    pub(crate) fn failed(&self, member: u64) {
        self.send_failures.with_label_values(&[label(member)]).inc();
    }

    pub(crate) fn sent_to(&self, member: u64) -> IntCounter {
        self.sent_bytes.with_label_values(&[label(member)])
    }

    pub(crate) fn installed_from(&self, member: u64) {
        self.checkpoints.with_label_values(&[label(member)]).inc();
    }

    pub(crate) fn received_from(&self, member: u64) -> IntCounter {
        self.received_bytes.with_label_values(&[label(member)])
    }
}

fn label(member: u64) -> String {
    format!("{member:x}")
}

impl Latencies {
    pub(crate) fn all(&self) -> [&Histogram; 5] {
        [&self.propose, &self.fsync, &self.apply, &self.read_index, &self.watch_lag]
    }
}

/// How often a histogram's value was at most each of its bounds.
pub(crate) fn counts(histogram: &Histogram) -> Vec<(f64, u64)> {
    let metric = histogram.metric();
    let buckets = metric.get_histogram().get_bucket().iter();
    buckets.map(|bucket| (bucket.upper_bound(), bucket.cumulative_count())).collect()
}

fn seconds() -> Vec<f64> {
    exponential(0.000_1, 2.0, 16)
}

fn exponential(start: f64, factor: f64, count: usize) -> Vec<f64> {
    (0..count).scan(start, |bound, _| Some(std::mem::replace(bound, *bound * factor))).collect()
}

/// Makes and registers.
struct Maker<'a>(&'a Registry);

impl Maker<'_> {
    fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::new(name, help))
    }

    fn counters(&self, name: &str, help: &str, label: &str) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), &[label]))
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::new(name, help))
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    fn seconds(&self, name: &str, help: &str) -> Histogram {
        self.histogram(name, help, seconds())
    }

    fn histogram(&self, name: &str, help: &str, buckets: Vec<f64>) -> Histogram {
        self.register(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)))
    }

    /// Names and buckets are constants, so a failure is a mistake in this file that any test shows.
    #[expect(clippy::expect_used, reason = "constant names, covered by every test that opens a store")]
    fn register<M: Collector + Clone + 'static>(&self, metric: prometheus::Result<M>) -> M {
        let metric = metric.expect("metric names and buckets are valid");
        self.0.register(Box::new(metric.clone())).expect("metric names are distinct");
        metric
    }
}
