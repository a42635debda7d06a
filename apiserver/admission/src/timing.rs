//! How long phases and plugins take, under upstream's names. A plugin that runs costs one reading of the clock and one
//! observation: its series is found by position, not by labels.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus::{Histogram, HistogramVec, Registry};
use quorate_api::status::Status;
use quorate_apiserver_storage::metrics::{Maker, MetricsError};
use quorate_env::clock::Instant;

use super::{AdmissionRequest, Plugin};

const SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Mutating,
    Validating,
}

/// By phase, operation, and whether it refused.
type Series = [[[OnceLock<Histogram>; 2]; 4]; 2];

#[derive(Debug)]
pub(super) struct Timings {
    steps: HistogramVec,
    plugins: HistogramVec,
    of_steps: Series,
    of_plugins: Vec<Series>,
}

impl Timings {
    pub(super) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let (make, labels) =
            (Maker { registry, prefix: "apiserver_admission_" }, ["type", "operation", "rejected", "name"]);
        Ok(Self {
            steps: make.histograms("step_admission_duration_seconds", "Time of a phase.", &labels[..3], SECONDS)?,
            plugins: make.histograms("controller_admission_duration_seconds", "Time of a plugin.", &labels, SECONDS)?,
            of_steps: Series::default(),
            of_plugins: vec![Series::default(); Plugin::COUNT],
        })
    }
}

/// Runs through one phase of one write.
pub(super) struct Stopwatch<'a> {
    pub(super) request: &'a AdmissionRequest<'a>,
    phase: Phase,
    begun: Instant,
    last: Instant,
}

impl<'a> Stopwatch<'a> {
    pub(super) fn start(request: &'a AdmissionRequest<'a>, phase: Phase) -> Self {
        let now = request.clock().now();
        Self { request, phase, begun: now, last: now }
    }

    /// The time since the last lap was the plugin's.
    pub(super) fn lap<T>(&mut self, plugin: Plugin, outcome: Result<T, Status>) -> Result<T, Status> {
        let now = self.request.clock().now();
        self.observe(Some(plugin), outcome.is_err(), now - self.last);
        self.last = now;
        outcome
    }

    /// The phase has ended with its last lap.
    pub(super) fn stop<T>(self, outcome: Result<T, Status>) -> Result<T, Status> {
        self.observe(None, outcome.is_err(), self.last - self.begun);
        outcome
    }

    fn observe(&self, plugin: Option<Plugin>, refused: bool, took: Duration) {
        let (timings, operation) = (&self.request.admission().timings, self.request.operation);
        let (family, series) = match plugin {
            Some(plugin) => (&timings.plugins, &timings.of_plugins[plugin as usize]),
            None => (&timings.steps, &timings.of_steps),
        };
        let find = || {
            let phase = if self.phase == Phase::Mutating { "admit" } else { "validate" };
            let mut labels = vec![phase, operation.as_str(), if refused { "true" } else { "false" }];
            labels.extend(plugin.map(Plugin::name));
            family.with_label_values(&labels)
        };
        series[self.phase as usize][operation as usize][usize::from(refused)]
            .get_or_init(find)
            .observe(took.as_secs_f64());
    }
}
