//! Telling the API of a pod's status, and events of what its containers wait for.

use std::time::Duration;

use http::header::{ACCEPT, HeaderValue};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition, PodStatus};
use kube::api::{Api, Patch, PatchParams};
use quorate_env::clock::Instant;
use quorate_node_network::events::Level;
use quorate_node_network::outage;
use quorate_reflector::client::typed;
use serde_json::{Value, json};

use super::resize::{IN_PROGRESS, PENDING};
use super::{Desired, Worker};
use crate::connection::seats;
use crate::pod::status::{self, CRASH_LOOP_BACK_OFF};
use crate::pod_spec::field_path;
use crate::pod_spec::origin::is_static;

/// How long the API may take to be told.
const REPORT_LIMIT: Duration = Duration::from_secs(5);
/// A pod that starts without trouble has its first status written after this at the latest …
const GATHER: Duration = Duration::from_secs(1);
/// … or this long after it has its address, which other nodes' network policies need before its containers connect.
const GATHER_WITH_ADDRESS: Duration = Duration::from_millis(10);
/// Conditions that are the node's to set.
pub(super) const OWN_CONDITIONS: [&str; 7] =
    ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled", PENDING, IN_PROGRESS];

/// When the first status of a pod that is starting is due.
#[derive(Debug, Default)]
pub(super) struct FirstReport(Option<Instant>);

impl FirstReport {
    /// How long `shown` may wait for the status after it.
    fn delay(&mut self, shown: &PodStatus, is_simulated: bool, now: Instant) -> Option<Duration> {
        let is_starting = shown.phase.as_deref() == Some("Pending")
            && all(shown).all(|container| waiting_reason(container) == Some("ContainerCreating"));
        let latest = now + if shown.pod_ip.is_some() && !is_simulated { GATHER_WITH_ADDRESS } else { GATHER };
        let due = *self.0.insert(self.0.map_or(latest, |due| due.min(latest)));
        (is_starting && now < due).then(|| due - now)
    }
}

/// When the status of a pod that is stopping is due, if its only news is the generation of the deletion.
#[derive(Debug, Default)]
pub(super) struct LastReport(Option<Instant>);

impl LastReport {
    /// How long `shown` may wait for the status of the pod's end.
    fn delay(&mut self, reported: &PodStatus, shown: &PodStatus, now: Instant) -> Option<Duration> {
        let due = *self.0.get_or_insert(now + GATHER);
        (now < due && !has_news(reported, shown)).then(|| due - now)
    }
}

/// Whether the phase, a condition or a container's state has changed. `reported` may be in the API's form.
fn has_news(reported: &PodStatus, shown: &PodStatus) -> bool {
    let is_known = |own: &PodCondition| {
        reported.conditions.iter().flatten().any(|known| known.type_ == own.type_ && known.status == own.status)
    };
    let state = |own: &ContainerStatus| {
        (own.ready, own.restart_count, own.state.as_ref().is_some_and(|state| state.terminated.is_some()))
    };
    reported.phase != shown.phase
        || !shown.conditions.iter().flatten().all(is_known)
        || all(reported).map(state).ne(all(shown).map(state))
}

impl Worker {
    /// The pod with the status reported last in place of what the watch has shown so far: it may lag behind.
    pub(super) fn effective(&self, pod: &Pod) -> Pod {
        let mut pod = pod.clone();
        let Some(reported) = &self.reported else { return pod };
        let seen = pod.status.take().unwrap_or_default();
        let own = |kind: &str| OWN_CONDITIONS.contains(&kind);
        let conditions = reported.conditions.iter().flatten().filter(|condition| own(&condition.type_));
        let others = seen.conditions.iter().flatten().filter(|condition| !own(&condition.type_));
        let conditions = conditions.chain(others).cloned().collect();
        pod.status = Some(PodStatus {
            conditions: Some(conditions),
            qos_class: seen.qos_class,
            resource_claim_statuses: seen.resource_claim_statuses,
            extended_resource_claim_status: seen.extended_resource_claim_status,
            ..reported.clone()
        });
        pod
    }

