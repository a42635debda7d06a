//! What is counted of policies, under upstream's names.

use std::time::Duration;

use prometheus::{HistogramVec, IntCounterVec, Registry};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};

use super::Use;
use crate::policy::evaluation::Failure;

const CHECK_SECONDS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];

#[derive(Debug)]
pub(super) struct Metrics {
    checks: IntCounterVec,
    times: HistogramVec,
}

impl Metrics {
    pub(super) fn register(
        registry: &Registry,
        prefix: &'static str,
        more: &[&'static str],
    ) -> Result<Self, MetricsError> {
        let (maker, labels) =
            (Maker { registry, prefix }, [&["policy", "policy_binding", "error_type"][..], more].concat());
        Ok(Self {
            checks: maker.counters("check_total", "Checks that had an effect or an error.", &labels)?,
            times: maker.histograms("check_duration_seconds", "Time of such a check.", &labels, CHECK_SECONDS)?,
        })
    }

    pub(super) fn count(&self, used: &Use<'_>, failure: Option<&Failure>, more: &[&str], took: Duration) {
        let error = match failure {
            None => "no_error",
            Some(Failure::Compilation(_)) => "compile_error",
            Some(Failure::Evaluation(_)) => "invalid_error",
            Some(Failure::OutOfBudget) => "out_of_budget",
        };
        let labels = [&[used.policy.name.as_str(), used.binding.name.as_str(), error][..], more].concat();
        self.checks.with_label_values(&labels).inc();
        self.times.with_label_values(&labels).observe(took.as_secs_f64());
    }
}
