//! The one loop behind all controllers: changes wake keys, keys wait in a queue, passes run side by side.
//!
//! A pass waits until the cache shows what the last pass of the same key wrote, so that a plan never acts on a
//! picture older than its own deeds: that is what keeps a ReplicaSet from creating a pod twice.
//!
//! A panic ends only its pass: the key rests, and its object gets an event.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use quorate_env::contain::{self, Panic};
use quorate_env::{Env, Scope};
use quorate_reflector::client::typed;
use tokio::sync::Notify;
use tracing::Instrument;

use crate::executor::{Executor, Failure, Report, Unsettled};
use crate::grace::Grace;
use crate::informer::{Cache, Change, Write};
use crate::kind::Kind;
use crate::metrics::Metrics;
use crate::pacing::Pacing;
use crate::panics::PanicEvents;
use crate::plan::Plan;
use crate::queue::Queue;
use crate::settings::Settings;

/// Passes of one controller at once.
pub(crate) const PASSES_IN_FLIGHT: usize = 16;
/// How long a pass waits for the cache to show earlier writes before its key makes room for others.
const SHOWN_LIMIT: Duration = Duration::from_secs(10);
/// The delays after a pass that the API was too busy for. Up to as much again is added at random.
const BUSY_DELAY_MIN: Duration = Duration::from_millis(250);
const BUSY_DELAY_MAX: Duration = Duration::from_secs(15);
/// Keys that were throttled together must not return together.
const RETRY_AFTER_JITTER: f64 = 0.2;
/// A key whose plan takes longer than this to compute rests for a multiple of that time, so that a workload with thousands of
/// pods or nodes is planned once for many changes, and takes a bounded share of a processor.
const COSTLY_PLAN: Duration = Duration::from_millis(5);
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(1);
/// How often the queue is looked at when nothing happens.
const IDLE: Duration = Duration::from_secs(60);
/// Plans derive their delays from users' numbers, which may exceed what an `Instant` holds. An early pass is harmless.
const LOOK_AGAIN_MAX: Duration = Duration::from_hours(24);

/// What went wrong with the pods in the last pass: the status says so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodFailure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// What a pass is given beside its key.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    pub(crate) cache: Arc<Cache>,
    pub(crate) now: Timestamp,
    pub(crate) last_failure: Option<PodFailure>,
    /// The last pass of the key has failed, in any way.
    pub(crate) is_retry: bool,
    /// The plan of the last pass was not carried out in full: it has failed, or a part was postponed.
    pub(crate) is_unfinished: bool,
    pub(crate) grace: Grace,
}

/// A pass that could not come to a plan.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PassError {
    message: String,
    retry_after: Duration,
}

impl PassError {
    pub(crate) fn new(cause: impl std::fmt::Display) -> Self {
        Self { message: cause.to_string(), retry_after: Duration::ZERO }
    }
}

impl From<kube::Error> for PassError {
    fn from(error: kube::Error) -> Self {
        Self { retry_after: typed::retry_after(&error).unwrap_or_default(), ..Self::new(error) }
    }
}

/// A module that keeps one aspect of the cluster as its objects ask for.
pub(crate) trait Controller: Send + Sync {
    /// As metrics and logs name it.
    fn name(&self) -> &'static str;
    /// The service account in `kube-system` it acts as.
    fn account(&self) -> &'static str;
    /// As events name it.
    fn component(&self) -> &'static str {
        self.account()
    }
    /// The keys that get a first pass without any change.
    fn initial_keys(&self) -> Vec<ObjectKey> {
        Vec::new()
    }
    /// The keys that the last pass has found to need one.
    fn take_due(&self) -> Vec<ObjectKey> {
        Vec::new()
    }
    /// The object that a key stands for, if there is one.
    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference>;
    /// The keys that a change concerns.
    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey>;
    /// Decide what to do about one key.
    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>>;
}

/// A controller that decides by the cache alone.
#[derive(Debug)]
pub(crate) struct Pure {
    pub(crate) name: &'static str,
    /// What its keys name.
    pub(crate) kind: Kind,
    pub(crate) account: &'static str,
    pub(crate) component: &'static str,
    pub(crate) wakes: fn(&Cache, &Change) -> Vec<ObjectKey>,
    pub(crate) plan: fn(&Pass, &ObjectKey) -> Plan,
}

