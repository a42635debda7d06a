//! What happens between the beginning of a pod's termination and the SIGTERM of each container.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::Worker;
use crate::pod::run::{BeforeSignal, Situation};
use crate::pod::status::is_ready;
use crate::pod::step::{Action, KillReason};
use crate::pod_spec::{ContainerKind, container};
use crate::runtime::ContainerState;

impl Worker {
    pub(super) fn before_signal(&mut self, action: &Action, at: &Situation, now: Timestamp) -> BeforeSignal {
        let Action::KillContainer { id, name, grace, reason: KillReason::PodEnds } = action else {
            return BeforeSignal::Hook;
        };
        if grace.is_zero() {
            return BeforeSignal::Nothing;
        }
        self.start_sidecar_hooks(at, *grace);
        if let Some(done) = self.sidecar_hooks.get(id) {
            return BeforeSignal::AwaitHook(done.clone());
        }
        let delay = self.runner.config.pods.drain_delay.saturating_sub(self.memory.terminating_for(now));
        // Only deletion and a shutdown take a pod out of its Services before its containers stop.
        let is_withdrawn = at.pod.metadata.deletion_timestamp.is_some() || self.memory.leaving.is_some();
        let is_draining = is_withdrawn && !self.runner.runtime.is_simulated();
        if is_draining
            && !delay.is_zero()
            && delay < *grace
            && !has_pre_stop(&at.pod, name)
            && self.is_endpoint(&at.pod)
        {
            return BeforeSignal::Drain(delay);
        }
        BeforeSignal::Hook
    }

    /// All preStop hooks run when termination begins; only a sidecar's SIGTERM waits for the other containers. A main
    /// container may be waiting for what such a hook does.
    fn start_sidecar_hooks(&mut self, at: &Situation, grace: Duration) {
        for held in at.observed.containers.iter().filter(|held| held.state == ContainerState::Running) {
            let is_sidecar = container(&at.pod, &held.name).is_some_and(|(kind, _)| kind == ContainerKind::Sidecar);
            if !is_sidecar || !has_pre_stop(&at.pod, &held.name) || self.sidecar_hooks.contains_key(&held.id) {
                continue;
            }
            let done = CancellationToken::new();
            self.sidecar_hooks.insert(held.id.clone(), done.clone());
            let (runner, at, held) = (self.runner.clone(), at.clone(), held.clone());
            let hook = async move {
                Box::pin(runner.pre_stop(&at, &held.id, &held.name, grace)).await;
                done.cancel();
            };
            self.scope.spawn_until_cancelled("pre-stop", hook.in_current_span());
        }
    }

    /// Whether service proxies may still send new connections to the pod.
    fn is_endpoint(&self, pod: &Pod) -> bool {
        let has_label = |(key, value): (&String, &String)| {
            pod.metadata.labels.as_ref().is_some_and(|labels| labels.get(key) == Some(value))
        };
        is_ready(pod)
            && self.runner.objects.services(&self.key.namespace).values().any(|service| {
                let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
                selector.is_some_and(|selector| !selector.is_empty() && selector.iter().all(has_label))
            })
    }
}

fn has_pre_stop(pod: &Pod, name: &str) -> bool {
    container(pod, name).is_some_and(|(_, spec)| spec.lifecycle.as_ref().is_some_and(|hooks| hooks.pre_stop.is_some()))
}
