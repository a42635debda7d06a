//! One task per pod: observe, decide, report, act; again whenever something changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use quorate_env::Scope;
use quorate_env::clock::Instant;
use quorate_node_network::events::Level;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::admission::Refusal;
use super::memory::{Deletion, Memory, Verdict, VolumeState, after};
use super::run::{Outcome, PodRunner, Situation};
use super::shared::Shared;
use super::status::{Host, status};
use super::step::{
    Action, Course, Input, Views, Work, course, deadline, hook_runs, is_cut_off, is_live_container, step,
};
use super::storage::Limits;
use crate::containers::probes::Prober;
use crate::objects::followed::Interest;
use crate::plugins::devices::Devices;
use crate::pod_spec::origin::is_static;
use crate::pod_spec::state::ProbeState;
use crate::pod_spec::{PodKey, container, is_critical};
use crate::runtime::{PodObservation, Runtime};
use crate::volumes::Volumes;

mod adoption;
mod clock;
mod devices;
mod drift;
mod keep;
mod messages;
mod park;
mod report;
mod resize;
mod terminate;

use clock::Steps;
use drift::Drift;
use keep::keep;
use resize::Resize;

/// Work of one pod that has ended and waits to be noted.
const OUTCOMES_MAX: usize = 64;
/// Look again after the runtime could not be asked.
const OBSERVE_RETRY: Duration = Duration::from_secs(1);
/// Look again even if nothing tells of a change.
const SYNC_PERIOD: Duration = Duration::from_secs(60);
/// Content of volumes is compared with the API this often, though changes are told of at once.
const REFRESH_PERIOD: Duration = Duration::from_secs(300);
/// After content could not be brought up to date.
const REFRESH_RETRY: Duration = Duration::from_secs(10);
/// What a pod has on the disk is looked at this often, if there is a limit to it.
const MEASURE_PERIOD: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the API to take the status of a pod that has stopped.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_RETRY: Duration = Duration::from_secs(2);
/// A name that the runtime still holds for an attempt that was cut off is waited for this often, then passed over.
const RESERVED_TRIES: u32 = 3;

/// A simulated pod whose status is refused this often gives up its turn.
const FAILURES_IN_TURN: u32 = 3;

/// Labels and annotations.
type Metadata = [Option<BTreeMap<String, String>>; 2];

fn metadata(pod: &Pod) -> Metadata {
    [pod.metadata.labels.clone(), pod.metadata.annotations.clone()]
}

/// What the API wants of a pod.
#[derive(Clone, Debug)]
pub struct Desired {
    pub pod: Arc<Pod>,
    pub gone: bool,
    /// The node ends: the pod does within this, and its worker with it.
    pub leave: Option<Duration>,
    /// The node does not take it.
    pub refused: Option<Refusal>,
}

/// The manager's end of a worker.
#[derive(Debug)]
pub struct Handle {
    pub desired: watch::Sender<Desired>,
    pub wake: Arc<Notify>,
}

/// Starts the pod's worker, and a new one whenever it panics or its work does: what is known of the pod is then found
/// anew, as after a restart of the agent.
pub(crate) fn start(
    runner: PodRunner,
    shared: Arc<Shared>,
    desired: Desired,
    scope: &Scope,
    ended: mpsc::Sender<String>,
) -> Handle {
    let key = PodKey::of(&desired.pod);
    let span = tracing::info_span!("pod", pod = %key.described());
    let (uid, name) = (key.uid.clone(), key.uid);
    let wake = Arc::new(Notify::new());
    let (sender, receiver) = watch::channel(desired);
    let (pods, woken) = (scope.clone(), wake.clone());
    shared.add_worker(&uid, wake.clone());
    let work = async move {
        let (parked, turn) = (park::Slot::default(), parking_lot::Mutex::new(None));
        let begin = |part: Scope| {
            let mut worker = Worker::new(runner.clone(), shared.clone(), receiver.clone(), woken.clone(), part);
            worker.turn = turn.lock().take();
            Box::pin(worker.run(parked.clone()).in_current_span())
        };
        let tell = |failure: &str| {
            let message = format!("error syncing pod, it is begun again: {failure}");
            runner.events.pod(&receiver.borrow().pod, Level::Warning, "FailedSync", message);
        };
        loop {
            if let Some(turns) = shared.fleet_turns.clone() {
                let taken = turns.acquire_owned().await;
                *turn.lock() = taken.ok();
            }
            Box::pin(keep(&uid, &pods, &runner.env, &begin, &tell)).await;
            if !parked.wait(&woken).await {
                break;
            }
        }
        shared.remove_worker(&uid);
        // The manager knows by this that nobody listens any more.
        drop(receiver);
        if ended.send(uid).await.is_err() {
            tracing::debug!("the manager is gone before its worker");
        }
    };
    scope.spawn_until_cancelled(&name, work.instrument(span));
    Handle { desired: sender, wake }
}