    /// Patch the status if it has changed. The error is the time after which to try again.
    pub(super) async fn report(&mut self, desired: &Desired, shown: PodStatus) -> Result<(), Duration> {
        // A node whose certificates are revoked can write nothing.
        if self.shared.is_stopping(&desired.pod) {
            return Ok(());
        }
        if desired.gone || (self.reported.as_ref() == Some(&shown) && !self.drift.needs_write) {
            return Ok(());
        }
        if is_static(&desired.pod) {
            self.shared.pods.set_status(&self.key.uid, shown.clone());
            self.reported = Some(shown);
            return Ok(());
        }
        // The write would only delay the pod's work. The first list of pods wakes this worker.
        if self.shared.is_offline() {
            return if desired.leave.is_some() { Ok(()) } else { Err(super::SYNC_PERIOD) };
        }
        let now = self.runner.env.clock.now();
        if let Some(until) = self.throttled_until.filter(|until| now < *until) {
            return Err(until - now);
        }
        let is_first = self.reported.as_ref().is_none_or(|reported| reported.start_time.is_none());
        let delay = self.first_report.delay(&shown, self.shared.fleet_turns.is_some(), now);
        if let Some(delay) = delay.filter(|_| is_first && !self.memory.busy.is_empty()) {
            return Err(delay);
        }
        let is_stopping = desired.pod.metadata.deletion_timestamp.is_some() && !self.memory.busy.is_empty();
        let reported = self.reported.as_ref().filter(|_| is_stopping && !self.drift.needs_write);
        if let Some(delay) = reported.and_then(|reported| self.last_report.delay(reported, &shown, now)) {
            return Err(delay);
        }
        let api: Api<Pod> = Api::namespaced(self.runner.client.clone(), &self.key.namespace);
        let patch = self.patch(&shown);
        // The pod's work waits for it.
        let written = patch_status(&self.runner.client, api.resource_url(), &self.key.name, patch);
        let Ok(written) = seats::timeout(&self.runner.env.clock, REPORT_LIMIT, Box::pin(written)).await else {
            tracing::debug!(pod = %self.key.described(), "the API does not take the status");
            self.drift.unanswered_at = Some(self.runner.env.clock.wall());
            return Err(self.retry_delay());
        };
        match written {
            Ok(stored) => {
                self.report_failures = 0;
                self.drift.written(&stored);
                let before = self.reported.as_ref().or(desired.pod.status.as_ref());
                self.shared.pods.counters().count_terminations(before, &shown);
                self.reported = Some(shown);
                Ok(())
            }
            // The object is gone, or another pod has its name: the watch will tell.
            Err(kube::Error::Api(answer)) if answer.is_not_found() => {
                self.reported = Some(shown);
                Ok(())
            }
            Err(kube::Error::Api(answer))
                if (answer.is_conflict() || answer.is_invalid()) && self.runner.is_replaced(&self.key).await =>
            {
                self.reported = Some(shown);
                Ok(())
            }
            Err(error) => {
                if !matches!(&error, kube::Error::Api(answer) if answer.code < 500) {
                    self.drift.unanswered_at = Some(self.runner.env.clock.wall());
                }
                // The Node authorizer refuses the status of a pod that has just been deleted.
                let is_deleted = matches!(&error, kube::Error::Api(answer) if answer.is_forbidden())
                    && desired.pod.metadata.deletion_timestamp.is_some();
                if !is_deleted && !outage::explains(&error) && !outage::is_shed(&error) {
                    tracing::warn!(pod = %self.key.described(), %error, "status not written");
                }
                let (own, env) = (self.retry_delay(), &self.runner.env);
                self.throttled_until = typed::retry_after(&error).map(|requested| env.clock.now() + requested);
                Err(typed::backoff(&error, own, &env.random))
            }
        }
    }

    fn retry_delay(&mut self) -> Duration {
        let delay = outage::write_delay(self.report_failures, &self.runner.env.random);
        self.report_failures = self.report_failures.saturating_add(1);
        delay
    }

