//! What loads, observers and faults share during a run.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_lab::interrupt;
use quorate_reflector::client::Resource;
use quorate_terminal::answer;
use serde_json::Value;

use crate::api::Api;
use crate::explore::baseline::Baseline;
use crate::heartbeat;
use crate::operator::Operator;
use crate::recording::{LoadRecord, Recording};
use crate::spec::Scenario;
use crate::testbed::Testbed;
use crate::trace::Checkpoint;
use crate::verdict::Verdict;
use crate::workspace::Workspace;

/// Marks the cordons, policies and ConfigMaps of a run with its id.
pub(crate) const RUN_LABEL: &str = "chaos.quorate.io/run";
/// How soon a wait notices the end of the run.
const TICK: Duration = Duration::from_millis(50);

pub(crate) struct World<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) run_id: String,
    /// One for each cluster; the hub's comes first.
    pub(crate) apis: &'a [Api],
    /// None without a topology.
    pub(crate) testbed: Option<&'a Testbed>,
    /// None for an existing cluster.
    pub(crate) workspace: Option<&'a Workspace>,
    pub(crate) operator: Option<&'a Operator>,
    /// The resource of each kind that a step has named, and whether it is namespaced.
    pub(crate) discovered: Mutex<BTreeMap<String, (Resource, bool)>>,
    /// Those of the tasks.
    pub(crate) verdicts: Mutex<Vec<Verdict>>,
    /// Kept only in a trial of `explore`.
    pub(crate) checkpoints: Option<Mutex<Vec<Checkpoint>>>,
    pub(crate) baseline: Option<&'a Baseline>,
    /// How many pods were ready after the last task that changed something.
    pub(crate) pods_after_task: Mutex<Option<usize>>,
    pub(crate) recording: Mutex<Recording>,
    /// By cluster: the pods of the scenario's namespaces, as last listed.
    pub(crate) pods: Mutex<Vec<Vec<Value>>>,
    /// The name of each acknowledged write, and when it was acknowledged.
    pub(crate) acknowledged: Mutex<Vec<(String, f64)>>,
    /// The same for the application: the load's index, and the request's id.
    pub(crate) written: Mutex<Vec<(usize, String, f64)>>,
    origin: Mutex<Instant>,
    is_over: AtomicBool,
    /// What has failed the run beside the expectations and the evidence of faults.
    pub(crate) errors: Mutex<Vec<String>>,
    is_halted: AtomicBool,
}

impl<'a> World<'a> {
    pub(crate) fn new(scenario: &'a Scenario, run_id: &str, apis: &'a [Api], testbed: Option<&'a Testbed>) -> Self {
        let loads = scenario.load.iter().map(|load| LoadRecord { name: load.name.clone(), requests: Vec::new() });
        Self {
            scenario,
            run_id: run_id.to_owned(),
            apis,
            testbed,
            workspace: None,
            operator: None,
            discovered: Mutex::default(),
            verdicts: Mutex::default(),
            checkpoints: None,
            baseline: None,
            pods_after_task: Mutex::default(),
            recording: Mutex::new(Recording { loads: loads.collect(), ..Recording::default() }),
            pods: Mutex::new(vec![Vec::new(); apis.len()]),
            acknowledged: Mutex::default(),
            written: Mutex::default(),
            origin: Mutex::new(Clock::real().now()),
            is_over: AtomicBool::new(false),
            errors: Mutex::default(),
            is_halted: AtomicBool::new(false),
        }
    }

    pub(crate) fn testbed(&self) -> Result<&'a Testbed> {
        self.testbed.context("this needs a topology")
    }

    pub(crate) fn workspace(&self) -> Result<&'a Workspace> {
        self.workspace.context("this needs a cluster of the scenario's own")
    }

    /// The indexes of the clusters that run pods, which a hub does not.
    pub(crate) fn workload_clusters(&self) -> std::ops::Range<usize> {
        usize::from(self.apis.len() > 1)..self.apis.len()
    }

    /// In seconds, rounded to microseconds; none for an instant of the warm-up.
    pub(crate) fn time_of(&self, instant: Instant) -> Option<f64> {
        instant.checked_duration_since(*self.origin.lock()).map(seconds)
    }

    pub(crate) fn now(&self) -> f64 {
        self.time_of(Clock::real().now()).unwrap_or_default()
    }

    /// Ends the warm-up: from now on time counts.
    pub(crate) fn start_clock(&self) {
        let mut recording = self.recording.lock();
        *self.origin.lock() = Clock::real().now();
        recording.restart();
    }

    pub(crate) fn finish(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Has the active faults healed and no other begin, unless the scenario asks to continue.
    pub(crate) fn halt(&self, why: impl Display) {
        if !self.scenario.continue_on_failure && !self.is_halted.swap(true, Ordering::SeqCst) {
            self.progress(format_args!("stopping: {why}"));
            let next = "--continue-on-failure runs the whole plan";
            self.errors.lock().push(format!("stopped at {:.2} s, because {why}; {next}", self.now()));
        }
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::SeqCst)
    }

    /// Returns false, and early, if the run is over or interrupted.
    pub(crate) fn sleep(&self, duration: Duration) -> bool {
        self.sleep_while(duration, || true)
    }

    /// As [`Self::sleep`], for a fault or a step: it also ends when the run is halted.
    pub(crate) fn hold(&self, duration: Duration) -> bool {
        self.sleep_while(duration, || !self.is_halted())
    }

    fn sleep_while(&self, duration: Duration, goes_on: impl Fn() -> bool) -> bool {
        let clock = Clock::real();
        let deadline = clock.now() + duration;
        while goes_on() && !self.is_over.load(Ordering::SeqCst) && interrupt::check().is_ok() {
            match deadline.saturating_duration_since(clock.now()) {
                Duration::ZERO => return true,
                left => std::thread::sleep(left.min(TICK)),
            }
        }
        false
    }

    pub(crate) fn progress(&self, line: impl Display) {
        say(format_args!("{:7.1}s  {line}", self.now()));
    }
}

pub(crate) fn seconds(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e6).round() / 1e6
}

/// A closed standard output must not end a run before it has cleaned up.
pub(crate) fn say(line: impl Display) {
    heartbeat::note_line();
    let _unread = answer::say(line);
}

/// Runs `work` on every item at once, and fails if any has failed.
pub(crate) fn on_each<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> Result<T> + Sync) -> Result<Vec<T>> {
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect()
    });
    outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(|_| Err(anyhow!("a thread panicked")))).collect()
}
