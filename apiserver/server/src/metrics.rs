//! The API server's own metrics, under upstream's names; the registry they are in is shared with the other parts.

mod component;
mod storage;
mod validation;

use prometheus::{Encoder, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Registry, TextEncoder};
use quorate_apiserver_outbound::Outbound;
use quorate_apiserver_registry::custom::catalog::Definitions;
use quorate_apiserver_registry::custom::conversion::Converter;
use quorate_apiserver_storage::Storage;
use quorate_apiserver_storage::metrics::{Maker, MetricsError};
use quorate_env::{Clock, Env};

use crate::aggregate;
use crate::memory::Budget;
pub(crate) use component::Component;
use storage::StorageMetrics;
use validation::ValidationMetrics;

/// What a request is about.
const ABOUT: &[&str] = &["verb", "group", "version", "resource", "subresource", "scope", "component"];
const WATCHED: &[&str] = &["group", "version", "resource"];
/// Upstream's, which dashboards and alerts name, and three below them.
const SECONDS: &[f64] = &[
    0.0005, 0.001, 0.0025, 0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0,
    10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
];
const RESPONSE_BYTES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
const WATCH_LIST_SECONDS: &[f64] = &[
    0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
    90.0, 120.0, 180.0, 300.0,
];
/// Labels, and the fields of `/version` that they show.
const BUILD: [(&str, &str); 9] = [
    ("build_date", "buildDate"),
    ("compiler", "compiler"),
    ("git_commit", "gitCommit"),
    ("git_tree_state", "gitTreeState"),
    ("git_version", "gitVersion"),
    ("go_version", "goVersion"),
    ("major", "major"),
    ("minor", "minor"),
    ("platform", "platform"),
];
const VIOLATION: &[&str] = &["guard", "action"];
const OUTCOME: &[&str] = &["result", "failure_type"];
const EVENT_BYTES: &[f64] = &[1024.0, 2048.0, 4096.0, 8192.0, 16_384.0, 32_768.0, 65_536.0, 131_072.0];

/// What each one counts is said where it is registered.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    pub(crate) requests: IntCounterVec,
    pub(crate) latency: HistogramVec,
    pub(crate) sli_latency: HistogramVec,
    pub(crate) response_sizes: HistogramVec,
    pub(crate) inflight: IntGaugeVec,
    pub(crate) long_running: IntGaugeVec,
    pub(crate) aborted: IntCounterVec,
    pub(crate) terminations: IntCounterVec,
    pub(crate) deprecated: IntGaugeVec,
    pub(crate) handshake_errors: IntCounter,
    pub(crate) watch_events: IntCounterVec,
    pub(crate) watch_event_sizes: HistogramVec,
    pub(crate) watch_list_seconds: HistogramVec,
    pub(crate) terminated: IntCounterVec,
    pub(crate) conversions: IntCounterVec,
    pub(crate) conversion_seconds: HistogramVec,
    pub(crate) aggregator: aggregate::Metrics,
    pub(crate) validation: ValidationMetrics,
    pub(crate) storage: StorageMetrics,
    pub(crate) retries: IntCounterVec,
    pub(crate) unheard: IntCounter,
    pub(crate) batched_renewals: IntCounter,
    pub(crate) shed_events: IntCounter,
    pub(crate) ledger_differences: IntCounter,
    pub(crate) guard_violations: IntCounterVec,
    build: IntGaugeVec,
    panics: IntCounter,
    /// Series are made anew for a scrape, and another must not find them missing.
    gathering: parking_lot::Mutex<()>,
}

/// What is measured at each scrape.
pub(crate) struct Subjects<'a> {
    /// The answer of `/version`.
    pub(crate) version: serde_json::Value,
    pub(crate) storage: &'a Storage,
    pub(crate) definitions: &'a Definitions,
    pub(crate) memory: &'a Budget,
    pub(crate) aggregator: &'a aggregate::Aggregator,
    pub(crate) clock: &'a Clock,
}

