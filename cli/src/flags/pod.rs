//! The node's flags for eviction, image garbage collection and verification, pod termination and RuntimeClass handlers.

use std::time::Duration;

use clap::Args;
use quorate_node::config::RuntimeHandler;
use quorate_node::containers::images::VerificationPolicy;
use quorate_node::host::thresholds::{EvictionOptions, Signal, Thresholds};

use crate::flags::duration;

/// Long enough for the service proxies of all nodes to see an endpoint go.
const DRAIN_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Args)]
pub(crate) struct PodFlags {
    /// Thresholds that evict pods only after they have stayed crossed for their grace period, in the form of
    /// --eviction-hard.
    #[arg(long, value_name = "THRESHOLDS")]
    eviction_soft: Option<Thresholds>,
    /// The grace period of each soft threshold, such as memory.available=1m30s.
    #[arg(long, value_name = "SIGNAL=DURATION", value_delimiter = ',', value_parser = grace_period)]
    eviction_soft_grace_period: Vec<(Signal, Duration)>,
    /// The longest termination grace period of a pod that is evicted for a soft threshold [default: 0, which is 1 second].
    #[arg(long, value_name = "SECONDS")]
    eviction_max_pod_grace_period: Option<u32>,
    /// How much must be free above a crossed threshold before eviction stops, such as nodefs.available=1Gi.
    #[arg(long, value_name = "SIGNAL=AMOUNT", value_parser = minimum_reclaim)]
    eviction_minimum_reclaim: Option<Thresholds>,
    /// How long a pressure condition stays true after its threshold was last crossed [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    eviction_pressure_transition_period: Option<Duration>,
    /// Unused images are removed once their file system is this full; 100 turns that off [default: 85].
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    image_gc_high_threshold: Option<u8>,
    /// The removal of unused images stops once their file system is only this full [default: 80].
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    image_gc_low_threshold: Option<u8>,
    /// How long an unused image is kept at least, unless the node is under disk pressure [default: 2m].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    minimum_image_ttl_duration: Option<Duration>,
    /// Which images on the node a pod may use without credentials that have pulled them: NeverVerify,
    /// NeverVerifyPreloadedImages, NeverVerifyAllowlistedImages or AlwaysVerify [default: NeverVerifyPreloadedImages].
    #[arg(long, value_name = "POLICY")]
    pub image_pull_credentials_verification_policy: Option<String>,
    /// The images of NeverVerifyAllowlistedImages, such as docker.io/library/nginx or registry.example/team/*.
    #[arg(long, value_name = "REPOSITORY", value_delimiter = ',')]
    pub preloaded_images_verification_allowlist: Vec<String>,
    /// How long SIGTERM waits when a ready endpoint of a Service is deleted and has no preStop hook, so that no request
    /// reaches a stopped server; 0 does not wait [default: 1s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    endpoint_drain_delay: Option<Duration>,
    /// RuntimeClass handlers of the node's own containerd beside runc: a shim (kata=io.containerd.kata.v2) or a program
    /// with runc's command line (crun=/usr/bin/crun).
    #[arg(long, value_name = "NAME=RUNTIME", value_delimiter = ',')]
    pub runtime_handlers: Vec<RuntimeHandler>,
}

fn grace_period(text: &str) -> Result<(Signal, Duration), String> {
    let (signal, time) = text.split_once('=').ok_or("expected SIGNAL=DURATION, such as memory.available=1m30s")?;
    Ok((signal.parse::<Signal>().map_err(|error| error.to_string())?, duration(time)?))
}

fn minimum_reclaim(text: &str) -> Result<Thresholds, String> {
    let mut amounts = Vec::new();
    for part in text.split(',') {
        let (signal, amount) = part.split_once('=').ok_or("expected SIGNAL=AMOUNT, such as nodefs.available=1Gi")?;
        // Zero is the default, and is spelled out in many kubelet configurations.
        let is_zero = amount.starts_with('0') && !amount.contains(|digit| ('1'..='9').contains(&digit));
        amounts.push(format!("{signal}<{}", if is_zero { "0%" } else { amount }));
    }
    amounts.join(",").parse::<Thresholds>().map_err(|error| error.to_string())
}

impl PodFlags {
    pub(crate) fn eviction(&self, hard: &Thresholds) -> anyhow::Result<EvictionOptions> {
        let defaults = EvictionOptions::default();
        let options = EvictionOptions {
            hard: hard.clone(),
            soft: self.eviction_soft.clone().unwrap_or(defaults.soft),
            soft_grace: self.eviction_soft_grace_period.iter().copied().collect(),
            max_pod_grace: Duration::from_secs(self.eviction_max_pod_grace_period.unwrap_or(0).into()),
            minimum_reclaim: self.eviction_minimum_reclaim.clone().unwrap_or(defaults.minimum_reclaim),
            transition_period: self.eviction_pressure_transition_period.unwrap_or(defaults.transition_period),
            image_gc_high: self.image_gc_high_threshold.unwrap_or(defaults.image_gc_high),
            image_gc_low: self.image_gc_low_threshold.unwrap_or(defaults.image_gc_low),
            image_minimum_age: self.minimum_image_ttl_duration.unwrap_or(defaults.image_minimum_age),
        };

        options.check().map_err(anyhow::Error::msg)?;
        Ok(options)
    }

    pub(crate) fn image_verification(&self) -> anyhow::Result<VerificationPolicy> {
        let name = self.image_pull_credentials_verification_policy.as_deref();
        VerificationPolicy::new(name, &self.preloaded_images_verification_allowlist).map_err(anyhow::Error::msg)
    }

    pub(crate) fn drain_delay(&self) -> Duration {
        self.endpoint_drain_delay.unwrap_or(DRAIN_DELAY)
    }

    /// Each flag, and whether it was given.
    pub(crate) fn given(&self) -> [(&'static str, bool); 12] {
        [
            ("--eviction-soft", self.eviction_soft.is_some()),
            ("--eviction-soft-grace-period", !self.eviction_soft_grace_period.is_empty()),
            ("--eviction-max-pod-grace-period", self.eviction_max_pod_grace_period.is_some()),
            ("--eviction-minimum-reclaim", self.eviction_minimum_reclaim.is_some()),
            ("--eviction-pressure-transition-period", self.eviction_pressure_transition_period.is_some()),
            ("--image-gc-high-threshold", self.image_gc_high_threshold.is_some()),
            ("--image-gc-low-threshold", self.image_gc_low_threshold.is_some()),
            ("--minimum-image-ttl-duration", self.minimum_image_ttl_duration.is_some()),
            ("--image-pull-credentials-verification-policy", self.image_pull_credentials_verification_policy.is_some()),
            ("--preloaded-images-verification-allowlist", !self.preloaded_images_verification_allowlist.is_empty()),
            ("--endpoint-drain-delay", self.endpoint_drain_delay.is_some()),
            ("--runtime-handlers", !self.runtime_handlers.is_empty()),
        ]
    }
}
