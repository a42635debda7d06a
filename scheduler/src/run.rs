//! The loop: one closed list of changes, one owner of view and queue, bindings in flight beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_env::contain::{contain, contain_async, retry_delay};
use quorate_env::{Env, Scope};
use quorate_reflector::client::Client;
use serde_json::Value;
use tokio::sync::mpsc;
use tracing::Instrument;

use crate::filter::{self, Filter, FilterSet};
use crate::link::Link;
use crate::metrics::Metrics;
use crate::node::NodeInfo;
use crate::pod::{PodInfo, PodKey};
use crate::profile::{self, Profile};
use crate::queue::{INITIAL_BACKOFF, Queue};
use crate::schedule::{Decision, Diagnosis, schedule};
use crate::storage::Kind;
use crate::view::{Claim, OwnerKind, Source, View};

mod bind;
mod devices;
mod gang;
mod loss;
mod observe;
mod panics;
mod preempt;
mod report;
mod requests;
mod standby;
mod tenancy;
#[cfg(test)]
mod tests;
mod timing;
mod volumes;
mod why;

use bind::Outcome;
pub use loss::{Loss, loss};
use observe::Input;
use panics::{COMPONENT, Held, Suspect};
use report::Reporter;
use requests::Requests;
use standby::Observer;
pub use standby::Standby;
use tenancy::Tenancy;
use timing::Timing;
pub(crate) use why::snapshot;
pub use why::{WhyError, feasible_nodes, why};

/// Bindings that may be on their way at once; more wait in the queue.
pub(crate) const BINDINGS_IN_FLIGHT: usize = 64;
/// Pods assumed to stand on a node before the watch has confirmed it.
pub(crate) const ASSUMED_LIMIT: usize = 4096;
/// Changes that wait for the loop; the watches wait when it is full.
const CHANGES: usize = 1024;
/// Decisions before the loop looks at what has changed meanwhile.
const DECISIONS_PER_TURN: usize = 64;
/// How often the queue is looked at when nothing happens.
const IDLE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct Settings {
    /// Acts as `system:kube-scheduler`.
    pub client: kube::Client,
    /// Names this scheduler in events. Without profiles, it schedules the pods of this `spec.schedulerName`.
    pub scheduler_name: String,
    pub metrics: Metrics,
    /// Whose pods are scheduled, and how.
    pub profiles: Vec<Profile>,
    /// Decide on a thread of its own, so that no decision delays a request of the API. Needs a multi-threaded runtime.
    pub own_thread: bool,
    /// To the controllers of quota pools and reservations, if they run in this process.
    pub link: Option<Link>,
}

impl Settings {
    /// The default scheduler, with the default scores.
    pub fn new(client: kube::Client, metrics: Metrics) -> Self {
        let scheduler_name = profile::DEFAULT_NAME.to_owned();
        Self { client, scheduler_name, metrics, profiles: Vec::new(), own_thread: false, link: None }
    }
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("scheduler_name", &self.scheduler_name).finish_non_exhaustive()
    }
}

/// Everything that makes the loop turn.
#[derive(Debug)]
pub(crate) enum Change {
    Node(Box<NodeInfo>),
    Pod(Box<PodInfo>),
    Namespace(String, BTreeMap<String, String>),
    /// With its selector.
    Service(PodKey, Option<Value>),
    Owner(OwnerKind, PodKey, Option<Value>),
    Claim(PodKey, Claim),
    /// A storage class, and whether its claims wait for their first pod.
    Class(String, bool),
    Gone(Source, PodKey),
    /// A source has been read to its end: what the list did not name is gone.
    Listed(Source, Vec<PodKey>),
}

/// How a binding ended.
struct Bound {
    pod: PodInfo,
    attempts: u32,
    node: String,
    outcome: Outcome,
}

/// How work beside the loop ended.
enum Done {
    Bound(Box<Bound>),
    Written(Box<volumes::Written>),
    /// The dry run of a preemptor's binding.
    Tried(Box<preempt::Preemption>, Result<(), String>),
    Preempted(Option<Box<preempt::Failed>>),
    Gang(gang::Settled),
    /// A claim was allocated ahead of its binding, or deallocated.
    Allocated(Option<Box<devices::Refusal>>),
}