impl Controller for Pure {
    fn name(&self) -> &'static str {
        self.name
    }

    fn account(&self) -> &'static str {
        self.account
    }

    fn component(&self) -> &'static str {
        self.component
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(self.kind, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        (self.wakes)(cache, change)
    }

    fn pass(&self, pass: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        Box::pin(async move { Ok((self.plan)(&pass, &key)) })
    }
}

/// One controller with its queue.
pub(crate) struct ControllerLoop {
    controller: Box<dyn Controller>,
    executor: Executor,
    panics: PanicEvents,
    queue: Mutex<Queue>,
    pacing: Mutex<Pacing>,
    added: Notify,
    memory: Mutex<BTreeMap<ObjectKey, Memory>>,
    metrics: Metrics,
    env: Env,
}

/// What the last pass of a key left behind.
#[derive(Debug, Default)]
struct Memory {
    pending: Vec<Write>,
    unsettled: Vec<Unsettled>,
    failure: Option<PodFailure>,
    is_unfinished: bool,
}

impl Memory {
    fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.unsettled.is_empty() && self.failure.is_none() && !self.is_unfinished
    }
}

impl std::fmt::Debug for ControllerLoop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControllerLoop").field("controller", &self.controller.name()).finish_non_exhaustive()
    }
}

/// How a pass ended.
enum Ended {
    Well {
        look_again: Option<Duration>,
    },
    Badly(String),
    /// The API was overloaded or failed.
    Busy(String),
    Panicked,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ControllerLoop {
    /// Also starts the task that writes the controller's events.
    pub(crate) fn new(controller: Box<dyn Controller>, settings: &Settings, env: &Env, scope: &Scope) -> Self {
        let client = (settings.client_for)(controller.account());
        let executor = Executor::start(client, settings.client.clone(), controller.component(), env, scope);
        Self {
            panics: PanicEvents::new(settings, controller.component(), env, scope),
            controller,
            executor,
            queue: Mutex::default(),
            pacing: Mutex::default(),
            added: Notify::new(),
            memory: Mutex::default(),
            metrics: settings.metrics.clone(),
            env: env.clone(),
        }
    }

    /// Wakes the keys that a change concerns.
    pub(crate) fn notify(&self, cache: &Cache, change: &Change) {
        // What a quota has refused would wait out a back-off of many minutes after that quota is raised or deleted.
        if let Change::ResourceQuota(delta) = change
            && let (Some(old), Some(namespace)) = (&delta.old, &delta.key.namespace)
            && delta.new.as_ref().is_none_or(|new| new.status.hard != old.status.hard)
        {
            let failing = lock(&self.queue).failing_in(namespace);
            self.add(failing);
        }

        match contain::contain(self.controller.name(), &"wakes", || self.controller.wakes(cache, change)) {
            Ok(keys) => self.add(keys),
            Err(Panic) => {
                let Some((key, changed)) = change.subject() else { return };
                // Of the keys that the change concerns, only the object's own is known.
                if self.controller.subject(cache, key).as_ref() == Some(&changed) {
                    self.add(vec![key.clone()]);
                }
                self.panics.record(changed);
            }
        }
    }

    pub(crate) fn add(&self, keys: Vec<ObjectKey>) {
        if keys.is_empty() {
            return;
        }
        let now = self.env.clock.now();
        let mut queue = lock(&self.queue);
        for key in keys {
            if queue.add(key, now) {
                self.metrics.adds.with_label_values(&[self.controller.name()]).inc();
            }
        }
        self.measure(&queue);
        drop(queue);
        self.added.notify_one();
    }

    fn measure(&self, queue: &Queue) {
        let depth = i64::try_from(queue.len()).unwrap_or(i64::MAX);
        self.metrics.depth.with_label_values(&[self.controller.name()]).set(depth);
    }

    /// Works until the scope is cancelled; starts once the cache is complete.
    pub(crate) async fn work(self: Arc<Self>, cache: Arc<Cache>, grace: Grace, scope: Scope) {
        self.add(self.controller.initial_keys());
        tokio::select! {
            () = scope.cancelled() => return,
            () = cache.listed() => {}
        }
        let mut passes = FuturesUnordered::new();
        loop {
            let next_due = lock(&self.queue).release(self.env.clock.now());
            while passes.len() < PASSES_IN_FLIGHT {
                let Some(key) = self.next_key() else { break };
                let span = tracing::info_span!("sync", controller = self.controller.name(), %key);
                passes.push(self.pass(key, &cache, &grace).instrument(span));
            }
            let wake = next_due.unwrap_or_else(|| self.env.clock.now() + IDLE);
            tokio::select! {
                () = scope.cancelled() => return,
                Some((key, ended)) = passes.next(), if !passes.is_empty() => self.settle(&key, ended),
                () = self.added.notified() => {}
                () = self.env.clock.sleep_until(wake) => {}
            }
        }
    }

    fn next_key(&self) -> Option<ObjectKey> {
        let mut queue = lock(&self.queue);
        let (key, waited) = queue.pop(self.env.clock.now())?;
        self.metrics.queue_duration.with_label_values(&[self.controller.name()]).observe(waited.as_secs_f64());
        self.measure(&queue);
        Some(key)
    }

    async fn pass(&self, key: ObjectKey, cache: &Arc<Cache>, grace: &Grace) -> (ObjectKey, Ended) {
        let mut memory = lock(&self.memory).remove(&key).unwrap_or_default();
        let mut report = Report::default();

        let pass = Box::pin(self.plan_and_execute(&key, cache, grace, &mut memory, &mut report));
        let ended = contain::contain_async(self.controller.name(), &key, pass).await.unwrap_or_else(|Panic| {
            if let Some(subject) = self.controller.subject(cache, &key) {
                self.panics.record(subject);
            }
            Ended::Panicked
        });

        memory.pending.extend(report.pending);
        memory.unsettled.extend(report.unsettled);
        if !memory.is_empty() {
            lock(&self.memory).insert(key.clone(), memory);
        }
        (key, ended)
    }

    async fn plan_and_execute(
        &self,
        key: &ObjectKey,
        cache: &Arc<Cache>,
        grace: &Grace,
        memory: &mut Memory,
        report: &mut Report,
    ) -> Ended {
        let executor = self.executor.for_pass();
        if let Err(why) = self.catch_up(&executor, key, cache, memory).await {
            self.hold(key, *executor.retry_after());
            return Ended::Badly(why);
        }
        let (started, now) = (self.env.clock.now(), self.env.clock.wall());
        let is_retry = lock(&self.queue).failures(key) > 0;
        let last_failure = memory.failure.clone();
        let is_unfinished = std::mem::replace(&mut memory.is_unfinished, true);
        let pass = Pass { cache: Arc::clone(cache), now, last_failure, is_retry, is_unfinished, grace: grace.clone() };
        let mut planning = self.controller.pass(pass, key.clone());
        let at_once = (&mut planning).now_or_never();
        let cost = self.env.clock.now() - started;
        if cost > COSTLY_PLAN {
            lock(&self.queue).hold(key.clone(), started + cost + (cost * REST_FACTOR).min(REST_MAX));
        }
        let planned = match at_once {
            Some(planned) => planned,
            None => planning.await,
        };
        self.add(self.controller.take_due());
        let ended = match planned {
            Ok(plan) => self.execute(&executor, key, plan, memory, report).await,
            Err(error) => {
                self.hold(key, error.retry_after);
                Ended::Badly(error.message)
            }
        };
        let took = (self.env.clock.now() - started).as_secs_f64();
        self.metrics.work_duration.with_label_values(&[self.controller.name()]).observe(took);
        ended
    }

    /// After a failed pass: neither a change nor a deadline starts the next one before the server's Retry-After.
    fn hold(&self, key: &ObjectKey, retry_after: Duration) {
        if !retry_after.is_zero() {
            let until = self.env.clock.now() + self.env.random.jitter(retry_after, RETRY_AFTER_JITTER);
            lock(&self.queue).hold(key.clone(), until);
        }
    }

    /// Waits until every write of the last pass is settled and shown; otherwise the pass has to wait.
    async fn catch_up(
        &self,
        executor: &Executor,
        key: &ObjectKey,
        cache: &Cache,
        memory: &mut Memory,
    ) -> Result<(), String> {
        for unsettled in std::mem::take(&mut memory.unsettled) {
            match executor.settle(unsettled).await {
                Ok(pending) => memory.pending.extend(pending),
                Err(unsettled) => memory.unsettled.push(*unsettled),
            }
        }
        if !memory.unsettled.is_empty() {
            return Err(format!("the fate of {} creations is unknown", memory.unsettled.len()));
        }
        if !memory.pending.is_empty() && quorate_env::bugs::happens("stale-cache") {
            memory.pending.clear();
        }
        let all_shown = async {
            for write in &memory.pending {
                cache.shown(write).await;
            }
        };
        if self.env.clock.timeout(SHOWN_LIMIT, all_shown).await.is_err() {
            for write in std::mem::take(&mut memory.pending) {
                // No watch will show an object that came and went while the watch was interrupted.
                let is_done = cache.shows(&write) || (cache.lacks(&write) && executor.is_gone(&write).await);
                if !is_done {
                    memory.pending.push(write);
                }
            }
        } else {
            memory.pending.clear();
        }
        let Some(write) = memory.pending.first() else { return Ok(()) };
        tracing::warn!(controller = self.controller.name(), %key, ?write, "the watch does not show a write yet");
        Err(format!("the watch does not show {} writes yet", memory.pending.len()))
    }

    async fn execute(
        &self,
        executor: &Executor,
        key: &ObjectKey,
        plan: Plan,
        memory: &mut Memory,
        report: &mut Report,
    ) -> Ended {
        let look_again = plan.look_again.map(|delay| delay.min(LOOK_AGAIN_MAX));
        let has_postponed = self.execute_paced(executor, key, plan, report).await;
        let (failure, ended) = match report.failure.take() {
            None => (None, Ended::Well { look_again }),
            Some(Failure::Moot(why)) => {
                tracing::debug!(controller = self.controller.name(), %key, why, "moot");
                (None, Ended::Well { look_again })
            }
            Some(Failure::Pods { reason, message }) => {
                (Some(PodFailure { reason, message: message.clone() }), Ended::Badly(message))
            }
            Some(busy @ Failure::Busy(_)) => (None, Ended::Busy(busy.to_string())),
            Some(
                other @ (Failure::Conflict(_) | Failure::Taken(_) | Failure::Refused(_) | Failure::FateUnknown(_)),
            ) => (None, Ended::Badly(other.to_string())),
        };
        if matches!(ended, Ended::Badly(_) | Ended::Busy(_)) {
            self.hold(key, *executor.retry_after());
            // A deadline holds however long the back-off after failures has grown.
            if let Some(delay) = look_again {
                lock(&self.queue).add_at(key.clone(), self.env.clock.now() + delay);
            }
        }
        memory.failure = failure;
        memory.is_unfinished = has_postponed || !matches!(ended, Ended::Well { .. });
        ended
    }

    /// Returns whether it has postponed a part of the plan.
    async fn execute_paced(&self, executor: &Executor, key: &ObjectKey, mut plan: Plan, report: &mut Report) -> bool {
        let began = self.env.clock.now();
        let urgent = plan.urgent();
        let postpones = urgent < plan.actions.len() && lock(&self.pacing).postpones(key, urgent > 0, began);
        if postpones {
            plan.actions.truncate(urgent);
        }

        let has_actions = !plan.actions.is_empty();
        executor.execute(plan.actions, report).await;

        let now = self.env.clock.now();
        let due = lock(&self.pacing).passed(key, has_actions.then(|| now - began), postpones, now);
        if let Some(due) = due {
            lock(&self.queue).add_at(key.clone(), due);
        }
        postpones
    }

    fn settle(&self, key: &ObjectKey, ended: Ended) {
        let now = self.env.clock.now();
        let mut queue = lock(&self.queue);
        let is_busy = matches!(ended, Ended::Busy(_));
        match ended {
            Ended::Well { look_again } => {
                queue.done(key, now);
                if let Some(delay) = look_again {
                    queue.add_at(key.clone(), now + delay);
                }
            }
            Ended::Badly(why) | Ended::Busy(why) => {
                let delay = queue.retry(key, now, |delay| {
                    if is_busy {
                        self.env.random.jitter(delay.clamp(BUSY_DELAY_MIN, BUSY_DELAY_MAX), 1.0)
                    } else {
                        delay
                    }
                });
                self.metrics.retries.with_label_values(&[self.controller.name()]).inc();
                tracing::debug!(controller = self.controller.name(), %key, why, ?delay, "will try again");
            }
            Ended::Panicked => {
                // Not even a change starts the next pass earlier: a busy object would fill the log.
                let delay = contain::retry_delay(queue.failures(key));
                queue.hold(key.clone(), now + delay);
                queue.retry(key, now, |_| delay);
                self.metrics.retries.with_label_values(&[self.controller.name()]).inc();
            }
        }
        self.measure(&queue);
    }
}
