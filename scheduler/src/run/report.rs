//! What the scheduler tells people of a pod: the PodScheduled condition and events, off the path of the decisions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::condition;
use quorate_env::{Backoff, Clock, Env, Scope};
use quorate_reflector::client::{Client, Error, Request, text};
use quorate_reflector::events::{Event, Queue, Recorder, Severity};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::panics::Suspect;
use crate::api::{PODS, Subject, patch_status};
use crate::pod::{PodInfo, PodKey};

/// Notes that wait to be written; more are dropped, and what they said is said again at the next attempt.
pub(crate) const WAITING: usize = 16_384;
/// Notes that are written at once.
const IN_FLIGHT: usize = 16;
/// How long one write may take.
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// Of one condition. It holds one of the places in flight meanwhile.
const WRITE_ATTEMPTS: u32 = 6;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// An unchanged message is told again at the first attempt after this: pods are tried every five minutes at least.
const REPEAT_AFTER: Duration = Duration::from_secs(240);
/// Pods whose events are counted in a series.
const SERIES_MAX: usize = 4096;

/// Tells people what became of a pod.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    queue: mpsc::Sender<Note>,
    /// The last message of each waiting pod, so that an unchanged one is not written again.
    told: Arc<Mutex<BTreeMap<PodKey, Told>>>,
    clock: Clock,
    recorder: Recorder,
    scope: Scope,
    /// Its task starts with the first panic.
    panics: Arc<OnceLock<Queue>>,
}

#[derive(Clone, Debug)]
struct Told {
    message: String,
    at: Instant,
    /// Its note, until the pod's place in the queue is reached.
    waiting: Option<Box<Note>>,
}

#[derive(Clone, Debug)]
struct Note {
    key: PodKey,
    uid: String,
    resource_version: String,
    /// The profile that reports it.
    scheduler_name: String,
    waits_since: Option<Box<str>>,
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
    AwaitsDevices,
}

struct Writer {
    client: Client,
    reporter: Reporter,
}

impl Reporter {
    pub(crate) fn start(client: &kube::Client, scheduler_name: &str, env: &Env, scope: &Scope) -> Self {
        let (queue, mut inbox) = mpsc::channel(WAITING);
        let client = Client::new(client.clone(), env.clone()).with_timeout(WRITE_LIMIT);
        let instance = format!("{scheduler_name}-{}", env.random.suffix(8));
        let recorder = Recorder::series(client.clone(), scheduler_name, &instance).aggregating(SERIES_MAX);
        let reporter = Self {
            queue,
            told: Arc::default(),
            clock: env.clock.clone(),
            recorder,
            scope: scope.clone(),
            panics: Arc::default(),
        };
        let writer = Writer { client, reporter: reporter.clone() };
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

    pub(super) fn awaits_devices(&self, pod: &PodInfo, node: &str) {
        self.tell(pod, Outcome::AwaitsDevices, format!("waiting for binding conditions for device on node {node}"));
    }

    /// The condition once per message, the event again and again, but not at each attempt.
    pub(super) fn unschedulable(&self, pod: &PodInfo, message: &str) {
        let now = self.clock.now();
        let mut told = self.told();
        let last = told.get(&pod.key);
        let repeated = last.filter(|last| last.message == message);
        if repeated.is_some_and(|last| now < last.at + REPEAT_AFTER || last.waiting.is_some()) {
            return;
        }

        let outcome = if repeated.is_some() { Outcome::StillUnschedulable } else { Outcome::Unschedulable };
        let note = Note::new(pod, outcome, message.to_owned());
        // Each node that joins changes the message of every waiting pod, and a new pod must not queue behind all those.
        let has_place = last.is_some_and(|last| last.waiting.is_some());
        if has_place || self.send(note.clone()) {
            told.insert(pod.key.clone(), Told { message: message.to_owned(), at: now, waiting: Some(Box::new(note)) });
        }
    }

    pub(super) fn panicked(&self, suspect: Suspect) {
        let queue =
            self.panics.get_or_init(|| self.recorder.clone().spawn("events-panics", &self.scope).rate_limited());
        queue.record(suspect.event());
    }

    pub(super) fn has_reported(&self, key: &PodKey) -> bool {
        self.told().contains_key(key)
    }

    fn is_latest(&self, note: &Note) -> bool {
        self.told().get(&note.key).is_some_and(|last| last.message == note.text)
    }

    /// The note that waits writes the condition, or else the pod's next attempt does.
    fn not_written(&self, note: &Note) {
        let mut told = self.told();
        let Some(last) = told.get_mut(&note.key).filter(|last| last.message == note.text) else { return };
        match &mut last.waiting {
            Some(waiting) => waiting.outcome = Outcome::Unschedulable,
            None => drop(told.remove(&note.key)),
        }
    }

    /// The pod is gone: one of the same name is told anew.
    pub(super) fn forget(&self, key: &PodKey) {
        self.told().remove(key);
    }

    fn tell(&self, pod: &PodInfo, outcome: Outcome, text: String) {
        self.send(Note::new(pod, outcome, text));
    }

    /// Returns whether there was a place in the queue.
    fn send(&self, note: Note) -> bool {
        self.queue.try_send(note).inspect_err(|error| tracing::debug!(%error, "a note was dropped")).is_ok()
    }

    /// What is to be written in the place of a queued note. `None` if its pod no longer waits.
    fn latest(&self, queued: Note) -> Option<Note> {
        if !matches!(queued.outcome, Outcome::Unschedulable | Outcome::StillUnschedulable) {
            return Some(queued);
        }
        self.told().get_mut(&queued.key)?.waiting.take().map(|note| *note)
    }
}

impl Note {
    fn new(pod: &PodInfo, outcome: Outcome, text: String) -> Self {
        Self {
            key: pod.key.clone(),
            uid: pod.uid.clone(),
            resource_version: pod.resource_version.clone(),
            scheduler_name: pod.scheduler_name.clone(),
            waits_since: pod.waits_since.clone(),
            outcome,
            text,
        }
    }
}

impl Writer {
    async fn write(&self, queued: Note) {
        let Some(note) = self.reporter.latest(queued) else { return };
        if note.outcome == Outcome::Unschedulable && !self.set_condition(&note).await {
            self.reporter.not_written(&note);
        }
        self.reporter.recorder.publish(event(note)).await;
    }

