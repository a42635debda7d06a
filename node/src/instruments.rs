//! The counters and histograms that the agent's parts update, under the names, labels and buckets of the kubelet and kube-proxy.
//!
//! They belong to the process, like its CPU time. A process has at most one node that serves them, and thousands of simulated
//! nodes in one process would otherwise each hold a set that is never read. No decision depends on them.

use std::sync::LazyLock;

use prometheus::proto::MetricFamily;
use prometheus::{DEFAULT_BUCKETS, Histogram, HistogramVec, IntCounter, IntCounterVec, Registry};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_node_network::instruments::Maker;
pub(crate) use quorate_node_network::instruments::PROXY;

const OPERATION: &[&str] = &["operation_type"];
const MOUNT: &[&str] = &["operation_name", "volume_plugin"];
const MOUNT_SECONDS: &[f64] = &[0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];
/// Upstream's, and three below them, where most starts are here.
const POD_START_SECONDS: &[f64] = &[
    0.1, 0.2, 0.3, 0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0,
    360.0, 480.0, 600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
];
/// Upstream's end at 10 s, so that no quantile could cross the standard alert's threshold of a minute.
const POD_WORK_SECONDS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0];

pub(crate) static KUBELET: LazyLock<Kubelet> = LazyLock::new(Kubelet::new);

pub(crate) struct Kubelet {
    registry: Registry,
    pub pod_start: Histogram,
    pub pod_work: HistogramVec,
    pub relist: Histogram,
    pub relist_interval: Histogram,
    pub cgroups: HistogramVec,
    pub evictions: IntCounterVec,
    pub devices: DevicePlugins,
    runtime_calls: IntCounterVec,
    runtime_errors: IntCounterVec,
    runtime_seconds: HistogramVec,
    mount_seconds: HistogramVec,
    mount_errors: IntCounterVec,
    renewal_errors: [IntCounter; 2],
}

impl Kubelet {
    fn new() -> Self {
        let make = Maker::default();
        let by_operation = |name, help, buckets| make.histograms(name, help, OPERATION, buckets);
        let runtime_seconds: Vec<f64> = (0..14).map(|step| 0.005 * 2.5_f64.powi(step)).collect();
        Self {
            pod_start: make.histogram(
                "kubelet_pod_start_duration_seconds",
                "Time from the node first seeing a pod to the pod running.",
                POD_START_SECONDS,
            ),
            pod_work: by_operation(
                "kubelet_pod_worker_duration_seconds",
                "Duration of the steps that create, maintain and kill pods.",
                POD_WORK_SECONDS,
            ),
            relist: make.histogram(
                "kubelet_pleg_relist_duration_seconds",
                "Time to list all pods in the runtime.",
                DEFAULT_BUCKETS,
            ),
            relist_interval: make.histogram(
                "kubelet_pleg_relist_interval_seconds",
                "Time between the starts of two such lists.",
                DEFAULT_BUCKETS,
            ),
            cgroups: by_operation(
                "kubelet_cgroup_manager_duration_seconds",
                "Time to create, update or destroy a pod's cgroup.",
                DEFAULT_BUCKETS,
            ),
            evictions: make.counters("kubelet_evictions", "Evicted pods.", &["eviction_signal"]),
            devices: DevicePlugins::new(&make),
            runtime_calls: make.counters("kubelet_runtime_operations_total", "Calls of the runtime.", OPERATION),
            runtime_errors: make.counters(
                "kubelet_runtime_operations_errors_total",
                "Calls of the runtime that failed.",
                OPERATION,
            ),
            runtime_seconds: by_operation(
                "kubelet_runtime_operations_duration_seconds",
                "Duration of calls of the runtime.",
                &runtime_seconds,
            ),
            mount_seconds: make.histograms(
                "storage_operation_duration_seconds",
                "Duration of attempts to mount a volume.",
                &["operation_name", "volume_plugin", "status"],
                MOUNT_SECONDS,
            ),
            mount_errors: make.counters("storage_operation_errors_total", "Failed mounts.", MOUNT),
            renewal_errors: [
                "kubelet_certificate_manager_client_expiration_renew_errors",
                "kubelet_server_expiration_renew_errors",
            ]
            .map(|name| make.register(IntCounter::new(name, "Failed attempts to renew the certificate."))),
            registry: make.finish(),
        }
    }

    pub(crate) fn runtime_called(&self, operation: &str, seconds: f64, has_failed: bool) {
        self.runtime_calls.with_label_values(&[operation]).inc();
        self.runtime_seconds.with_label_values(&[operation]).observe(seconds);
        // A series that starts at 0 shows its first error in a rate.
        self.runtime_errors.with_label_values(&[operation]).inc_by(has_failed.into());
    }

    pub(crate) fn mount_attempted(&self, plugin: &str, seconds: f64, has_failed: bool) {
        let status = if has_failed { "fail-unknown" } else { "success" };
        self.mount_seconds.with_label_values(&["volume_mount", plugin, status]).observe(seconds);
        self.mount_errors.with_label_values(&["volume_mount", plugin]).inc_by(has_failed.into());
    }

    /// One request renews both certificates.
    pub(crate) fn renewal_failed(&self) {
        self.renewal_errors.iter().for_each(IntCounter::inc);
    }

    pub(crate) fn gather(&self) -> Vec<MetricFamily> {
        self.registry.gather()
    }
}

pub(crate) struct DevicePlugins {
    pub registrations: IntCounterVec,
    pub allocations: HistogramVec,
}

impl DevicePlugins {
    fn new(make: &Maker) -> Self {
        let labels = &["resource_name"];
        Self {
            registrations: make.counters(
                "kubelet_device_plugin_registration_total",
                "Registrations of device plugins.",
                labels,
            ),
            allocations: make.histograms(
                "kubelet_device_plugin_alloc_duration_seconds",
                "Duration of a device plugin's Allocate call.",
                labels,
                DEFAULT_BUCKETS,
            ),
        }
    }
}

/// Observes the time until it is dropped.
pub(crate) struct Timer {
    histogram: Histogram,
    clock: Clock,
    began: Instant,
}

impl Timer {
    pub(crate) fn start(histograms: &HistogramVec, label: &str, clock: &Clock) -> Self {
        Self { histogram: histograms.with_label_values(&[label]), clock: clock.clone(), began: clock.now() }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.histogram.observe((self.clock.now() - self.began).as_secs_f64());
    }
}