struct Worker {
    runner: PodRunner,
    shared: Arc<Shared>,
    key: PodKey,
    desired: watch::Receiver<Desired>,
    wake: Arc<Notify>,
    prober: Prober,
    memory: Memory,
    /// The status the API has accepted last.
    reported: Option<PodStatus>,
    drift: Drift,
    steps: Steps,
    /// Status writes that have failed in a row.
    report_failures: u32,
    /// The end of the last Retry-After, before which no status is written.
    throttled_until: Option<Instant>,
    last_report_deadline: Option<Timestamp>,
    /// Until the first status is written: when it is due.
    first_report: report::FirstReport,
    last_report: report::LastReport,
    /// See [`Shared::fleet_turns`].
    turn: Option<OwnedSemaphorePermit>,
    resize: Resize,
    /// By container id. A token is cancelled when the sidecar's preStop hook has ended.
    sidecar_hooks: BTreeMap<String, CancellationToken>,
    /// What is wrong with the usage annotations of a simulated pod, so that it is reported once.
    usage_error: Option<String>,
    /// The status the events have been told of.
    shown: PodStatus,
    ending: CancellationToken,
    outcomes_in: mpsc::Sender<(Work, Outcome)>,
    outcomes: mpsc::Receiver<(Work, Outcome)>,
    scope: Scope,
    sandbox_refusals: u32,
    /// The volumes are as the previous agent left them, and are set up once the API answers.
    has_adopted_volumes: bool,
    /// The API was lost after it had listed the pod, and before the volumes were set up again.
    has_lost_api: bool,
    refresh_due: Option<Timestamp>,
    /// The pod's labels and annotations that its volumes have shown last.
    shown_metadata: Option<Metadata>,
    measure_due: Option<Timestamp>,
    /// In the objects that the pod's volumes are filled from, while it runs.
    interest: Option<Interest>,
    /// Set if the pod may have devices, whose health its status shows.
    device_changes: Option<watch::Receiver<()>>,
}

impl Worker {
    fn new(
        runner: PodRunner,
        shared: Arc<Shared>,
        desired: watch::Receiver<Desired>,
        wake: Arc<Notify>,
        scope: Scope,
    ) -> Self {
        let (outcomes_in, outcomes) = mpsc::channel(OUTCOMES_MAX);
        let pod = desired.borrow().pod.clone();
        let mut memory = Memory::default();
        memory.verdict = unfinished_eviction(&pod);
        let (events, env) = (runner.events.clone(), runner.env.clone());
        let prober = Prober::new(runner.runtime.clone(), events, env, scope.child("probes"), wake.clone());
        Self {
            device_changes: Devices::may_concern(&pod).then(|| runner.devices.changes()),
            steps: Steps::new(&runner.env.clock, &pod),
            runner,
            shared,
            key: PodKey::of(&pod),
            desired,
            wake,
            prober,
            memory,
            reported: pod.status.clone(),
            drift: Drift::of(&pod),
            report_failures: 0,
            throttled_until: None,
            last_report_deadline: None,
            first_report: report::FirstReport::default(),
            last_report: report::LastReport::default(),
            turn: None,
            resize: Resize::of(&pod),
            sidecar_hooks: BTreeMap::new(),
            usage_error: None,
            shown: pod.status.clone().unwrap_or_default(),
            ending: CancellationToken::new(),
            outcomes_in,
            outcomes,
            scope,
            sandbox_refusals: 0,
            has_adopted_volumes: false,
            has_lost_api: false,
            refresh_due: None,
            shown_metadata: None,
            measure_due: None,
            interest: None,
        }
    }

