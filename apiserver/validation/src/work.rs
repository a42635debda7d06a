//! The effort that one request may ask for. Schema and object are bounded each, but their product is not: think of ten
//! thousand alternatives for each of a hundred thousand items.

use std::cell::Cell;
use std::time::Duration;

use quorate_api::field::{FieldError, FieldPath};
use quorate_cel::REQUEST_COST_MAX;

use crate::Stopwatch;

/// A step is a look at one value. The largest body has 1.5 million values.
const MAX_STEPS: usize = 10_000_000;
/// Of a text that is read through.
const BYTES_PER_STEP: usize = 16;

/// Of steps and of cost, for [`Work::brief`]: about a millisecond.
const BRIEF: u16 = 20_000;

#[derive(Debug, Default)]
pub(crate) struct Work {
    steps: Cell<usize>,
    /// Of rules, in CEL's units.
    cost: Cell<u64>,
    stopwatch: Stopwatch,
    pub(crate) ratcheting_time: Cell<Option<Duration>>,
}

impl Work {
    /// With most of it spent.
    pub(crate) fn brief() -> Self {
        Self {
            steps: Cell::new(MAX_STEPS - usize::from(BRIEF)),
            cost: Cell::new(REQUEST_COST_MAX - u64::from(BRIEF)),
            ..Self::default()
        }
    }

    pub(crate) fn timed(self, stopwatch: &Stopwatch) -> Self {
        Self { stopwatch: stopwatch.clone(), ..self }
    }

    /// Compares a new value with an old one.
    pub(crate) fn ratchet(&self, is_unchanged: impl FnOnce() -> bool) -> bool {
        self.stopwatch.add_to(&self.ratcheting_time, is_unchanged)
    }

    /// Answers whether they may be taken.
    pub(crate) fn take(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        self.steps.get() <= MAX_STEPS
    }

    pub(crate) fn read(&self, bytes: usize) -> bool {
        self.take(1 + bytes / BYTES_PER_STEP)
    }

    /// Answers whether the budget of rules has covered it.
    pub(crate) fn pay(&self, cost: u64) -> bool {
        self.cost.set(self.cost.get().saturating_add(cost));
        self.has_budget()
    }

    pub(crate) fn has_budget(&self) -> bool {
        self.cost.get() <= REQUEST_COST_MAX
    }

    pub(crate) fn end_budget(&self) {
        self.cost.set(u64::MAX);
    }

    pub(crate) fn complaint(&self, path: &FieldPath) -> Option<FieldError> {
        (self.steps.get() > MAX_STEPS).then(|| {
            let why = format!("validation takes more than {MAX_STEPS} steps: simplify the schema or shrink the value");
            FieldError::forbidden(path, why)
        })
    }
}
