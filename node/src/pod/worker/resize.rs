//! Carries one pod through its resizes (see [`crate::pod::resize`]), and reports them in its status.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::condition;
use quorate_api::quota::{Amounts, Side};
use quorate_node_network::events::Level;
use tokio::sync::oneshot;
use tracing::Instrument;

use super::Worker;
use crate::pod::admission::{Refusal, sized_spec};
use crate::pod::memory::after;
use crate::pod::resize::{Change, Inherited, Sizes};
use crate::pod::run::Situation;
use crate::pod::step::Work;

pub(super) const PENDING: &str = "PodResizePending";
pub(super) const IN_PROGRESS: &str = "PodResizeInProgress";
/// How often a deferred resize is checked against the node's free resources.
const DEFERRED_RETRY: Duration = Duration::from_secs(1);
const ERROR_RETRY: Duration = Duration::from_secs(5);

/// The changes that were made, and the sizes that the pod's cgroup has now or the reason of the failure.
type Actuation = (Vec<Change>, Result<Sizes, String>);

#[derive(Debug)]
pub(super) struct Resize {
    allocated: Sizes,
    /// The sum of `allocated` as the status shows it, once it is known.
    total: OnceLock<Option<BTreeMap<String, ApiQuantity>>>,
    /// The generation of the pod in which the allocated sizes were requested.
    generation: Option<i64>,
    /// What each container was created with or updated to.
    actuated: Sizes,
    /// Where that differs from `actuated.pod`.
    inherited: Inherited,
    /// What the pod's cgroup was last sized for.
    cgroup: Sizes,
    /// Why the requested sizes are not allocated.
    pending: Option<Refusal>,
    is_in_progress: bool,
    actuation: Option<oneshot::Receiver<Actuation>>,
    /// Why the last actuation failed, and when it is tried again.
    error: Option<(String, Timestamp)>,
}

impl Resize {
    pub(super) fn retry_at(&mut self) -> Option<&mut Timestamp> {
        self.error.as_mut().map(|(_, at)| at)
    }

    pub(super) fn of(pod: &Pod) -> Self {
        let sizes = Sizes::reported(pod);
        Self {
            allocated: sizes.clone(),
            total: OnceLock::new(),
            generation: pod.metadata.generation,
            actuated: sizes.clone(),
            inherited: Inherited::new(),
            cgroup: sizes,
            pending: None,
            is_in_progress: false,
            actuation: None,
            error: None,
        }
    }

    /// A new container is created with its allocated size.
    pub(super) fn container_starts(&mut self, name: &str) {
        if let Some(size) = self.allocated.containers.get(name) {
            self.actuated.containers.insert(name.to_owned(), size.clone());
            self.inherited.insert(name.to_owned(), self.allocated.pod.clone());
        }
    }

    /// Adds the sizes and, while the pod runs, the resize conditions to a status.
    pub(super) fn report(&self, status: &mut PodStatus, pod: &Pod, is_running: bool, now: Timestamp) {
        let lists = [&mut status.init_container_statuses, &mut status.container_statuses];
        for container in lists.into_iter().flatten().flatten() {
            let allocated = self.allocated.containers.get(&container.name);
            let runs = container.state.as_ref().is_some_and(|state| state.running.is_some());
            container.resources = if runs { self.actuated.containers.get(&container.name) } else { allocated }.cloned();
            container.allocated_resources = allocated.and_then(|size| size.requests.clone());
        }
        status.resources.clone_from(&self.cgroup.pod);
        status.allocated_resources.clone_from(self.total.get_or_init(|| allocated_to(pod)));
        let conditions = status.conditions.get_or_insert_default();
        let old: Vec<PodCondition> =
            conditions.extract_if(.., |condition| [PENDING, IN_PROGRESS].contains(&condition.type_.as_str())).collect();
        let condition = |kind: &str, why: Option<(&str, &String)>, observed_generation| {
            let before = old.iter().find(|old| old.type_ == kind);
            let before = before.map(|before| (&*before.status, before.last_transition_time.as_ref()));
            PodCondition {
                type_: kind.to_owned(),
                status: "True".to_owned(),
                reason: why.map(|(reason, _)| reason.to_owned()),
                message: why.map(|(_, message)| message.clone()),
                last_transition_time: Some(condition::transition_time(before, "True", Time(now))),
                last_probe_time: None,
                observed_generation,
            }
        };
        if let Some(pending) = self.pending.as_ref().filter(|_| is_running) {
            conditions.push(condition(PENDING, Some((&pending.reason, &pending.message)), pod.metadata.generation));
        }
        if self.is_in_progress && is_running {
            let error = self.error.as_ref().map(|(message, _)| ("Error", message));
            conditions.push(condition(IN_PROGRESS, error, self.generation));
        }
    }
}

/// The requests of the whole pod, its overhead included. `pod` has the allocated sizes.
fn allocated_to(pod: &Pod) -> Option<BTreeMap<String, ApiQuantity>> {
    let spec = sized_spec(pod);
    let mut total = Amounts::asked_by(&spec, Side::Requests);
    total.add(&Amounts::read(spec.get("overhead")));
    let shown = total.iter().map(|(name, amount)| (name.to_owned(), ApiQuantity(amount.to_string())));
    (!total.is_empty()).then(|| shown.collect())
}

