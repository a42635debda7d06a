//! Of keys and their services, under upstream's names where it has them.

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry};

pub(crate) struct Metrics {
    pub(crate) latency: HistogramVec,
    pub(crate) reloads: IntCounterVec,
    pub(crate) refused: IntGauge,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let latency = HistogramOpts::new(
            "apiserver_envelope_encryption_kms_operations_latency_seconds",
            "Calls of key services.",
        );
        let reloads = Opts::new(
            "apiserver_encryption_config_controller_automatic_reloads_total",
            "Changes of the EncryptionConfiguration.",
        );
        Ok(Self {
            latency: HistogramVec::new(latency, &["provider_name", "method_name", "grpc_status_code"])?,
            reloads: IntCounterVec::new(reloads, &["status"])?,
            refused: IntGauge::new("quorate_seal_keys_refused", "1 while the key files differ from the keys in use.")?,
        })
    }

    pub(crate) fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        registry.register(Box::new(self.latency.clone()))?;
        registry.register(Box::new(self.reloads.clone()))?;
        registry.register(Box::new(self.refused.clone()))
    }
}
