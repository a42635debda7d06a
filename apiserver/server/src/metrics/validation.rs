//! The time that the rules of custom resources take.

use prometheus::{DEFAULT_BUCKETS, Histogram, Registry, exponential_buckets};
use quorate_apiserver_storage::metrics::Maker;
use quorate_validation::Findings;

use super::MetricsError;

#[derive(Debug)]
pub(crate) struct ValidationMetrics {
    pub(crate) compilation: Histogram,
    evaluation: Histogram,
    ratcheting: Histogram,
}

impl ValidationMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let make = |name: &str, help: &str, buckets: &[f64]| {
            Maker { registry, prefix: "" }
                .histograms(name, help, &[], buckets)
                .map(|one| one.with_label_values(&[""; 0]))
        };
        Ok(Self {
            compilation: make(
                "apiserver_cel_compilation_duration_seconds",
                "Time to compile the rules of a version.",
                DEFAULT_BUCKETS,
            )?,
            evaluation: make(
                "apiserver_cel_evaluation_duration_seconds",
                "Time in the rules of an object.",
                DEFAULT_BUCKETS,
            )?,
            ratcheting: make(
                "apiextensions_apiserver_validation_ratcheting_seconds",
                "Time to find what an update has left as it was.",
                &exponential_buckets(1e-5, 4.0, 10)?,
            )?,
        })
    }

    pub(crate) fn observe(&self, findings: &Findings) {
        for (histogram, time) in [(&self.evaluation, findings.rules_time), (&self.ratcheting, findings.ratcheting_time)]
        {
            if let Some(time) = time {
                histogram.observe(time.as_secs_f64());
            }
        }
    }
}
