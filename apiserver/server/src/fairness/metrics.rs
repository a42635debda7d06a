//! `apiserver_flowcontrol_*`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};

use super::dispatcher::{Limits, Shed};

const LEVEL: &str = "priority_level";
const SCHEMA: &str = "flow_schema";
const BUCKETS: &[f64] = &[0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];

#[derive(Clone, Debug)]
pub(super) struct Families {
    dispatched: IntCounterVec,
    rejected: IntCounterVec,
    queued: IntGaugeVec,
    executing: IntGaugeVec,
    seats: IntGaugeVec,
    waited: HistogramVec,
    execution: HistogramVec,
    /// Lower, nominal, upper.
    limits: [IntGaugeVec; 3],
}

impl Families {
    pub(super) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let make = Maker { registry, prefix: "apiserver_flowcontrol_" };
        let (class, with) = ([LEVEL, SCHEMA], |label| [LEVEL, SCHEMA, label]);
        Ok(Self {
            dispatched: make.counters("dispatched_requests_total", "Requests that got their seats.", &class)?,
            rejected: make.counters("rejected_requests_total", "Requests that got none.", &with("reason"))?,
            queued: make.gauges("current_inqueue_requests", "Requests that wait for seats.", &class)?,
            executing: make.gauges("current_executing_requests", "Requests that hold seats.", &class)?,
            seats: make.gauges("current_executing_seats", "The seats that they hold.", &class)?,
            waited: make.histograms("request_wait_duration_seconds", "Time in a queue.", &with("execute"), BUCKETS)?,
            execution: make.histograms("request_execution_seconds", "Time in seats.", &with("type"), BUCKETS)?,
            limits: [
                make.gauges("lower_limit_seats", "Seats that a level does not lend.", &[LEVEL])?,
                make.gauges("nominal_limit_seats", "Seats that a level can always have.", &[LEVEL])?,
                make.gauges("upper_limit_seats", "Seats of a level with all that it may borrow.", &[LEVEL])?,
            ],
        })
    }

    pub(super) fn show(&self, levels: &BTreeMap<Arc<str>, Limits>) {
        self.limits.iter().for_each(IntGaugeVec::reset);
        for (name, limits) in levels {
            for (family, seats) in self.limits.iter().zip([limits.lower, limits.nominal, limits.upper]) {
                family.with_label_values(&[name]).set(seats.into());
            }
        }
    }

    /// By level: requests that wait, execute, were dispatched, rejected, timed out, cancelled.
    pub(super) fn totals(&self) -> BTreeMap<String, [f64; 6]> {
        let mut totals = BTreeMap::<String, [f64; 6]>::new();
        let all = [self.queued.collect(), self.executing.collect(), self.dispatched.collect(), self.rejected.collect()];
        for (column, families) in all.iter().enumerate() {
            for series in families.iter().flat_map(MetricFamily::get_metric) {
                let label = |name| {
                    series.get_label().iter().find(|label| label.name() == name).map_or("", |label| label.value())
                };
                let count = series.get_gauge().get_value() + series.get_counter().get_value();
                let of_level = totals.entry(label(LEVEL).to_owned()).or_default();
                of_level[column] += count;
                match label("reason") {
                    "time-out" => of_level[4] += count,
                    "cancelled" => of_level[5] += count,
                    _ => {}
                }
            }
        }
        totals
    }

    pub(super) fn of(&self, level: &str, schema: &str) -> ClassMetrics {
        ClassMetrics {
            dispatched: self.dispatched.with_label_values(&[level, schema]),
            queued: self.queued.with_label_values(&[level, schema]),
            executing: self.executing.with_label_values(&[level, schema]),
            seats: self.seats.with_label_values(&[level, schema]),
            waited: self.waited.with_label_values(&[level, schema, "true"]),
            execution: self.execution.with_label_values(&[level, schema, "regular"]),
            families: self.clone(),
            labels: [level, schema].map(str::to_owned),
        }
    }
}

/// The series of one schema, looked up once.
#[derive(Debug)]
pub(super) struct ClassMetrics {
    dispatched: IntCounter,
    pub(super) queued: IntGauge,
    executing: IntGauge,
    seats: IntGauge,
    waited: Histogram,
    execution: Histogram,
    families: Families,
    labels: [String; 2],
}

impl ClassMetrics {
    pub(super) fn left_queue(&self, outcome: Result<(), Shed>, waited: Duration, seats: u32) {
        self.queued.dec();
        let Err(shed) = outcome else {
            self.dispatched.inc();
            self.executing.inc();
            self.seats.add(seats.into());
            return self.waited.observe(waited.as_secs_f64());
        };
        let reason = match shed {
            Shed::ConcurrencyLimit => "concurrency-limit",
            Shed::QueueFull => "queue-full",
            Shed::TimeOut => "time-out",
            Shed::Cancelled => "cancelled",
        };
        let [level, schema] = self.labels.each_ref().map(String::as_str);
        self.families.rejected.with_label_values(&[level, schema, reason]).inc();
        self.families.waited.with_label_values(&[level, schema, "false"]).observe(waited.as_secs_f64());
    }

    pub(super) fn finished(&self, held: Duration, seats: u32) {
        self.executing.dec();
        self.seats.sub(seats.into());
        self.execution.observe(held.as_secs_f64());
    }
}
