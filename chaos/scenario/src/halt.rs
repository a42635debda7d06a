//! Stops the faults of a run that has already failed: more of them would only hurt the application.
//!
//! Loads and observers go on until the active faults are healed, so that the report shows the recovery.

use std::time::Duration;

use parking_lot::Mutex;

use crate::load::read_back::Cursor;
use crate::recording::Recording;
use crate::spec::expectation::Expectation;
use crate::spec::step::Step;
use crate::verdict::early;
use crate::world::World;

const PERIOD: Duration = Duration::from_millis(250);

pub(crate) struct Guard<'a> {
    world: &'a World<'a>,
    /// The longest that the plan should take, in seconds.
    planned: f64,
    /// A copy whose requests are sorted by their starts; the run's own are in the order of their ends.
    seen: Mutex<Recording>,
    read_back: Mutex<Cursor>,
}

impl<'a> Guard<'a> {
    pub(crate) fn new(world: &'a World<'a>, plan: &[Step]) -> Self {
        let planned = world.now() + longest(plan, world.scenario.settle_timeout).as_secs_f64();
        Self { world, planned, seen: Mutex::default(), read_back: Mutex::default() }
    }

    /// Returns when the run is over or halted.
    pub(crate) fn watch(&self) {
        while self.is_needed() && self.world.sleep(PERIOD) {
            self.check();
        }
    }

    /// Also reads the new writes back, which is too costly for [`Self::watch`]. The end of the run reads them all.
    pub(crate) fn before_fault(&self) {
        let world = self.world;
        let expects_writes = world.scenario.expect.iter().any(|at| at.value == Expectation::NoAcknowledgedWriteLost);
        if !self.is_needed() {
            return;
        }
        if expects_writes {
            // A member that cannot be read fails the run at its end, if it still cannot.
            let writes = self.read_back.lock().advance(world).ok();
            self.seen.lock().writes = writes;
        }
        self.check();
    }

    fn is_needed(&self) -> bool {
        !self.world.scenario.continue_on_failure && !self.world.is_halted()
    }

    fn check(&self) {
        let (world, mut seen) = (self.world, self.seen.lock());
        {
            let recording = world.recording.lock();
            seen.loads.resize_with(recording.loads.len(), Default::default);
            for (copy, load) in seen.loads.iter_mut().zip(&recording.loads) {
                copy.name.clone_from(&load.name);
                copy.requests.extend_from_slice(&load.requests[copy.requests.len()..]);
            }
            seen.faults.clone_from(&recording.faults);
            seen.leaders.clone_from(&recording.leaders);
            seen.ready_replicas.clone_from(&recording.ready_replicas);
            seen.duration = world.now();
        }
        seen.loads.iter_mut().for_each(|load| load.requests.sort_by(|one, other| one.start.total_cmp(&other.start)));
        let left = (self.planned - seen.duration).max(world.scenario.settle_timeout.as_secs_f64());
        if let Some(failure) = early::failure(world.scenario, &seen, left) {
            world.halt(failure);
        }
    }
}

/// If every recovery takes all of `settle`.
fn longest(steps: &[Step], settle: Duration) -> Duration {
    let one = |step: &Step| match step {
        Step::Fault(fault) => fault.duration + settle,
        Step::Task(task) => task.timeout.unwrap_or(settle) + settle,
        Step::ApiFault(_, steps) => longest(steps, settle) + settle,
        Step::Wait(duration) => *duration,
        Step::Sequence(steps) | Step::Random { choices: steps, .. } => longest(steps, settle),
        Step::Parallel(steps) => {
            let branches = steps.iter().map(|step| longest(std::slice::from_ref(step), Duration::ZERO));
            branches.max().unwrap_or_default() + settle
        }
    };
    steps.iter().map(one).sum()
}
