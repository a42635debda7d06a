//! A pod that its node rejects fails at once, and so would each replacement. This delays the deletion of such a pod.

use std::sync::{Mutex, PoisonError};

use quorate_env::Clock;

use crate::failures::Failures;
use crate::informer::Cache;
use crate::objects::{Pod, Projected, StatefulSet};
use crate::plan::{Action, Plan};

pub(super) struct Backoff {
    failures: Mutex<Failures>,
    clock: Clock,
}

impl Backoff {
    pub(super) fn new(clock: Clock) -> Self {
        Self { failures: Mutex::default(), clock }
    }

    pub(super) fn amend(&self, mut plan: Plan, set: &StatefulSet, cache: &Cache) -> Plan {
        let (pods, place) = (cache.pods.controlled_by(set.namespace(), set.uid()), |pod: &Pod| pod.name().to_owned());
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let waits = failures.waits((set.uid(), set.status.observed_generation), &pods, place, self.clock.now());
        plan.actions.retain_mut(|action| match action {
            Action::DeletePods { pods, .. } => {
                pods.retain(|pod| !waits.contains_key(&pod.target.name));
                !pods.is_empty()
            }
            _ => true,
        });
        if let Some(wait) = waits.into_values().min() {
            plan.look_again_in(wait);
        }
        plan
    }
}