impl Metrics {
    pub fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let (make, own) = (Maker { registry, prefix: "apiserver_" }, Maker { registry, prefix: "quorate_apiserver_" });
        let with = |more: &[&'static str]| [ABOUT, more].concat();
        let deprecated = ["group", "version", "resource", "subresource", "removed_release"];
        Ok(Self {
            requests: make.counters("request_total", "Answered requests.", &with(&["dry_run", "code"]))?,
            latency: make.histograms(
                "request_duration_seconds",
                "Time to an answer's end.",
                &with(&["dry_run"]),
                SECONDS,
            )?,
            sli_latency: make.histograms("request_sli_duration_seconds", "The same without queues.", ABOUT, SECONDS)?,
            response_sizes: make.histograms("response_sizes", "Bytes of answers to reads.", ABOUT, RESPONSE_BYTES)?,
            inflight: make.gauges("current_inflight_requests", "Requests being handled.", &["request_kind"])?,
            long_running: make.gauges("longrunning_requests", "Watches, logs and streams being served.", ABOUT)?,
            aborted: make.counters("request_aborts_total", "Requests whose caller went away.", &ABOUT[..6])?,
            terminations: make.counters("request_terminations_total", "Shed or timed out.", &with(&["code"]))?,
            deprecated: make.gauges("requested_deprecated_apis", "1 for each that was asked for.", &deprecated)?,
            handshake_errors: make.counter("tls_handshake_errors_total", "Connections lost in their handshake.")?,
            watch_events: make.counters("watch_events_total", "Events sent to watchers.", WATCHED)?,
            watch_event_sizes: make.histograms("watch_events_sizes", "Their bytes.", WATCHED, EVENT_BYTES)?,
            watch_list_seconds: make.histograms(
                "watch_list_duration_seconds",
                "Time to the bookmark that ends the initial events.",
                &[WATCHED, &["scope"]].concat(),
                WATCH_LIST_SECONDS,
            )?,
            terminated: make.counters(
                "terminated_watchers_total",
                "Watches that were not read.",
                &["group", "resource"],
            )?,
            conversions: make.counters("conversion_webhook_request_total", "Calls of conversion webhooks.", OUTCOME)?,
            conversion_seconds: make.histograms(
                "conversion_webhook_duration_seconds",
                "Their time.",
                OUTCOME,
                SECONDS,
            )?,
            aggregator: aggregate::Metrics::register(registry)?,
            validation: ValidationMetrics::register(registry)?,
            storage: StorageMetrics::register(registry)?,
            retries: own.counters("transaction_retries_total", "Writes that lost a race and ran again.", &["verb"])?,
            batched_renewals: own
                .counter("batched_renewals_total", "Renewals of node Leases that were committed in batches.")?,
            shed_events: own.counter(
                "shed_events_total",
                "Writes of Events that were refused because the member was busy or their node sent too many.",
            )?,
            unheard: own
                .counter("view_waits_refused_total", "Requests that could not wait for a cache to catch up.")?,
            ledger_differences: own.counter(
                "ledger_differences_total",
                "Corrections of a node's ledger that disagreed with its pods. Should stay 0.",
            )?,
            guard_violations: own.counters("binding_violations_total", "Bindings that break a rule.", VIOLATION)?,
            build: Maker { registry, prefix: "kubernetes_" }.gauges(
                "build_info",
                "Always 1.",
                &BUILD.map(|(label, _)| label),
            )?,
            panics: own.registered(IntCounter::new("quorate_task_panics_total", "Tasks that panicked.")?)?,
            registry: registry.clone(),
            gathering: parking_lot::Mutex::default(),
        })
    }

    /// A client of conversion webhooks that reports to these metrics.
    pub(crate) fn converter(&self, env: &Env, outbound: &Outbound) -> Converter {
        let (calls, seconds) = (self.conversions.clone(), self.conversion_seconds.clone());
        Converter { env: env.clone(), outbound: outbound.clone(), calls, seconds }
    }

    /// The metrics of the process, or of one of its components, in Prometheus' text format.
    pub(crate) async fn text(
        &self,
        subjects: Subjects<'_>,
        component: Option<Component>,
    ) -> Result<Vec<u8>, MetricsError> {
        self.build
            .with_label_values(&BUILD.map(|(_, field)| subjects.version[field].as_str().unwrap_or_default()))
            .set(1);
        let of_store = subjects.storage.store().metrics().gather();
        self.storage.refresh(&subjects, &of_store).await;
        let _alone = self.gathering.lock();
        self.panics.inc_by(quorate_env::scope::panics().saturating_sub(self.panics.get()));
        subjects.memory.publish();
        self.aggregator.show(&subjects.aggregator.all());
        let mut out = Vec::new();
        let mut families = self.registry.gather();
        families.extend(of_store);
        if let Some(component) = component {
            component.select(&mut families);
        }
        TextEncoder::new().encode(&families, &mut out)?;
        Ok(out)
    }
}