/// Schedules until the scope is cancelled. Without a standby it begins with lists.
///
/// Pass a standby only once [`Standby::progress`] has passed every write of earlier leaders. The profiles and metrics stay
/// those of [`Standby::start`].
pub fn run(settings: Settings, standby: Option<Standby>, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let warm = match standby {
            Some(standby) => standby.take_over().await,
            None => None,
        };
        if !settings.own_thread {
            return run_loop(warm, settings, env, scope).await;
        }

        // Watches and requests are spawned, so they stay on the runtime's workers.
        let runtime = tokio::runtime::Handle::current();
        quorate_env::blocking(move || runtime.block_on(run_loop(warm, settings, env, scope))).await;
    })
}

/// Runs the loop on one view after the other: see [`panics`].
fn run_loop(warm: Option<Observer>, settings: Settings, env: Env, scope: Scope) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut tasks = scope.child("view");
        let mut observer = match warm {
            Some(observer) => observer.acting_by(settings.clone(), &tasks),
            None => Observer::start(settings.clone(), &env, &tasks),
        };

        let mut unexplained = 0_u32;
        loop {
            let outcome = contain_async(COMPONENT, &(), Box::pin(serve(&mut observer, &env, &tasks))).await;
            tasks.cancel();
            let Scheduler { suspect, held, .. } = observer.scheduler;
            if let Some(suspect) = &suspect {
                tracing::error!(key = ?suspect.key, object = suspect.reference.name, "holding the cause of a panic");
                suspect.hold(&held);
            } else if outcome.is_err() {
                scope.token().run_until_cancelled(env.clock.sleep(retry_delay(unexplained))).await;
                unexplained = unexplained.saturating_add(1);
            }
            if scope.is_cancelled() {
                return;
            }

            tasks = scope.child("view");
            observer = Observer::holding(held, settings.clone(), &env, &tasks);
            if let Some(suspect) = suspect {
                observer.scheduler.reporter.panicked(suspect);
            }
        }
    })
}

/// Returns when the scope is cancelled, or the view has to be listed again.
async fn serve(Observer { scheduler, inbox, .. }: &mut Observer, env: &Env, scope: &Scope) {
    scheduler.receive_waiting(inbox);
    let mut bindings = Requests::new(scope.clone());
    loop {
        bindings.extend(scheduler.review_waiting(BINDINGS_IN_FLIGHT.saturating_sub(bindings.len())));
        bindings.extend(scheduler.review_gangs());
        bindings.extend(scheduler.review_devices(BINDINGS_IN_FLIGHT.saturating_sub(bindings.len())));
        scheduler.held.workloads.release_due();
        let next_release = scheduler.queue.release(env.clock.now());
        let mut decisions = 0;
        while decisions < DECISIONS_PER_TURN && scheduler.may_decide(bindings.len()) {
            bindings.extend(scheduler.decide());
            scheduler.suspect = None;
            decisions += 1;
        }
        bindings.extend(scheduler.tenancy.take_answer());
        scheduler.count_queue();
        let idle = env.clock.now() + IDLE;
        let wake = next_release.map_or(idle, |next| next.min(idle));
        let more = scheduler.may_decide(bindings.len());
        // Only a list brings those objects back. It waits for a quiet moment, so that retries starve no pod.
        if !more && bindings.len() == 0 && scheduler.is_listed() && !scheduler.held.objects.release_due().is_empty() {
            return;
        }
        tokio::select! {
            () = scope.cancelled() => return,
            Some(input) = inbox.recv() => {
                scheduler.receive(input);
                scheduler.receive_waiting(inbox);
            }
            Some(done) = bindings.next() => match done {
                Done::Bound(bound) => scheduler.settle(*bound),
                Done::Tried(preemption, outcome) => bindings.extend(scheduler.settle_dry_run(*preemption, outcome)),
                Done::Preempted(Some(failed)) => scheduler.settle_preemption(*failed),
                Done::Allocated(Some(refusal)) => scheduler.settle_allocation(*refusal),
                Done::Preempted(None) | Done::Allocated(None) => {}
                Done::Gang(settled) => scheduler.settle_gang(settled),
                Done::Written(written) => scheduler.settle_writes(*written),
            },
            () = scheduler.tenancy.changed() => scheduler.sync_tenancy(),
            () = tokio::task::yield_now(), if more => {}
            () = env.clock.sleep_until(wake) => {}
        }
    }
}

