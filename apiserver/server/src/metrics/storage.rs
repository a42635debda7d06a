//! What is stored, and how long the store takes, as kube-apiserver tells it of etcd.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, HistogramVec, IntCounterVec, IntGaugeVec, Registry};
use quorate_api::resource::Verb;
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::metrics::Maker;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_raft_store::{Consistency, Range};

use super::{MetricsError, SECONDS, Subjects};

/// Counting walks over every key, so a scrape does it no more often than upstream polls etcd.
const COUNT_EVERY: Duration = Duration::from_secs(60);
const OPERATION: &[&str] = &["operation", "group", "resource"];
const SIZE_OF_STORE: &str = "etcd_mvcc_db_total_size_in_bytes";

#[derive(Debug)]
pub(crate) struct StorageMetrics {
    requests: IntCounterVec,
    errors: IntCounterVec,
    latency: HistogramVec,
    objects: IntGaugeVec,
    /// The same under its older name.
    storage_objects: IntGaugeVec,
    size: GaugeVec,
    counted: Mutex<Option<Instant>>,
}

impl StorageMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let make = Maker { registry, prefix: "" };
        let size = make.options("apiserver_storage_size_bytes", "All files of this member's store.");
        Ok(Self {
            requests: make.counters("etcd_requests_total", "Calls of the store.", OPERATION)?,
            errors: make.counters("etcd_request_errors_total", "Calls of the store that failed.", OPERATION)?,
            latency: make.histograms("etcd_request_duration_seconds", "Time in the store.", OPERATION, SECONDS)?,
            objects: make.gauges(
                "apiserver_resource_objects",
                "Stored objects; -1 if unknown.",
                &["group", "resource"],
            )?,
            storage_objects: make.gauges(
                "apiserver_storage_objects",
                "Stored objects; -1 if unknown.",
                &["resource"],
            )?,
            size: make.registered(GaugeVec::new(size, &["storage_cluster_id"])?)?,
            counted: Mutex::default(),
        })
    }

    pub(super) async fn refresh(&self, subjects: &Subjects<'_>, of_store: &[MetricFamily]) {
        let size = of_store.iter().filter(|family| family.name() == SIZE_OF_STORE).flat_map(MetricFamily::get_metric);
        self.size.with_label_values(&["etcd-0"]).set(size.map(|metric| metric.get_gauge().get_value()).sum());
        if !subjects.storage.store().is_ready() || !self.is_count_due(subjects.clock.now()) {
            return;
        }
        let registry = Arc::clone(&subjects.definitions.registry());
        let mut homes = BTreeSet::new();
        for row in registry.rows().iter().chain(registry.custom_rows()).collect::<Vec<_>>() {
            if !row.allows(Verb::Watch) || !homes.insert(&row.home) {
                continue;
            }
            let (start, end) = row.home.range("");
            let range = Range { start, end, count_only: true, ..Range::default() };
            let page = subjects.storage.page(range, Consistency::Local).await;
            let count = page.ok().and_then(|page| i64::try_from(page.remaining?).ok()).unwrap_or(-1);
            self.objects.with_label_values(&[&row.resource.group, &row.resource.plural]).set(count);
            self.storage_objects.with_label_values(&[row.group_resource.to_string()]).set(count);
        }
    }

    fn is_count_due(&self, now: Instant) -> bool {
        let mut counted = self.counted.lock();
        let is_due = counted.is_none_or(|last| now - last >= COUNT_EVERY);
        if is_due {
            *counted = Some(now);
        }
        is_due
    }

    pub(crate) async fn measured<T, E>(
        &self,
        clock: &Clock,
        operation: &str,
        row: &Row,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let start = clock.now();
        let result = call.await;
        let labels = [operation, &row.resource.group, &row.resource.plural];
        self.requests.with_label_values(&labels).inc();
        self.latency.with_label_values(&labels).observe((clock.now() - start).as_secs_f64());
        if result.is_err() {
            self.errors.with_label_values(&labels).inc();
        }
        result
    }
}