    /// Returns whether it was written. Node autoscalers wait for it, and the pod's next attempt may be minutes away.
    async fn set_condition(&self, note: &Note) -> bool {
        let env = self.client.env();
        let mut backoff = Backoff::new(RETRY_AFTER, WRITE_LIMIT, env.random.clone());
        let mut version = note.resource_version.clone();
        // The view keeps no generations, and nearly all pending pods are in their first.
        let mut generation = 1;

        for _ in 0..WRITE_ATTEMPTS {
            let mut answer = self.patch_condition(note, &version, generation).await;
            if answer.as_ref().is_ok_and(|pod| generation_of(pod) == generation) {
                return true;
            }
            if answer.as_ref().is_err_and(Error::is_conflict) && self.reporter.is_latest(note) {
                answer = self.client.request(&Request::get(&PODS.path(&note.key.0, &note.key.1))).await;
            }

            match answer {
                Ok(pod) if text(&pod, "/metadata/uid") == note.uid && text(&pod, "/spec/nodeName").is_empty() => {
                    text(&pod, "/metadata/resourceVersion").clone_into(&mut version);
                    generation = generation_of(&pod);
                }
                Err(error) if error.is_transient() => env.clock.sleep(backoff.next_delay()).await,
                Ok(_) | Err(_) => break,
            }

            // With a fresh version, it would overwrite a later message.
            if !self.reporter.is_latest(note) {
                break;
            }
        }
        tracing::debug!(pod = %note.key.1, "the PodScheduled condition could not be written");
        false
    }

    /// The version guards a pod that has been bound since.
    async fn patch_condition(&self, note: &Note, version: &str, generation: i64) -> Result<Value, Error> {
        let now = || self.client.env().clock.wall().round(jiff::Unit::Second).map(|now| now.to_string());
        let since = note.waits_since.as_deref().map_or_else(|| now().unwrap_or_default(), str::to_owned);
        let mut condition = condition::new("PodScheduled", "False", "Unschedulable", &note.text, since);
        condition["lastProbeTime"] = Value::Null;
        condition["observedGeneration"] = json!(generation);

        let patch =
            json!({"metadata": {"uid": note.uid, "resourceVersion": version}, "status": {"conditions": [condition]}});
        patch_status(&self.client, &PODS, &note.key, &patch).await
    }
}

fn generation_of(pod: &Value) -> i64 {
    pod["metadata"]["generation"].as_i64().unwrap_or(1)
}

/// Only `FailedScheduling` repeats, and is counted in a series.
fn event(Note { key, uid, resource_version, scheduler_name, outcome, text, .. }: Note) -> Event {
    let pod = ObjectReference { resource_version: Some(resource_version), ..Subject(PODS, &key, &uid).reference() };
    match outcome {
        Outcome::Scheduled => {
            Event::new(pod, Severity::Normal, "Scheduled", text).action("Binding").reported_by(scheduler_name).unique()
        }
        Outcome::AwaitsDevices => {
            let event = Event::new(pod, Severity::Normal, "BindingConditionsPending", text);
            event.action("Scheduling").reported_by(scheduler_name).unique()
        }
        // A victim may belong to another scheduler.
        Outcome::Preempted => Event::new(pod, Severity::Normal, "Preempted", text).action("Preempting").unique(),
        Outcome::Unschedulable | Outcome::StillUnschedulable => {
            Event::new(pod, Severity::Warning, "FailedScheduling", text)
                .action("Scheduling")
                .reported_by(scheduler_name)
        }
    }
}