    /// Only what the node owns; a uid that does not fit makes the API refuse it.
    fn patch(&self, shown: &PodStatus) -> Value {
        let mut status = json!(shown);
        let conditions = shown.conditions.iter().flatten();
        let disrupted = self.memory.verdict.as_ref().is_some_and(|verdict| verdict.disruption.is_some());
        let ours = |kind: &str| OWN_CONDITIONS.contains(&kind) || (disrupted && kind == status::DISRUPTION_TARGET);
        let own = conditions.filter(|condition| ours(&condition.type_)).map(|condition| {
            let mut value = json!(condition);
            for key in ["reason", "message"] {
                // A merge by type keeps what is not named.
                if value.get(key).is_none() {
                    value[key] = Value::Null;
                }
            }
            value
        });
        let has = |status: &PodStatus, kind: &str| status.conditions.iter().flatten().any(|own| own.type_ == kind);
        // A write that timed out may have arrived, so the API's own view counts too.
        let watched = self.desired.borrow().pod.clone();
        let was_set = |kind: &str| self.reported.iter().chain(&watched.status).any(|status| has(status, kind));
        let ended = [PENDING, IN_PROGRESS].into_iter().filter(|kind| was_set(kind) && !has(shown, kind));
        status["conditions"] = own.chain(ended.map(|kind| json!({"type": kind, "$patch": "delete"}))).collect();
        // Merged by address, they would stand beside those of an earlier sandbox, whoever reported them.
        for key in ["podIPs", "hostIPs"] {
            if let Some(list) = status[key].as_array_mut() {
                list.push(json!({"$patch": "replace"}));
            }
        }
        json!({"metadata": {"uid": self.key.uid}, "status": status})
    }

    /// Events for containers that have begun to wait.
    pub(super) fn tell(&mut self, pod: &Pod, shown: &PodStatus) {
        for container in all(shown) {
            let Some(reason) = waiting_reason(container) else { continue };
            let before = all(&self.shown).find(|before| before.name == container.name).and_then(waiting_reason);
            if before == Some(reason) {
                continue;
            }
            let field = field_path(pod, &container.name);
            let events = &self.runner.events;
            if reason == CRASH_LOOP_BACK_OFF {
                let text =
                    format!("Back-off restarting failed container {} in pod {}", container.name, self.key.described());
                events.container(pod, &field, Level::Warning, "BackOff", text);
            } else if reason == "ImagePullBackOff" {
                let text = format!("Back-off pulling image \"{}\"", container.image);
                events.container(pod, &field, Level::Normal, "BackOff", text);
                events.container(pod, &field, Level::Warning, "Failed", "Error: ImagePullBackOff");
            }
        }
        self.shown = shown.clone();
    }
}

async fn patch_status(client: &kube::Client, pods: &str, name: &str, patch: Value) -> Result<Pod, kube::Error> {
    let request = kube::core::Request::new(pods).patch_subresource(
        "status",
        name,
        &PatchParams::default(),
        &Patch::Strategic(patch),
    );
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json;drop=metadata.managedFields"));
    client.request(request).await
}

fn all(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().flatten().chain(status.container_statuses.iter().flatten())
}

fn waiting_reason(container: &ContainerStatus) -> Option<&str> {
    container.state.as_ref()?.waiting.as_ref()?.reason.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(generation: i64, ready: &str, state: &str) -> PodStatus {
        let container =
            json!({"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": {state: {}}});
        let conditions = json!([{"type": "Ready", "status": ready, "observedGeneration": generation}]);
        let status = json!({
            "phase": "Running", "observedGeneration": generation, "conditions": conditions, "containerStatuses": [container],
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn only_the_generation_of_a_deletion_waits_for_the_end_of_the_pod() {
        let now = quorate_env::Clock::real().now();
        let reported = status(1, "True", "running");
        let mut last = LastReport::default();

        assert_eq!(last.delay(&reported, &status(2, "True", "running"), now), Some(GATHER));
        assert_eq!(last.delay(&reported, &status(2, "False", "running"), now), None);
        assert_eq!(last.delay(&reported, &status(2, "True", "terminated"), now), None);
        assert_eq!(last.delay(&reported, &status(2, "True", "running"), now + GATHER), None);
    }
}
