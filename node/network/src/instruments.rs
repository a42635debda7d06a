//! The Service proxy's metrics, under the names and buckets of kube-proxy. Like the agent's, they belong to the process.

use std::sync::LazyLock;

use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry};

/// A subset of upstream's 80.
const PROGRAMMING_SECONDS: &[f64] = &[0.25, 0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0];

pub static PROXY: LazyLock<Proxy> = LazyLock::new(Proxy::new);

#[derive(Debug)]
pub struct Proxy {
    registry: Registry,
    pub sync: Histogram,
    pub last_sync: IntGauge,
    pub programming: Histogram,
}

impl Proxy {
    fn new() -> Self {
        let make = Maker::default();
        let sync_seconds: Vec<f64> = (0..15).map(|step| 0.001 * 2.0_f64.powi(step)).collect();
        Self {
            sync: make.histogram(
                "kubeproxy_sync_proxy_rules_duration_seconds",
                "Time to plan and write one transaction of rules.",
                &sync_seconds,
            ),
            last_sync: make.register(IntGauge::new(
                "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
                "When rules were last written.",
            )),
            programming: make.histogram(
                "kubeproxy_network_programming_duration_seconds",
                "Time from the trigger time of an EndpointSlice to its rules being in force.",
                PROGRAMMING_SECONDS,
            ),
            registry: make.finish(),
        }
    }

    /// None until the proxy has written its rules, and so for ever on a node without it.
    pub fn gather(&self) -> Option<Vec<MetricFamily>> {
        (self.sync.get_sample_count() > 0).then(|| self.registry.gather())
    }
}

/// Creates metrics and registers them in one registry.
#[derive(Debug, Default)]
pub struct Maker(Registry);

impl Maker {
    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), labels))
    }

    pub fn histogram(&self, name: &str, help: &str, buckets: &[f64]) -> Histogram {
        self.register(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.to_vec())))
    }

    pub fn histograms(&self, name: &str, help: &str, labels: &[&str], buckets: &[f64]) -> HistogramVec {
        self.register(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets.to_vec()), labels))
    }

    pub fn register<M: Collector + Clone + 'static>(&self, metric: prometheus::Result<M>) -> M {
        let metric = valid(metric);
        valid(self.0.register(Box::new(metric.clone())));
        metric
    }

    /// Adds the `process_*` metrics, which the dashboard of each component shows.
    pub fn finish(&self) -> Registry {
        valid(self.0.register(Box::new(ProcessCollector::for_self())));
        self.0.clone()
    }
}

#[expect(clippy::expect_used, reason = "names and buckets are constants, covered by every test that starts a node")]
fn valid<T>(made: prometheus::Result<T>) -> T {
    made.expect("metric names are valid and distinct")
}
