//! Measures how long pods and attempts take.

use std::collections::BTreeMap;

use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::metrics::Metrics;
use crate::pod::{PodInfo, PodKey};

/// From here on, upstream's label `attempts` counts no further.
const ATTEMPTS_MAX: u32 = 15;

pub(super) struct Timing {
    metrics: Metrics,
    clock: Clock,
    decision_began: Instant,
    /// One for each pod that is pending or assumed.
    pods: BTreeMap<PodKey, Times>,
}

struct Times {
    queued: Instant,
    /// When the decision began that gave the pod its node.
    attempt: Instant,
}

impl Timing {
    pub(super) fn new(metrics: Metrics, clock: Clock) -> Self {
        Self { metrics, decision_began: clock.now(), clock, pods: BTreeMap::new() }
    }

    pub(super) fn queued(&mut self, key: &PodKey) {
        if !self.pods.contains_key(key) {
            let now = self.clock.now();
            self.pods.insert(key.clone(), Times { queued: now, attempt: now });
        }
    }

    pub(super) fn forget(&mut self, key: &PodKey) {
        self.pods.remove(key);
    }

    pub(super) fn begin_decision(&mut self) {
        self.decision_began = self.clock.now();
    }

    pub(super) fn assumed(&mut self, key: &PodKey) {
        if let Some(times) = self.pods.get_mut(key) {
            times.attempt = self.decision_began;
        }
    }

    pub(super) fn unschedulable(&self, pod: &PodInfo) {
        self.attempted(pod, "unschedulable", self.decision_began);
    }

    pub(super) fn claims_bound(&self, key: &PodKey) {
        if let Some(times) = self.pods.get(key) {
            self.metrics.volume_duration.with_label_values(&["bind"]).observe(self.seconds_since(times.attempt));
        }
    }

    pub(super) fn refused(&self, pod: &PodInfo) {
        if let Some(times) = self.pods.get(&pod.key) {
            self.attempted(pod, "error", times.attempt);
        }
    }

    pub(super) fn bound(&mut self, pod: &PodInfo, attempts: u32) {
        let Some(times) = self.pods.remove(&pod.key) else { return };
        self.attempted(pod, "scheduled", times.attempt);
        let label = if attempts < ATTEMPTS_MAX { attempts.to_string() } else { format!("{ATTEMPTS_MAX}+") };
        self.metrics.pod_duration.with_label_values(&[label]).observe(self.seconds_since(times.queued));
    }

    fn attempted(&self, pod: &PodInfo, result: &str, began: Instant) {
        let histogram = self.metrics.attempt_duration.with_label_values(&[result, &pod.scheduler_name]);
        histogram.observe(self.seconds_since(began));
    }

    fn seconds_since(&self, began: Instant) -> f64 {
        (self.clock.now() - began).as_secs_f64()
    }
}