impl Worker {
    /// Allocates the requested sizes if they fit, and leaves the allocated ones in `pod`: everything else that the node
    /// does for the pod goes by those. Returns when to try again.
    pub(super) fn allocate(&mut self, pod: &mut Pod, now: Timestamp) -> Option<Timestamp> {
        let requested = Sizes::requested(pod);
        if requested == self.resize.allocated || self.ending.is_cancelled() {
            if self.resize.pending.take().is_some() {
                self.shared.taken.lock().withdraw_resize(&self.key.uid);
            }
            self.resize.allocated.apply_to(pod);
            return None;
        }
        let verdict = if self.shared.is_listed() {
            self.shared.taken.lock().resize(&self.key.uid, pod, &self.runner.node)
        } else {
            Err(Refusal { reason: "Deferred".into(), message: "The node is starting".to_owned() })
        };
        let Err(refusal) = verdict else {
            self.runner.events.pod(pod, Level::Normal, "ResizeStarted", "Pod resize started");
            // Downward API volumes may show the sizes.
            self.shown_metadata = None;
            let resize = &mut self.resize;
            (resize.allocated, resize.generation) = (requested, pod.metadata.generation);
            resize.total.take();
            (resize.pending, resize.error, resize.is_in_progress) = (None, None, true);
            return None;
        };
        self.resize.allocated.apply_to(pod);
        let is_deferred = refusal.reason == "Deferred";
        if self.resize.pending.as_ref().is_none_or(|pending| pending.reason != refusal.reason) {
            let message = format!("Pod resize {}: {}", refusal.reason, refusal.message);
            self.runner.events.pod(pod, Level::Warning, format!("Resize{}", refusal.reason), message);
        }
        self.resize.pending = Some(refusal);
        is_deferred.then(|| after(now, DEFERRED_RETRY))
    }

    /// Notes a finished actuation. It is called before the runtime is observed, so that the observation shows its effect.
    pub(super) fn note_actuation(&mut self, pod: &Pod) {
        let Some(Ok((done, outcome))) = self.resize.actuation.as_mut().map(oneshot::Receiver::try_recv) else { return };
        (self.resize.actuation, self.resize.error) = (None, None);
        for change in done {
            self.resize.inherited.insert(change.name.clone(), change.of_pod);
            self.resize.actuated.containers.insert(change.name, change.resources);
        }
        match outcome {
            Ok(sizes) => self.resize.cgroup = sizes,
            Err(message) => {
                self.runner.events.pod(pod, Level::Warning, "ResizeError", format!("Pod resize error: {message}"));
                self.resize.error = Some((message, after(self.runner.env.clock.wall(), ERROR_RETRY)));
            }
        }
    }

    /// Starts to bring the cgroup and the running containers to the allocated sizes. Returns when to try again.
    pub(super) fn actuate(&mut self, at: &Situation, now: Timestamp) -> Option<Timestamp> {
        if self.resize.actuation.is_some() || self.ending.is_cancelled() {
            return None;
        }
        let changes = self.resize.actuated.changes(&self.resize.inherited, &at.pod, &at.observed);
        if changes.is_empty() && self.resize.cgroup == self.resize.allocated {
            self.resize.error = None;
            if std::mem::take(&mut self.resize.is_in_progress) {
                self.runner.events.pod(&at.pod, Level::Normal, "ResizeCompleted", "Pod resize completed");
            }
            return None;
        }
        self.resize.is_in_progress = true;
        let retry_at = self.resize.error.as_ref().map(|(_, at)| *at).filter(|at| *at > now);
        // The pod's cgroup is created together with its volumes.
        if retry_at.is_some() || self.memory.is_busy(&Work::Volumes) {
            return retry_at;
        }
        // A container that is stopped for a resize comes back whatever its exit code, as after a failed probe.
        self.memory
            .unhealthy
            .extend(changes.iter().filter(|change| change.needs_restart).map(|change| change.id.clone()));
        let mut before = Pod::clone(&at.pod);
        self.resize.cgroup.apply_to(&mut before);
        let (sender, receiver) = oneshot::channel();
        self.resize.actuation = Some(receiver);
        let (runner, at, wake, sizes) =
            (self.runner.clone(), at.clone(), self.wake.clone(), self.resize.allocated.clone());
        let work = async move {
            let mut done = Vec::new();
            let outcome = Box::pin(runner.resize(&at, &before, changes, &mut done)).await;
            if sender.send((done, outcome.map(|()| sizes))).is_ok() {
                wake.notify_one();
            }
        };
        self.scope.spawn_until_cancelled("resize", work.in_current_span());
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_allocated_total_is_exact_and_keeps_its_units() {
        let total = |spec| json!(allocated_to(&serde_json::from_value(json!({"spec": spec})).unwrap()));
        let asking = |memory: &str| json!({"name": memory, "resources": {"requests": {"memory": memory}}});
        let whole = json!({"containers": [{"name": "c"}], "resources": {"requests": {"cpu": "4m", "memory": "10m"}}});
        assert_eq!(total(whole), json!({"cpu": "4m", "memory": "10m"}));
        let parts = json!({"containers": [asking("100M"), asking("50M")], "overhead": {"cpu": "250m", "memory": "1M"}});
        assert_eq!(total(parts), json!({"cpu": "250m", "memory": "151M"}));
        assert_eq!(total(json!({"containers": [asking("512Mi"), asking("1536Mi")]})), json!({"memory": "2Gi"}));
        assert_eq!(total(json!({"containers": [{"name": "c"}]})), json!(null));
    }
}
