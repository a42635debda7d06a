//! Runs the steps of a plan. Each fault is injected, held and healed by one function, which returns its evidence.

mod clock;
mod container;
mod disk;
pub(crate) mod drain;
mod follow;
mod freeze;
pub(crate) mod isolate;
pub(crate) mod leadership;
mod network;
mod partial;
mod pod_network;
pub(crate) mod pods;
mod process;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use quorate_env::Random;
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;

use crate::excerpt;
use crate::halt::Guard;
use crate::heartbeat::doing;
use crate::observe::{is_owned_by, ready_pods, sample_pods};
use crate::plan::choose;
use crate::recording::FaultRecord;
use crate::spec::step::{Action, Fault, Step};
use crate::spec::target::{self, Target};
use crate::world::{World, on_each};

/// A load is healthy once its requests have been good for this long.
const HEALTHY_SECONDS: f64 = 1.0;
/// Between two checks that a fault still holds.
const VERIFY_PERIOD: Duration = Duration::from_secs(1);
/// Parallel faults of one duration end this close together, and may undo each other then.
const END_TOLERANCE: Duration = Duration::from_millis(500);

/// Waits until every load is healthy and `pods` pods are ready. Returns since when that is so.
pub(crate) fn settle(world: &World<'_>, pods: usize) -> Result<f64> {
    // The last sample may be older than the fault.
    world.workload_clusters().for_each(|cluster| sample_pods(world, cluster));
    let since = world.now();
    let mut healthy_since = since;
    let mut probe = || {
        let ready = lasting_pods(world);
        if ready < pods {
            healthy_since = world.now();
            bail!("{ready} of {pods} pods are ready");
        }
        let (recording, now) = (world.recording.lock(), world.now());
        for (load, spec) in recording.loads.iter().zip(&world.scenario.load) {
            let recent = || load.requests.iter().rev().take_while(|request| request.start + request.latency >= since);
            let failure = recent().find(|request| request.error.is_some());
            let good_since = failure.map_or(since, |request| request.start + request.latency);
            healthy_since = healthy_since.max(good_since);
            // A request that is going to time out is not recorded before it does.
            let window = HEALTHY_SECONDS.max(spec.timeout.as_secs_f64());
            if now < good_since + window || !recent().any(|request| request.start > good_since) {
                bail!("{}: {}", load.name, failure.and_then(|request| request.error.as_deref()).unwrap_or("no answer"));
            }
        }
        Ok(Some(healthy_since))
    };

    await_until("a healthy application", world.scenario.settle_timeout, || {
        probe().inspect_err(|cause| doing(format_args!("waiting for a healthy application ({cause})")))
    })
}

/// The number of ready pods that are not meant to finish.
pub(crate) fn lasting_pods(world: &World<'_>) -> usize {
    ready_pods(world, |pod| !is_owned_by(pod, "Job")).len()
}

/// `healthy_pods` is what to wait for after each fault; none inside a parallel step, whose other faults go on.
pub(crate) fn run(world: &World<'_>, guard: &Guard<'_>, steps: &[Step], healthy_pods: Option<usize>) {
    for step in steps {
        let settles = healthy_pods.filter(|_| matches!(step, Step::Fault(_) | Step::Parallel(_)));
        if settles.is_some() && interrupt::check().is_ok() {
            guard.before_fault();
        }
        if interrupt::check().is_err() || world.is_halted() {
            return;
        }
        let first_fault = world.recording.lock().faults.len();
        match step {
            Step::Wait(duration) => {
                doing(format_args!("in `wait: {duration:?}`"));
                world.hold(*duration);
            }
            Step::Sequence(steps) | Step::Random { choices: steps, .. } => run(world, guard, steps, healthy_pods),
            Step::Parallel(steps) => std::thread::scope(|branches| {
                for step in steps {
                    branches.spawn(|| run(world, guard, std::slice::from_ref(step), None));
                }
            }),
            Step::Fault(fault) => inject(world, fault),
            Step::Task(task) => crate::task::run(world, task),
            Step::ApiFault(fault, steps) => {
                crate::operator::inject::run(world, fault, &|| run(world, guard, steps, healthy_pods));
            }
        }
        let settles = settles.map(|pods| world.pods_after_task.lock().unwrap_or(pods));
        match settles.filter(|_| interrupt::check().is_ok()).map(|pods| settle(world, pods)) {
            Some(Ok(since)) => {
                world.progress("healthy");
                for fault in world.recording.lock().faults.iter_mut().skip(first_fault) {
                    fault.recovery = Some(since - fault.start);
                }
            }
            Some(Err(error)) if interrupt::check().is_ok() => not_recovered(world, &error),
            _ => continue,
        }
        excerpt::collect(world, first_fault);
    }
}