struct Scheduler {
    client: Client,
    metrics: Metrics,
    timing: Timing,
    env: Env,
    reporter: Reporter,
    view: View,
    queue: Queue,
    /// Pending pods of ours, as last seen.
    pending: BTreeMap<PodKey, PodInfo>,
    /// Placed in the view ahead of the watch: key → uid. Such a placement stands until the watch shows the pod with a
    /// node, or gone, or the API has said that the binding was not carried out.
    assumed: BTreeMap<PodKey, String>,
    /// Sources that have been read to their end once.
    listed: BTreeSet<Source>,
    /// Kinds of storage objects that have not been read to their end.
    unlisted: BTreeSet<Kind>,
    /// Assumed pods whose claims are being bound; bounded by [`ASSUMED_LIMIT`].
    waiting: BTreeMap<PodKey, volumes::Waiting>,
    awaits_budgets: bool,
    devices: devices::DeviceState,
    profiles: Vec<Profile>,
    gangs: gang::Gangs,
    /// The number of decisions so far.
    sequence: u64,
    tenancy: Tenancy,
    held: Arc<Held>,
    /// Set only during the work for it, so that it remains after a panic in that work.
    suspect: Option<Suspect>,
}

impl Scheduler {
    fn new(settings: Settings, env: Env, scope: &Scope) -> Self {
        let Settings { client, scheduler_name, metrics, mut profiles, link, .. } = settings;
        let reporter = Reporter::start(&client, &scheduler_name, &env, scope);
        if profiles.is_empty() {
            profiles.push(Profile { name: scheduler_name, ..Profile::default() });
        }
        Self {
            profiles,
            reporter,
            held: Held::new(&env.clock),
            suspect: None,
            client: Client::new(client, env.clone()),
            timing: Timing::new(metrics.clone(), env.clock.clone()),
            metrics,
            env,
            view: View::default(),
            queue: Queue::default(),
            pending: BTreeMap::new(),
            assumed: BTreeMap::new(),
            listed: BTreeSet::new(),
            unlisted: BTreeSet::new(),
            waiting: BTreeMap::new(),
            awaits_budgets: false,
            devices: devices::DeviceState::default(),
            gangs: gang::Gangs::default(),
            sequence: 0,
            tenancy: Tenancy::new(link.as_ref()),
        }
    }

    /// Deciding on half a picture would send every pod to the first node seen.
    fn may_decide(&self, in_flight: usize) -> bool {
        self.queue.has_active()
            && in_flight < BINDINGS_IN_FLIGHT
            && self.assumed.len() < ASSUMED_LIMIT
            && self.is_listed()
            && self.tenancy.is_listed()
    }

    fn profile(&self, pod: &PodInfo) -> Option<&Profile> {
        self.profiles.iter().find(|profile| profile.name == pod.scheduler_name)
    }

    fn is_ours(&self, pod: &PodInfo) -> bool {
        self.profile(pod).is_some()
    }

    fn choose(&self, pod: &PodInfo) -> Decision {
        schedule(self.profile(pod).unwrap_or(&profile::DEFAULT), &self.view, pod, self.sequence)
    }

    fn await_lists(&mut self) {
        (self.unlisted, self.awaits_budgets) = (Kind::ALL.into(), true);
        self.devices.unlisted = crate::devices::Kind::ALL.into();
    }

    fn is_listed(&self) -> bool {
        self.listed.len() == Source::ALL.len()
            && self.unlisted.is_empty()
            && !self.awaits_budgets
            && self.devices.unlisted.is_empty()
    }

    fn wake(&mut self, rules: FilterSet) {
        self.queue.wake(rules, self.env.clock.now());
    }

    fn receive(&mut self, mut input: Input) {
        self.suspect = input.suspect.take();
        if input.has_panicked
            && let Some(suspect) = self.suspect.take()
        {
            self.reporter.panicked(suspect);
        }
        self.absorb(input);
        self.suspect = None;
    }