    async fn run(mut self, parked: park::Slot) {
        let found = self.desired.borrow().pod.clone();
        self.runner.fencing.end_leftover(&found).await;
        loop {
            let pod = self.desired.borrow().pod.clone();
            self.note_actuation(&pod);
            self.simulate_usage(&pod);
            let observed = match self.runner.runtime.observe_pod(&self.key.uid).await {
                Ok(observed) => observed,
                Err(error) => {
                    tracing::debug!(pod = %self.key.described(), %error, "pod not observed");
                    self.runner.env.clock.sleep(OBSERVE_RETRY).await;
                    continue;
                }
            };
            messages::collect(&self.runner, &pod, &observed, &mut self.memory).await;
            self.check_api(&observed).await;
            let Some(wake_at) = self.advance(&observed).await else { return };
            if wake_at.is_none() && self.may_park() {
                let clock = self.runner.env.clock.clone();
                match clock.timeout(park::QUIET, self.wait(None)).await {
                    Ok(true) => continue,
                    Ok(false) => return,
                    Err(_elapsed) => return parked.put(self.desired),
                }
            }
            if !self.wait(wake_at).await {
                return;
            }
        }
    }

    fn simulate_usage(&mut self, pod: &Pod) {
        let Runtime::Simulated(runtime) = &self.runner.runtime else { return };
        let error = runtime.set_usage(pod).err();
        if let Some(message) = error.as_ref().filter(|_| error != self.usage_error) {
            self.runner.events.pod(pod, Level::Warning, "InvalidAnnotation", message.clone());
        }
        self.usage_error = error;
    }

    /// One round. None when the pod is forgotten.
    async fn advance(&mut self, observed: &PodObservation) -> Option<Option<Timestamp>> {
        let desired = self.desired.borrow_and_update().clone();
        let now = self.now();
        let repair_at = self.detect_drift(&desired.pod, now);
        let mut pod = self.effective(&desired.pod);
        let allocate_at = self.allocate(&mut pod, now);
        self.steps.extend_deadline(&mut pod);
        let pod = Arc::new(pod);
        // After the Node's deletion, only the pod's own grace period limits it.
        self.memory.leaving = desired.leave.or_else(|| self.shared.is_stopping(&pod).then_some(Duration::MAX));
        if let (None, Some(refusal)) = (&self.memory.verdict, &desired.refused) {
            self.memory.verdict = Some(Verdict::refused(refusal.clone()));
        }
        if self.has_adopted_volumes && !self.is_offline() && self.memory.volumes == VolumeState::Mounted {
            self.has_adopted_volumes = false;
            self.memory.volumes = VolumeState::Unknown;
        }
        self.memory.note_images(&pod);
        super::restart_all::release(&pod, observed, &mut self.memory, now);
        self.judge(&pod, desired.gone, observed, now);
        let probes = self.prober.known(&pod, observed);
        let input = self.input(&pod, desired.gone, observed, &probes, now);
        let views = Views::of(&input);
        let course = course(&input, &views);
        let decision = step(&input);
        let mut shown = status(&input, &Host { addresses: self.runner.config.addresses.clone() });
        self.report_devices(&pod, desired.gone, &mut shown);
        self.follow(course, &pod, observed, now);
        let at = Situation { pod: pod.clone(), observed: observed.clone(), ending: self.ending.clone() };
        let nothing_to_do = decision.actions.is_empty();
        let (last, first): (Vec<Action>, Vec<Action>) =
            decision.actions.into_iter().partition(|action| matches!(action, Action::Delete));
        for action in first {
            self.begin(action, at.clone(), now);
        }
        let actuate_at = self.actuate(&at, now);
        self.resize.report(&mut shown, &pod, course == Course::Run, now);
        if course != Course::Run && self.memory.volumes == VolumeState::Unmounted {
            self.shared.finish_eviction(&self.key.uid);
        }
        let mut wake_at =
            [decision.wake_at, self.refresh_due, repair_at, allocate_at, actuate_at].into_iter().flatten().min();
        self.tell(&pod, &shown);
        let reported = self.report(&desired, shown).await;
        self.turn.take_if(|_| reported.is_ok() || self.report_failures >= FAILURES_IN_TURN);
        if desired.leave.is_some() && nothing_to_do && self.is_at_rest(course, observed) {
            let deadline = *self.last_report_deadline.get_or_insert(after(now, LAST_REPORT_TIMEOUT));
            if reported.is_ok() || deadline <= self.now() {
                return None;
            }
            wake_at = earliest(wake_at, Some(deadline));
        }
        match reported {
            Ok(()) => {
                for action in last {
                    self.begin(action, at.clone(), now);
                }
            }
            Err(retry) => wake_at = earliest(wake_at, Some(after(self.runner.env.clock.wall(), retry))),
        }
        self.refresh(&at, course, now);
        Some(earliest(wake_at, self.measure(at, course, now)))
    }

