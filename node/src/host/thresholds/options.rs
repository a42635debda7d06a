//! The settings of eviction and image garbage collection.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Signal, Thresholds};

/// The defaults are the kubelet's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionOptions {
    /// How little may be left of the machine before the node is under pressure.
    pub hard: Thresholds,
    /// Thresholds that evict only after they have been crossed for their grace period.
    pub soft: Thresholds,
    pub soft_grace: BTreeMap<Signal, Duration>,
    /// The longest termination grace period of a pod that is evicted for a soft threshold.
    pub max_pod_grace: Duration,
    /// How much must be free above a crossed threshold before reclaiming stops.
    pub minimum_reclaim: Thresholds,
    /// How long a pressure condition stays true after its threshold was last crossed.
    pub transition_period: Duration,
    /// Unused images are removed when this percentage of their file system is used. 100 turns that off.
    pub image_gc_high: u8,
    /// The percentage of use at which that removal stops.
    pub image_gc_low: u8,
    /// How long an image is kept at least, unless the node is under disk pressure.
    pub image_minimum_age: Duration,
}

impl Default for EvictionOptions {
    fn default() -> Self {
        Self {
            hard: Thresholds::default(),
            soft: Thresholds(BTreeMap::new()),
            soft_grace: BTreeMap::new(),
            max_pod_grace: Duration::ZERO,
            minimum_reclaim: Thresholds(BTreeMap::new()),
            transition_period: Duration::from_mins(5),
            image_gc_high: 85,
            image_gc_low: 80,
            image_minimum_age: Duration::from_mins(2),
        }
    }
}

impl EvictionOptions {
    /// Checks that the settings agree with each other. The error names the flag to change.
    pub fn check(&self) -> Result<(), String> {
        if let Some(signal) = self.soft.0.keys().find(|signal| !self.soft_grace.contains_key(signal)) {
            let name = signal.name();
            return Err(format!(
                "--eviction-soft: {name} needs a grace period; add --eviction-soft-grace-period {name}=1m"
            ));
        }
        if let Some(signal) = self.soft_grace.keys().find(|signal| !self.soft.0.contains_key(signal)) {
            return Err(format!("--eviction-soft-grace-period: {} has no threshold in --eviction-soft", signal.name()));
        }
        if self.image_gc_low >= self.image_gc_high {
            let (low, high) = (self.image_gc_low, self.image_gc_high);
            return Err(format!(
                "--image-gc-low-threshold ({low}) must be less than --image-gc-high-threshold ({high})"
            ));
        }
        Ok(())
    }
}
