//! How long the parts of a validation take, by the caller's clock. No finding depends on it.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The default one stands still.
#[derive(Clone, Default)]
pub struct Stopwatch(Option<Arc<dyn Fn() -> Duration + Send + Sync>>);

impl Stopwatch {
    pub fn new(elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(elapsed)))
    }

    pub(crate) fn add_to<T>(&self, sum: &Cell<Option<Duration>>, work: impl FnOnce() -> T) -> T {
        let Some(elapsed) = &self.0 else { return work() };
        let (begun, outcome) = (elapsed(), work());
        sum.set(Some(sum.get().unwrap_or_default() + elapsed().saturating_sub(begun)));
        outcome
    }
}

impl fmt::Debug for Stopwatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Stopwatch")
    }
}