    fn input<'a>(
        &'a self,
        pod: &'a Pod,
        gone: bool,
        observed: &'a PodObservation,
        probes: &'a BTreeMap<String, ProbeState>,
        now: Timestamp,
    ) -> Input<'a> {
        Input { pod, gone, observed, probes, memory: &self.memory, now }
    }

    /// Decide what only time decides.
    fn judge(&mut self, pod: &Pod, gone: bool, observed: &PodObservation, now: Timestamp) {
        let probes = BTreeMap::new();
        let input = self.input(pod, gone, observed, &probes, now);
        let is_on = matches!(course(&input, &Views::of(&input)), Course::Run | Course::Leave);
        // A pod that is being deleted may have a long grace period, which an eviction cuts short.
        let may_be_evicted = is_on || observed.containers.iter().any(is_live_container);
        if let Some(eviction) = self.shared.eviction(&self.key.uid).filter(|_| may_be_evicted) {
            self.memory.verdict.get_or_insert(eviction);
        } else if is_on && deadline(pod).is_some_and(|deadline| deadline <= now) {
            self.memory.verdict = Some(Verdict::overdue());
        } else if is_on && self.memory.leaving.is_some() && is_cut_off(pod, observed) {
            self.memory.verdict = Some(Verdict::shut_down());
        }
    }

    /// Whether nothing of a pod that leaves with its node is left to be ended. One whose object is being deleted stays
    /// until that is done.
    fn is_at_rest(&self, course: Course, observed: &PodObservation) -> bool {
        let lives = observed.containers.iter().any(is_live_container);
        course != Course::Delete && self.memory.busy.is_empty() && !lives
    }

    fn follow(&mut self, course: Course, pod: &Arc<Pod>, observed: &PodObservation, now: Timestamp) {
        if course == Course::Run {
            let is_starting = |name: &str| container(pod, name).is_some_and(|(_, spec)| hook_runs(&spec, &self.memory));
            self.prober.sync(pod, observed, self.runner.config.address(), &is_starting);
        } else {
            self.prober.wind_down(observed);
            self.ending.cancel();
            self.memory.ending_since.get_or_insert(now);
        }
    }

    fn begin(&mut self, action: Action, at: Situation, now: Timestamp) {
        tracing::debug!(pod = %self.key.described(), ?action, "begin");
        let work = action.work();
        if matches!(action, Action::MountVolumes) {
            self.shown_metadata = Some(metadata(&at.pod));
            self.has_adopted_volumes = self.is_offline() && !is_static(&at.pod);
        }
        let adopts = self.has_adopted_volumes && action == Action::MountVolumes;
        if let Action::StartContainer { name, .. } = &action {
            self.resize.container_starts(name);
        }
        let before_signal = self.before_signal(&action, &at, now);
        self.memory.begin(&action, now);
        let (runner, outcomes) = (self.runner.clone(), self.outcomes_in.clone());
        let run = async move {
            let outcome = if adopts {
                Box::pin(runner.adopt_volumes(&at)).await
            } else {
                Box::pin(runner.run(action, at, before_signal)).await
            };
            if outcomes.send((work, outcome)).await.is_err() {
                tracing::debug!("the worker exited before finishing its work");
            }
        };
        self.scope.spawn_until_cancelled("work", run.in_current_span());
    }

    /// Measure what the pod has on the disk when it is time. Returns when it is again.
    fn measure(&mut self, at: Situation, course: Course, now: Timestamp) -> Option<Timestamp> {
        let is_wanted = course == Course::Run && self.runner.host.is_some() && !is_critical(&at.pod);
        if !is_wanted || Limits::of(&at.pod).is_none() || self.memory.is_busy(&Work::Measure) {
            return None;
        }
        let due = *self.measure_due.get_or_insert(after(now, MEASURE_PERIOD));
        if due > now {
            return Some(due);
        }
        self.measure_due = None;
        self.begin(Action::Measure, at, now);
        None
    }

    /// Bring content of volumes up to date when it is time.
    fn refresh(&mut self, at: &Situation, course: Course, now: Timestamp) {
        let wanted = course == Course::Run && Volumes::has_content(&at.pod) && self.runner.host.is_some();
        if !wanted || self.has_adopted_volumes {
            (self.refresh_due, self.interest) = (None, None);
            return;
        }
        let Some(host) = self.runner.host.clone() else { return };
        let due = *self.refresh_due.get_or_insert(after(now, REFRESH_PERIOD));
        if self.memory.volumes != VolumeState::Mounted || self.memory.is_busy(&Work::Volumes) {
            return;
        }
        // Begun once the volumes are filled: its first word has them looked at again.
        let interest = self.interest.get_or_insert_with(|| self.runner.objects.follow(&at.pod, self.wake.clone()));
        let renew_at = host.volumes.renew_at(&self.key.uid);
        let metadata = Some(metadata(&at.pod));
        let is_changed = self.shown_metadata != metadata;
        self.shown_metadata = metadata;
        if !interest.take_change() && !is_changed && earliest(Some(due), renew_at).is_none_or(|due| due > now) {
            self.refresh_due = earliest(Some(due), renew_at);
            return;
        }
        self.refresh_due = Some(after(now, REFRESH_PERIOD));
        let (addresses, pod, outcomes) = (self.runner.addresses(at), at.pod.clone(), self.outcomes_in.clone());
        self.memory.busy.insert(Work::Volumes, None);
        self.scope.spawn_until_cancelled("refresh", async move {
            let outcome = match host.volumes.refresh(&pod, &addresses).await {
                Ok(()) => Outcome::VolumesMounted,
                Err(error) => {
                    tracing::debug!(%error, "content of volumes not refreshed");
                    Outcome::Failed { message: error.to_string() }
                }
            };
            if outcomes.send((Work::Volumes, outcome)).await.is_err() {
                tracing::debug!("the worker exited before finishing its work");
            }
        });
    }

    /// False when the pod is forgotten.
    async fn wait(&mut self, wake_at: Option<Timestamp>) -> bool {
        let now = self.runner.env.clock.wall();
        let pause = wake_at.map_or(SYNC_PERIOD, |at| Duration::try_from(at.duration_since(now)).unwrap_or_default());
        let clock = self.runner.env.clock.clone();
        tokio::select! {
            outcome = self.outcomes.recv() => {
                let Some((work, outcome)) = outcome else { return false };
                let mut forgotten = self.note(work, outcome);
                while let Ok((work, outcome)) = self.outcomes.try_recv() {
                    forgotten |= self.note(work, outcome);
                }
                !forgotten
            }
            changed = self.desired.changed() => changed.is_ok(),
            () = self.wake.notified() => true,
            Some(()) = async { self.device_changes.as_mut()?.changed().await.ok() } => true,
            () = clock.sleep(pause.min(SYNC_PERIOD)) => true,
        }
    }

    /// Whether the pod is forgotten.
    fn note(&mut self, work: Work, outcome: Outcome) -> bool {
        tracing::debug!(pod = %self.key.described(), ?work, ?outcome, "done");
        let now = self.now();
        self.memory.busy.remove(&work);
        match outcome {
            Outcome::Done => {
                if work == Work::Sandbox {
                    self.memory.sandbox_failure = None;
                    self.sandbox_refusals = 0;
                }
                return work == Work::Forget;
            }
            Outcome::Started => {
                if let Work::Container(name) = &work {
                    self.memory.started(name);
                }
            }
            Outcome::StartFailed { cause, message } => {
                if let Work::Container(name) = &work {
                    self.memory.start_failed(name, cause, message, now);
                }
            }
            Outcome::SandboxFailed { message, reserved } => self.sandbox_failed(message, reserved, now),
            Outcome::SandboxStopped { id } => {
                self.memory.stopped_sandboxes.insert(id);
            }
            Outcome::VolumesMounted => self.memory.volumes = VolumeState::Mounted,
            Outcome::VolumesFailed { message } => self.volumes_failed(message, now),
            Outcome::Exceeded { message } => {
                // Time may have decided over the pod meanwhile.
                self.memory.verdict.get_or_insert_with(|| Verdict::evicted(message));
            }
            Outcome::VolumesUnmounted => self.memory.volumes = VolumeState::Unmounted,
            Outcome::DeleteFailed { message } => {
                tracing::debug!(pod = %self.key.described(), %message, "pod object not removed");
                self.memory.deletion = Deletion::RetryAt(after(now, DELETE_RETRY));
            }
            Outcome::Failed { .. } if work == Work::Volumes => self.refresh_due = Some(after(now, REFRESH_RETRY)),
            Outcome::StartAbandoned | Outcome::Failed { .. } | Outcome::Deleted => {}
        }
        false
    }

    fn volumes_failed(&mut self, message: String, now: Timestamp) {
        self.memory.volumes = VolumeState::Failed { message, at: now };
        if let Some(volume) = self.runner.host.as_ref().and_then(|host| host.volumes.over_attach_limit(&self.key.uid)) {
            let message = format!("Node has reached its volume attachment limit, and cannot attach volume {volume:?}");
            let refusal = Refusal { reason: "VolumeAttachmentLimitExceeded".into(), message };
            self.memory.verdict.get_or_insert_with(|| Verdict::refused(refusal));
        }
    }

    fn sandbox_failed(&mut self, message: String, reserved: bool, now: Timestamp) {
        // The runtime may still be making the sandbox of a call that was cut off. It holds the name until then.
        self.sandbox_refusals += 1;
        if !reserved || self.sandbox_refusals >= RESERVED_TRIES {
            self.memory.sandbox_attempt += 1;
            self.sandbox_refusals = 0;
        }
        self.memory.sandbox_failure = Some((message, now));
    }
}

/// An eviction that was reported, and that a restart of the agent has interrupted.
fn unfinished_eviction(pod: &Pod) -> Option<Verdict> {
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running"))?;
    (status.reason.as_deref() == Some("Evicted")).then(|| Verdict::evicted(status.message.clone().unwrap_or_default()))
}

fn earliest(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

/// Whether a container's messages fall back to its log.
fn falls_back_to_log(pod: &Pod, name: &str) -> bool {
    container(pod, name)
        .is_some_and(|(_, spec)| spec.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"))
}
