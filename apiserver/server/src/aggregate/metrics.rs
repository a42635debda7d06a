//! `aggregator_*`.

use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Registry};
use quorate_apiserver_storage::metrics::{Maker, MetricsError};

use super::ApiService;

#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    unavailable: IntGaugeVec,
    losses: IntCounterVec,
    pub(crate) discoveries: IntCounter,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, MetricsError> {
        let make = Maker { registry, prefix: "aggregator_" };
        Ok(Self {
            unavailable: make.gauges("unavailable_apiservice", "1 for each that this member cannot use.", &["name"])?,
            losses: make.counters(
                "unavailable_apiservice_total",
                "Times that one ceased to be available.",
                &["name", "reason"],
            )?,
            discoveries: make
                .counter("discovery_aggregation_count_total", "Documents of aggregated discovery made.")?,
        })
    }

    pub(super) fn lost(&self, api: &ApiService) {
        self.losses.with_label_values(&[&name(api), &api.told.reason]).inc();
    }

    pub(crate) fn show(&self, all: &[std::sync::Arc<ApiService>]) {
        self.unavailable.reset();
        for (api, found) in all.iter().filter_map(|api| Some((api, api.found()?))) {
            self.unavailable.with_label_values(&[name(api)]).set((!found.holds()).into());
        }
    }
}

fn name(api: &ApiService) -> String {
    format!("{}.{}", api.version, api.group)
}