    fn receive_waiting(&mut self, inbox: &mut mpsc::Receiver<Input>) {
        for _ in 0..CHANGES {
            let Ok(input) = inbox.try_recv() else { break };
            self.receive(input);
        }
    }

    fn learn(&mut self, change: Change) {
        match change {
            Change::Node(node) => {
                self.wake_for_node(&node);
                self.view.put_node(*node);
            }
            Change::Pod(pod) => self.learn_pod(*pod),
            Change::Namespace(name, labels) => {
                if self.view.put_namespace(&name, labels) {
                    self.wake(FilterSet::new(&[Filter::InterPod]));
                }
            }
            Change::Service(key, selector) => self.view.put_service(key, selector.as_ref()),
            Change::Owner(kind, key, selector) => self.view.put_owner(kind, key, selector.as_ref()),
            Change::Claim(key, claim) => {
                if self.view.put_claim(key, claim) {
                    self.wake(FilterSet::new(&[Filter::Volumes]));
                }
            }
            Change::Class(name, waits) => {
                if self.view.put_class(&name, waits) {
                    self.wake(FilterSet::new(&[Filter::Volumes]));
                }
            }
            Change::Gone(source, key) => self.forget(source, &key),
            Change::Listed(source, keys) => {
                let listed: BTreeSet<PodKey> = keys.into_iter().collect();
                let mut known = self.view.keys(source);
                if source == Source::Pods {
                    known.extend(self.pending.keys().chain(self.gangs.pods()).cloned());
                }
                for key in known.iter().filter(|key| !listed.contains(*key)) {
                    self.forget(source, key);
                }
                self.listed.insert(source);
            }
        }
    }

    /// The view still has the node's former state.
    fn wake_for_node(&mut self, node: &NodeInfo) {
        let Some(old) = self.view.node(&node.name) else { return self.wake(FilterSet::ALL) };
        let turned = FilterSet::turned_by(&old.node, node);

        // A pod that waits for room on this node may now have to preempt on another.
        if turned != FilterSet::default() && self.view.preemption.nominated(&node.name).next().is_some() {
            return self.wake(FilterSet::ALL);
        }

        let is_concerned = |key: &PodKey| self.pending.get(key).is_none_or(|pod| filter::may_depend_on(pod, node));
        self.queue.wake_if(turned, self.env.clock.now(), is_concerned);

        // The node's pods may now stand in another domain, where they keep others away by their own rules.
        if old.node.labels != node.labels {
            self.wake(FilterSet::NEIGHBOURS);
        }
    }

    fn forget(&mut self, source: Source, key: &PodKey) {
        match source {
            Source::Nodes => {
                self.view.remove_node(&key.1);
                // The emptiest domain may have gone with it.
                self.wake(FilterSet::NEIGHBOURS);
            }
            Source::Pods => self.forget_pod(key),
            Source::Namespaces => self.view.remove_namespace(&key.1),
            Source::Services => self.view.remove_service(key),
            Source::Claims => self.view.remove_claim(key),
            Source::Classes => {
                self.view.put_class(&key.1, false);
            }
            Source::Owners(kind) => self.view.remove_owner(kind, key),
        }
    }

    fn learn_pod(&mut self, pod: PodInfo) {
        let known = self.view.placed(&pod.key).or_else(|| self.pending.get(&pod.key));
        // Another pod of the same name: what the old one held is free.
        if known.is_some_and(|known| known.uid != pod.uid) {
            self.forget_pod(&pod.key);
        }
        if !pod.node_name.is_empty() {
            return self.learn_placed(pod);
        }
        let is_gated = pod.gated || pod.awaits_generated_claims();
        let ours = self.is_ours(&pod) && !is_gated && !pod.finished && !pod.deleting;
        let assumed = self.assumed.contains_key(&pod.key);
        // No pod loses its node: this was told before the binding.
        if self.view.placed(&pod.key).is_some() && !assumed {
            return;
        }
        if !ours {
            // A pool also holds room for the pods of other schedulers.
            if !self.tenancy.is_promised(&pod.key) {
                self.withdraw_nomination(&pod.key);
            }
            self.pending.remove(&pod.key);
            self.queue.forget(&pod.key);
            self.timing.forget(&pod.key);
            return;
        }
        let (key, priority) = (pod.key.clone(), pod.priority);
        let old = self.pending.insert(key.clone(), pod);
        // Our own status patches come back as changes: they must not wake the pod.
        let changed = old.is_none_or(|old| !self.pending[&key].asks_as(&old));
        if changed && !assumed {
            self.timing.queued(&key);
            self.queue.put(key, priority);
        }
    }

