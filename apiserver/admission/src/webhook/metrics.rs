//! What is counted of webhooks, under upstream's names.

use std::time::Duration;

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec, Registry};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};

use super::hook::{Hook, Phase};
use super::review::{Failure, Verdict};
use crate::Operation;

const CALL_SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
const CONDITION_SECONDS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
/// Higher codes are counted as this one, so that a webhook cannot make series at will.
const MAX_CODE: u16 = 600;

#[derive(Debug)]
pub(super) struct Metrics {
    calls: IntCounterVec,
    call_times: HistogramVec,
    rejections: IntCounterVec,
    ignored: IntCounterVec,
    open: IntGaugeVec,
    condition_times: HistogramVec,
    condition_errors: IntCounterVec,
    exclusions: IntCounterVec,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let [calls, conditions, own] =
            ["apiserver_admission_webhook_", "apiserver_admission_match_condition_", "quorate_admission_webhook_"]
                .map(|prefix| Maker { registry, prefix });
        let with = |more: &[&'static str]| [&["name", "type", "operation"][..], more].concat();
        let (kind, rejected) = (with(&["kind"]), with(&["rejected"]));
        Ok(Self {
            calls: calls.counters("request_total", "Calls.", &with(&["code", "rejected"]))?,
            call_times: calls.histograms("admission_duration_seconds", "Time of a call.", &rejected, CALL_SECONDS)?,
            rejections: calls.counters(
                "rejection_count",
                "Refused requests.",
                &with(&["error_type", "rejection_code"]),
            )?,
            ignored: calls.counters("fail_open_count", "Failures that were ignored.", &["name", "type"])?,
            open: own.gauges("breaker_open", "Whether the last call left it open.", &["name", "type"])?,
            condition_times: conditions.histograms(
                "evaluation_seconds",
                "Time to decide.",
                &kind,
                CONDITION_SECONDS,
            )?,
            condition_errors: conditions.counters("evaluation_errors_total", "Conditions that failed.", &kind)?,
            exclusions: conditions.counters("exclusions_total", "Calls that a condition saved.", &kind)?,
        })
    }

    pub(super) fn called(&self, hook: &Hook, operation: Operation, outcome: &Result<Verdict, Failure>, took: Duration) {
        let (name, operation) = (hook.name.as_str(), operation.as_str());
        let phase = if hook.phase == Phase::Mutating { "admit" } else { "validating" };
        let code = match outcome {
            Ok(Verdict::Allowed { .. }) => 200,
            Ok(Verdict::Denied(status)) | Err(Failure::Refused(status)) => status.code.min(MAX_CODE),
            Err(Failure::BudgetSpent) => 429,
            Err(_) => 503,
        };
        let code = code.to_string();
        let rejection = match outcome {
            Ok(Verdict::Allowed { .. }) => None,
            Ok(Verdict::Denied(_)) => Some("no_error"),
            Err(failure) => {
                (!hook.fails_open || matches!(failure, Failure::BudgetSpent)).then_some("calling_webhook_error")
            }
        };
        let rejected = if rejection.is_some() { "true" } else { "false" };
        self.calls.with_label_values(&[name, phase, operation, &code, rejected]).inc();
        self.call_times.with_label_values(&[name, phase, operation, rejected]).observe(took.as_secs_f64());
        self.open.with_label_values(&[name, phase]).set(hook.is_breaker_open().into());
        if let Some(why) = rejection {
            self.rejections.with_label_values(&[name, phase, operation, why, &code]).inc();
        } else if outcome.is_err() {
            self.ignored.with_label_values(&[name, phase]).inc();
        }
    }

    pub(super) fn evaluated(&self, hook: &Hook, operation: Operation, outcome: &Result<bool, String>, took: Duration) {
        let phase = if hook.phase == Phase::Mutating { "admit" } else { "validate" };
        let labels = [hook.name.as_str(), phase, operation.as_str(), "webhook"];
        self.condition_times.with_label_values(&labels).observe(took.as_secs_f64());
        match outcome {
            Ok(true) => {}
            Ok(false) => self.exclusions.with_label_values(&labels).inc(),
            Err(_) => self.condition_errors.with_label_values(&labels).inc(),
        }
    }
}
