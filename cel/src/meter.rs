//! The budget of one evaluation.
//!
//! *Cost* is upstream's currency, in which users know their limits. It misprices much: comparing two nested lists costs
//! one, whatever is in them. So *work* counts what is really done, before it is done, and stops an expression, too.

use crate::Question;

/// What one expression may cost.
pub const CALL_COST_MAX: u64 = 1_000_000;
/// What the rules of one object, or the expressions of one binding of a policy, may cost together.
pub const REQUEST_COST_MAX: u64 = 10_000_000;
/// What the match conditions of one webhook or binding may cost together.
pub const CONDITIONS_COST_MAX: u64 = 2_500_000;

/// Generous, so that cost decides for all but the expressions that exploit it.
const WORK_PER_COST: u64 = 16;
/// Work beyond this is billed as cost where it outweighs it, so that the budget of a request bounds it, too.
const WORK_UNBILLED: u64 = 4096;
/// So one expression allocates 64 MB at most.
const BYTES_ALLOCATED_PER_WORK: usize = 4;
const BYTES_READ_PER_WORK: usize = 32;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Failed(String),
    #[error("operation cancelled: actual cost limit exceeded")]
    CostLimit,
    /// Evaluate again after [`crate::Bindings::answer`].
    #[error("the authorizer was not asked")]
    Ask(Box<Question>),
}

pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T, Error> {
    Err(Error::Failed(message.into()))
}

pub(crate) fn no_overload<T>() -> Result<T, Error> {
    fail("no such overload")
}

#[derive(Debug)]
pub(crate) struct Meter {
    cost: u64,
    work: u64,
    cost_limit: u64,
}

impl Default for Meter {
    fn default() -> Self {
        Self::with_limit(CALL_COST_MAX)
    }
}

impl Meter {
    pub(crate) fn with_limit(cost_limit: u64) -> Self {
        Self { cost: 0, work: 0, cost_limit: cost_limit.min(CALL_COST_MAX) }
    }

    pub(crate) fn spent(&self) -> u64 {
        self.cost.max((self.work.saturating_sub(WORK_UNBILLED) / WORK_PER_COST).min(self.cost_limit + 1))
    }

    pub(crate) fn charge(&mut self, cost: u64) -> Result<(), Error> {
        self.cost = self.cost.saturating_add(cost);
        if self.cost > self.cost_limit { Err(Error::CostLimit) } else { Ok(()) }
    }

    pub(crate) fn work(&mut self, steps: usize) -> Result<(), Error> {
        self.work = self.work.saturating_add(steps as u64);
        if self.work > self.cost_limit * WORK_PER_COST { Err(Error::CostLimit) } else { Ok(()) }
    }

    pub(crate) fn read(&mut self, bytes: usize) -> Result<(), Error> {
        self.work(bytes / BYTES_READ_PER_WORK)
    }

    pub(crate) fn allocate(&mut self, bytes: usize) -> Result<(), Error> {
        self.work(bytes / BYTES_ALLOCATED_PER_WORK)
    }

    pub(crate) fn allocate_values(&mut self, count: usize) -> Result<(), Error> {
        self.allocate(count.saturating_mul(size_of::<crate::Value<'_>>()))
    }
}
