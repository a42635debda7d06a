//! What the scheduler tells people of a pod: the PodScheduled condition and events, off the path of the decisions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::{Event, EventType, Recorder};
use quorate_env::{Clock, Env, Scope};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::pod::{PodInfo, PodKey};

/// Notes that wait to be written; more are dropped, and what they said is said again at the next attempt.
pub const WAITING: usize = 16_384;
/// Notes that are written at once.
const IN_FLIGHT: usize = 16;
/// How long one write may take.
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// An unchanged message is told again at the first attempt after this: pods are tried every five minutes at least.
const REPEAT_AFTER: Duration = Duration::from_secs(240);
/// Pods whose last message is remembered, so that an unchanged one is not told again.
const REMEMBERED: usize = 4096;

/// Tells people what became of a pod.
#[derive(Clone, Debug)]
pub struct Reporter {
    queue: mpsc::Sender<Note>,
    told: Arc<Mutex<BTreeMap<PodKey, Told>>>,
    clock: Clock,
}

#[derive(Clone, Debug)]
struct Told {
    message: String,
    at: Instant,
}

#[derive(Clone, Debug)]
struct Note {
    key: PodKey,
    uid: String,
    resource_version: String,
    /// The profile that reports it.
    scheduler_name: String,
    outcome: Outcome,
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Scheduled,
    Unschedulable,
    /// For the same reason as before. Events are forgotten after a while.
    StillUnschedulable,
    Preempted,
}

struct Writer {
    client: kube::Client,
    identity: kube::runtime::events::Reporter,
    /// Of pending pods, by uid. Each has its own: a recorder scans all its recent events whenever it publishes one.
    recorders: Mutex<BTreeMap<String, Recorder>>,
    env: Env,
    reporter: Reporter,
}

impl Reporter {
    pub fn start(client: &kube::Client, scheduler_name: &str, env: &Env, scope: &Scope) -> Self {
        let (queue, mut inbox) = mpsc::channel(WAITING);
        let reporter = Self { queue, told: Arc::default(), clock: env.clock.clone() };
        let identity = kube::runtime::events::Reporter {
            controller: scheduler_name.to_owned(),
            instance: Some(format!("{scheduler_name}-{}", env.random.suffix(8))),
        };
        let writer = Writer {
            client: client.clone(),
            identity,
            recorders: Mutex::default(),
            env: env.clone(),
            reporter: reporter.clone(),
        };
        scope.spawn_until_cancelled("scheduler-notes", async move {
            let notes = futures::stream::poll_fn(move |context| inbox.poll_recv(context));
            notes.for_each_concurrent(IN_FLIGHT, |note| writer.write(note)).await;
        });
        reporter
    }

    fn told(&self) -> MutexGuard<'_, BTreeMap<PodKey, Told>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn scheduled(&self, pod: &PodInfo, node: &str) {
        self.told().remove(&pod.key);
        let text = format!("Successfully assigned {}/{} to {node}", pod.namespace(), pod.key.1);
        self.tell(pod, Outcome::Scheduled, text);
    }

    pub(super) fn preempted(&self, victim: &PodInfo, preemptor: &PodInfo) {
        let text = format!("Preempted by pod {} on node {}", preemptor.uid, victim.node_name);
        self.tell(victim, Outcome::Preempted, text);
    }

    /// The condition once per message, the event again and again, but not at each attempt.
    pub(super) fn unschedulable(&self, pod: &PodInfo, message: &str) {
        let now = self.clock.now();
        let last = self.told().get(&pod.key).filter(|last| last.message == message).map(|last| last.at);
        if last.is_some_and(|at| now < at + REPEAT_AFTER) {
            return;
        }
        let outcome = if last.is_some() { Outcome::StillUnschedulable } else { Outcome::Unschedulable };
        if self.tell(pod, outcome, message.to_owned()) {
            let mut told = self.told();
            if told.len() >= REMEMBERED {
                told.clear();
            }
            told.insert(pod.key.clone(), Told { message: message.to_owned(), at: now });
        }
    }

    /// The pod is gone: one of the same name is told anew.
    pub(super) fn forget(&self, key: &PodKey) {
        self.told().remove(key);
    }

    fn tell(&self, pod: &PodInfo, outcome: Outcome, text: String) -> bool {
        let (key, uid, resource_version) = (pod.key.clone(), pod.uid.clone(), pod.resource_version.clone());
        let scheduler_name = pod.scheduler_name.clone();
        let queued = self.queue.try_send(Note { key, uid, resource_version, scheduler_name, outcome, text });
        if let Err(error) = &queued {
            tracing::debug!(pod = %pod.key.1, %error, "a note was dropped");
        }
        queued.is_ok()
    }
}