    fn learn_placed(&mut self, pod: PodInfo) {
        self.withdraw_nomination(&pod.key);
        let confirmed = self.assumed.remove(&pod.key).is_some();
        // The watch may confirm a binding before its response has come, which then still needs the times.
        if self.pending.remove(&pod.key).is_some() && !confirmed {
            self.timing.forget(&pod.key);
        }
        self.queue.forget(&pod.key);
        let turned = match self.view.placed(&pod.key) {
            Some(_) if pod.finished => FilterSet::FREED,
            Some(old) if !confirmed => turned_by(old, &pod),
            Some(_) => FilterSet::NEIGHBOURS,
            None if pod.finished => FilterSet::default(),
            None => FilterSet::NEIGHBOURS,
        };
        if pod.finished && self.view.placed(&pod.key).is_some() {
            self.wake_for_claims_of(&pod);
        }
        self.view.put_pod(pod);
        self.wake(turned);
    }

    fn forget_pod(&mut self, key: &PodKey) {
        self.pending.remove(key);
        self.assumed.remove(key);
        self.queue.forget(key);
        self.reporter.forget(key);
        self.timing.forget(key);
        self.gangs.forget(key);
        self.withdraw_nomination(key);
        self.view.preemption.started.remove(key);
        self.view.preemption.lifetimes.remove(key);
        self.view.preemption.spare(key);
        if let Some(pod) = self.view.remove_pod(key) {
            self.wake_for_claims_of(&pod);
            self.wake(FilterSet::FREED);
        }
    }

