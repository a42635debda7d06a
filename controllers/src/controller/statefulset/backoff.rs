//! A pod that its node rejects fails at once, and so would each replacement. This delays the deletion of such a pod.

use std::sync::{Mutex, PoisonError};

use futures::future::BoxFuture;
use quorate_api::name::ObjectKey;
use quorate_env::Clock;

use crate::action::{Action, Plan};
use crate::cache::{Cache, Change};
use crate::extension::Amended;
use crate::failures::Failures;
use crate::projection::Projected;
use crate::runner::{Controller, Pass, PassError};

pub(in crate::controller) struct WithBackoff {
    inner: Amended,
    failures: Mutex<Failures>,
    clock: Clock,
}

impl WithBackoff {
    pub(in crate::controller) fn new(inner: Amended, clock: Clock) -> Self {
        Self { inner, failures: Mutex::default(), clock }
    }
}

impl Controller for WithBackoff {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn account(&self) -> &'static str {
        self.inner.account()
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        self.inner.wakes(cache, change)
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        let waits = pass.cache.stateful_sets.get(&key).map(|set| {
            let pods = pass.cache.pods.controlled_by(set.namespace(), set.uid());
            let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
            failures.waits(
                (set.uid(), set.status.observed_generation),
                &pods,
                |pod| pod.name().to_owned(),
                self.clock.now(),
            )
        });
        Box::pin(async move {
            let (mut plan, waits) = (self.inner.pass(pass, key).await?, waits.unwrap_or_default());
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
            Ok(plan)
        })
    }
}