impl Writer {
    async fn write(&self, note: Note) {
        if note.outcome == Outcome::Unschedulable && !self.set_condition(&note).await {
            self.reporter.forget(&note.key);
        }
        let published = self.env.clock.timeout(WRITE_LIMIT, self.publish(&note)).await;
        if !matches!(published, Ok(Ok(()))) {
            tracing::debug!(pod = %note.key.1, ?published, "an event could not be written");
        }
    }

    /// Returns whether it was written. The view keeps no generations, and nearly all pending pods are in their first; for the
    /// others the condition is written once more.
    async fn set_condition(&self, note: &Note) -> bool {
        let Some(stored) = self.patch_condition(note, &note.resource_version, 1).await else {
            tracing::debug!(pod = %note.key.1, "the PodScheduled condition could not be written");
            return false;
        };
        match (stored.metadata.generation, stored.metadata.resource_version) {
            (Some(generation @ 2..), Some(version)) => self.patch_condition(note, &version, generation).await.is_some(),
            _ => true,
        }
    }

    /// The version guards a pod that has been bound since.
    async fn patch_condition(&self, note: &Note, version: &str, generation: i64) -> Option<Pod> {
        let now = self.env.clock.wall().round(jiff::Unit::Second).map(|now| now.to_string()).unwrap_or_default();
        let condition = json!({
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": note.text,
            "lastProbeTime": null, "lastTransitionTime": now, "observedGeneration": generation,
        });
        let patch =
            json!({"metadata": {"uid": note.uid, "resourceVersion": version}, "status": {"conditions": [condition]}});
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &note.key.0);
        let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
        self.env.clock.timeout(WRITE_LIMIT, api.patch_status(&note.key.1, &params, &patch)).await.ok()?.ok()
    }

    async fn publish(&self, note: &Note) -> Result<(), kube::Error> {
        let (type_, reason, action) = match note.outcome {
            Outcome::Scheduled => (EventType::Normal, "Scheduled", "Binding"),
            Outcome::Preempted => (EventType::Normal, "Preempted", "Preempting"),
            Outcome::Unschedulable | Outcome::StillUnschedulable => {
                (EventType::Warning, "FailedScheduling", "Scheduling")
            }
        };
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: Some(note.text.clone()),
            action: action.to_owned(),
            secondary: None,
        };
        let subject = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            name: Some(note.key.1.clone()),
            namespace: Some(note.key.0.clone()),
            uid: Some(note.uid.clone()),
            resource_version: Some(note.resource_version.clone()),
            ..ObjectReference::default()
        };
        self.recorder(note).publish(&event, &subject).await
    }

    /// Only `FailedScheduling` repeats, and is counted in a series.
    fn recorder(&self, note: &Note) -> Recorder {
        let mut identity = self.identity.clone();
        // A victim may belong to another scheduler.
        if note.outcome != Outcome::Preempted {
            identity.controller.clone_from(&note.scheduler_name);
        }
        let new = || Recorder::new(self.client.clone(), identity);
        let mut recorders = self.recorders.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(note.outcome, Outcome::Scheduled | Outcome::Preempted) {
            return recorders.remove(&note.uid).unwrap_or_else(new);
        }
        if recorders.len() >= REMEMBERED {
            recorders.clear();
        }
        recorders.entry(note.uid.clone()).or_insert_with(new).clone()
    }
}
