//! Figures under upstream's names.

use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry};

#[derive(Clone, Debug)]
pub struct Metrics {
    /// `result`: scheduled, unschedulable or error.
    pub(crate) attempts: IntCounterVec,
    /// `queue`: active, backoff or unschedulable.
    pub(crate) pending: IntGaugeVec,
    /// Seconds that the pure decision took.
    pub(crate) duration: Histogram,
    pub(crate) attempt_duration: HistogramVec,
    pub(crate) pod_duration: HistogramVec,
    pub(crate) volume_duration: HistogramVec,
}

impl Metrics {
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let attempts = Opts::new("scheduler_schedule_attempts_total", "Attempts to schedule pods, by result");
        let pending = Opts::new("scheduler_pending_pods", "Pending pods, by queue");
        let duration = HistogramOpts::new("scheduler_scheduling_algorithm_duration_seconds", "Time to choose a node")
            .buckets(prometheus::exponential_buckets(0.000_002_5, 2.0, 21)?);
        let histograms = |name: &str, help: &str, labels: &[&str], (first, count)| {
            let options = HistogramOpts::new(name, help).buckets(prometheus::exponential_buckets(first, 2.0, count)?);
            let histograms = HistogramVec::new(options, labels)?;
            registry.register(Box::new(histograms.clone())).map(|()| histograms)
        };

        let metrics = Self {
            attempts: IntCounterVec::new(attempts, &["result"])?,
            pending: IntGaugeVec::new(pending, &["queue"])?,
            duration: Histogram::with_opts(duration)?,
            attempt_duration: histograms(
                "scheduler_scheduling_attempt_duration_seconds",
                "Time to choose a node and bind the pod",
                &["result", "profile"],
                (0.001, 15),
            )?,
            pod_duration: histograms(
                "scheduler_pod_scheduling_sli_duration_seconds",
                "Time from entering the queue to the binding, over all attempts",
                &["attempts"],
                (0.01, 20),
            )?,
            volume_duration: histograms(
                "scheduler_volume_scheduling_duration_seconds",
                "Time that a pod with a node waited for its claims to be bound",
                &["operation"],
                (0.01, 17),
            )?,
        };
        registry.register(Box::new(metrics.attempts.clone()))?;
        registry.register(Box::new(metrics.pending.clone()))?;
        registry.register(Box::new(metrics.duration.clone()))?;
        Ok(metrics)
    }
}