    /// Decides on the next queued pod; its binding is the result if it gets a node.
    fn decide(&mut self) -> Option<BoxFuture<'static, Done>> {
        let (key, attempts) = self.queue.pop()?;
        let pod = self.pending.get(&key)?.clone();
        self.timing.begin_decision();
        if self.waits_for_claims(&pod) || self.waits_for_quota(&pod) || self.defer_if_held(&pod, attempts) {
            return None;
        }
        self.suspect = Some(Suspect::pod(&pod));
        let pod = match self.decide_gang(pod, attempts) {
            ControlFlow::Break(work) => return work,
            ControlFlow::Continue(pod) => pod,
        };
        if let ControlFlow::Break(work) = self.decide_reserved(&pod, attempts) {
            return work;
        }
        self.sequence += 1;
        let started = self.env.clock.now();
        let Ok(decision) = contain(COMPONENT, &pod.key, || self.choose(&pod)) else {
            Suspect::pod(&pod).hold(&self.held);
            self.defer_if_held(&pod, attempts);
            return None;
        };
        self.metrics.duration.observe((self.env.clock.now() - started).as_secs_f64());
        match decision {
            Decision::Bind { node } => self.assume(pod, attempts, node),
            Decision::Unschedulable(diagnosis) => {
                let preemption = self.preempt(&pod, attempts, &diagnosis);
                self.refuse(pod, attempts, &diagnosis);
                preemption
            }
        }
    }

    fn assume(&mut self, pod: PodInfo, attempts: u32, node: String) -> Option<BoxFuture<'static, Done>> {
        // On another node than the nominated one, the pod frees the room that was held for it.
        if self.view.preemption.nomination(&pod.key) == Some(&node) {
            self.view.preemption.withdraw(&pod.key);
        }
        self.withdraw_nomination(&pod.key);
        self.assumed.insert(pod.key.clone(), pod.uid.clone());
        self.timing.assumed(&pod.key);
        self.view.put_pod(PodInfo { node_name: node.clone(), ..pod.clone() });
        if self.must_wait(&pod) {
            return self.bind_claims(pod, attempts, node);
        }
        Some(self.bind(pod, attempts, node))
    }

    fn bind(&self, pod: PodInfo, attempts: u32, node: String) -> BoxFuture<'static, Done> {
        let (client, claims) = (self.client.clone(), self.view.devices.writes([&pod]));
        let span = tracing::info_span!("schedule", pod = %pod.key.1, namespace = %pod.key.0, node);
        let binding = async move {
            let outcome = bind::bind(&client, &pod, &node, claims).await;
            Done::Bound(Box::new(Bound { pod, attempts, node, outcome }))
        };
        Box::pin(binding.instrument(span))
    }

    fn refuse(&mut self, pod: PodInfo, attempts: u32, diagnosis: &Diagnosis) {
        self.metrics.attempts.with_label_values(&["unschedulable"]).inc();
        self.timing.unschedulable(&pod);
        self.suspect_claims_of(&pod, true);
        self.reporter.unschedulable(&pod, &format!("{diagnosis}{}", self.collection_note(None)));
        // A pod is often seen a moment before its claims, and a preemptor waits only for its victims: neither's first
        // attempt costs a back-off.
        let now = self.env.clock.now();
        let is_early = diagnosis.obstacle.is_some() || self.view.preemption.nomination(&pod.key).is_some();
        let since = now.checked_sub(INITIAL_BACKOFF).filter(|_| attempts == 1 && is_early);
        let wait = (diagnosis.rules, filter::node_choice(&pod));
        self.queue.put_unschedulable(pod.key, pod.priority, attempts, wait, since.unwrap_or(now));
    }

    fn settle(&mut self, bound: Bound) {
        let Bound { pod, attempts, node, outcome } = bound;
        match outcome {
            Outcome::Bound => {
                self.metrics.attempts.with_label_values(&["scheduled"]).inc();
                self.timing.bound(&pod, attempts);
                self.reporter.scheduled(&pod, &node);
            }
            // The watch tells of the end of the pod.
            Outcome::Gone => {
                self.release_assumed(&pod);
            }
            Outcome::Refused(why) => {
                self.metrics.attempts.with_label_values(&["error"]).inc();
                self.timing.refused(&pod);
                tracing::info!(pod = %pod.key.1, namespace = %pod.key.0, node, why, "binding refused, trying again");
                // A quota or a policy may refuse its claims, which no other event would name.
                if !self.view.devices.claims_of(&pod.key).is_empty() && self.assumed.contains_key(&pod.key) {
                    self.reporter.unschedulable(&pod, &why);
                }
                if self.release_assumed(&pod) && self.pending.contains_key(&pod.key) {
                    // Bindings that were shed together must not all return together.
                    let jitter = self.env.random.jitter(INITIAL_BACKOFF, 0.5).saturating_sub(INITIAL_BACKOFF);
                    self.queue.put_backoff(pod.key, pod.priority, attempts, self.env.clock.now() + jitter);
                }
            }
        }
    }

    /// Takes the pod off the node it was assumed on; false if the watch has told otherwise since.
    fn release_assumed(&mut self, pod: &PodInfo) -> bool {
        if self.assumed.get(&pod.key) != Some(&pod.uid) {
            return false;
        }
        self.assumed.remove(&pod.key);
        self.suspect_claims_of(pod, false);
        self.note_tried_devices(pod);
        self.view.remove_pod(&pod.key);
        self.keep_promise(pod);
        self.wake_for_claims_of(pod);
        self.wake(FilterSet::FREED);
        true
    }

    fn count_queue(&self) {
        let (active, backoff, unschedulable) = self.queue.lengths();
        for (queue, length) in [("active", active), ("backoff", backoff), ("unschedulable", unschedulable)] {
            self.metrics.pending.with_label_values(&[queue]).set(i64::try_from(length).unwrap_or(i64::MAX));
        }
    }
}

/// The rules that a standing pod's change from `old` may have turned.
fn turned_by(old: &PodInfo, new: &PodInfo) -> FilterSet {
    let mut turned = if old.labels == new.labels { FilterSet::default() } else { FilterSet::NEIGHBOURS };
    if old.requests != new.requests {
        turned.add(Filter::Resources);
    }
    if old.deleting != new.deleting {
        turned.add(Filter::TopologySpread);
    }
    turned
}