fn not_recovered(world: &World<'_>, error: &anyhow::Error) {
    let faults = world.recording.lock().faults.len();
    let why = format!("the application has not recovered from fault {faults} within `settleTimeout` ({error:#})");
    if world.scenario.continue_on_failure || world.is_halted() {
        world.progress(&why);
        world.errors.lock().push(why);
    } else {
        world.halt(why);
    }
}

fn inject(world: &World<'_>, fault: &Fault) {
    let injection = Injection { world, fault, random: Random::seeded(fault.seed), record: Cell::new(None) };
    doing(format_args!("in `{fault}`"));
    let is_for_pods = fault.target.selector().is_some();
    let evidence = match fault.action {
        Action::Pause if is_for_pods => pods::pause(&injection),
        Action::Kill | Action::Stop if is_for_pods => pods::remove(&injection),
        Action::Crash => container::crash(&injection),
        Action::Stress { cpus, bytes } => container::stress(&injection, cpus, bytes),
        Action::FailDns => pod_network::impair(&injection),
        action if action.is_network() && is_for_pods => pod_network::impair(&injection),
        Action::Kill | Action::Stop | Action::Pause => process::take_down(&injection),
        Action::Upgrade => process::upgrade(&injection),
        Action::Partition | Action::Cut | Action::Delay { .. } | Action::Loss(_) => network::impair(&injection),
        Action::SlowDisk(by) => disk::slow(&injection, by),
        Action::Partial(partial) => partial::impair(&injection, partial),
        Action::FullDisk => disk::fill(&injection),
        Action::ClockJump { seconds } => clock::jump(&injection, seconds),
        Action::MoveLeader => leadership::transfer(&injection),
        Action::Drain => drain::drain(&injection),
        Action::Isolate => isolate::isolate(&injection),
    };
    injection.conclude(evidence);
}

/// One fault while it runs.
struct Injection<'a> {
    world: &'a World<'a>,
    fault: &'a Fault,
    random: Random,
    /// Its place in the recording, once it has begun.
    record: Cell<Option<usize>>,
}

impl Injection<'_> {
    /// The machines that a target is at this moment.
    fn resolve(&self, target: &Target) -> Result<Vec<usize>> {
        let testbed = self.world.testbed()?;
        let topology = &testbed.topology;
        let leader = |name: &Option<String>| {
            testbed.leader(
                target::cluster(topology, name.as_deref()).map_err(|message| anyhow!(message))?,
                self.world.apis,
            )
        };
        let mut candidates = target.candidates(topology).map_err(|message| anyhow!(message))?;
        match target {
            Target::Leader(name) => candidates = vec![vec![leader(name)?]],
            Target::Follower(name) => {
                let leader = leader(name)?;
                candidates.retain(|set| !set.contains(&leader));
            }
            Target::LeaderZone => {
                let leader = leader(&None)?;
                candidates.retain(|set| set.contains(&leader));
            }
            Target::ZoneOf(selector) => {
                let pods = pods::matching(self.world, &Target::Pods(selector.clone()))?;
                let runs_one = |index: &usize| {
                    let nodes = testbed.machines[*index].nodes.lock();
                    nodes.iter().any(|node| pods.iter().any(|pod| pod.node() == node))
                };
                candidates.retain(|set| set.iter().any(runs_one));
            }
            _ => {}
        }
        // These concern Quorate's own processes, which only carry a host.
        if matches!(self.fault.action, Action::Upgrade | Action::ClockJump { .. }) {
            for set in &mut candidates {
                set.retain(|index| topology.machines[*index].host.is_none());
            }
        }
        candidates.retain(|set| set.iter().any(|index| !testbed.machines[*index].is_down()));
        choose(&candidates, &self.random).cloned().with_context(|| format!("{target} is down already"))
    }

    /// To be called right before the fault is injected.
    fn begin(&self, targets: Vec<String>) {
        self.world.progress(format_args!("{}: {}", self.fault, targets.join(", ")));
        let (mut recording, start) = (self.world.recording.lock(), self.world.now());
        self.record.set(Some(recording.faults.len()));
        let (title, line) = (self.fault.to_string(), self.fault.line);
        recording.faults.push(FaultRecord { title, line, targets, start, end: f64::NAN, ..FaultRecord::default() });
    }

    /// Waits for the rest of the fault's duration, or until the run is interrupted or halted. Healing comes next.
    fn hold(&self) {
        self.wait(self.remaining());
        self.end();
    }

    /// As [`Self::hold`], with a call of `verify` every `period`. Its error ends the fault, and fails it.
    fn hold_verified(&self, period: Duration, mut verify: impl FnMut() -> Result<()>) -> Result<()> {
        while self.wait(period.min(self.remaining())) && !self.remaining().is_zero() {
            let remaining = self.remaining();
            if let Err(error) = verify()
                && remaining > END_TOLERANCE
            {
                self.end();
                let held = self.fault.duration.saturating_sub(remaining);
                return Err(error.context(format!("it lapsed after {held:.1?}")));
            }
        }

        self.end();
        Ok(())
    }

    /// Returns false if the run has been stopped, which cuts the fault short.
    fn wait(&self, duration: Duration) -> bool {
        let goes_on = self.world.hold(duration);
        if let Some(index) = self.record.get().filter(|_| !goes_on && self.remaining() > END_TOLERANCE) {
            self.world.recording.lock().faults[index].cut_short = true;
        }
        goes_on
    }

    /// Records the pods that the fault has followed its selector to.
    fn add_targets(&self, targets: impl IntoIterator<Item = String>) {
        let Some(index) = self.record.get() else { return };
        let known = &mut self.world.recording.lock().faults[index].targets;

        for target in targets {
            if !known.contains(&target) {
                known.push(target);
            }
        }
    }

    fn remaining(&self) -> Duration {
        let start = self.record.get().map_or(0.0, |index| self.world.recording.lock().faults[index].start);
        self.fault.duration.saturating_sub(Duration::from_secs_f64((self.world.now() - start).max(0.0)))
    }

    fn end(&self) {
        let mut recording = self.world.recording.lock();
        if let Some(record) =
            self.record.get().map(|index| &mut recording.faults[index]).filter(|record| record.end.is_nan())
        {
            record.end = self.world.now();
        }
    }

    fn conclude(&self, evidence: Result<String>) {
        if self.record.get().is_none() {
            self.begin(Vec::new());
        }
        self.end();
        let took_effect = evidence.is_ok();
        let cut_short = if self.world.is_halted() { "the run was stopped first: " } else { "" };
        let evidence = evidence.unwrap_or_else(|error| format!("{cut_short}{error:#}"));
        self.world.progress(format_args!(
            "{} {}: {evidence}",
            if took_effect { "done" } else { "FAILED" },
            self.fault.verb
        ));
        if let Some(index) = self.record.take() {
            let record = &mut self.world.recording.lock().faults[index];
            (record.took_effect, record.evidence) = (took_effect, evidence);
        }
        // It may also have failed to heal, and another fault on top of it was never planned.
        if !took_effect && interrupt::check().is_ok() {
            self.world.halt(format_args!("`{}` has failed", self.fault));
        }
    }
}
