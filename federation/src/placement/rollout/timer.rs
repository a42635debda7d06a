//! Turns the health of a stage over time into a verdict.

use std::time::Duration;

use quorate_env::clock::Instant;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Unhealthy,
    Soaking,
    Passed,
    /// With what was wrong at the deadline.
    Failed(String),
}

/// The soak counts uninterrupted health, and the deadline all time without it, so a stage that flaps fails.
#[derive(Debug, Default)]
pub(crate) struct Timer {
    healthy_since: Option<Instant>,
    last_unhealthy: Option<Instant>,
    unhealthy_for: Duration,
}

impl Timer {
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        problem: Option<&str>,
        soak: Duration,
        deadline: Duration,
    ) -> Verdict {
        if let Some(last) = self.last_unhealthy.take() {
            self.unhealthy_for += now.saturating_duration_since(last);
        }
        let Some(problem) = problem else {
            let has_soaked = now.saturating_duration_since(*self.healthy_since.get_or_insert(now)) >= soak;
            return if has_soaked { Verdict::Passed } else { Verdict::Soaking };
        };
        (self.healthy_since, self.last_unhealthy) = (None, Some(now));
        if self.unhealthy_for >= deadline { Verdict::Failed(problem.to_owned()) } else { Verdict::Unhealthy }
    }

    /// A timer for the same stage of the next revision, which has not fixed what is wrong.
    pub(crate) fn continued(&self) -> Self {
        Self { unhealthy_for: self.unhealthy_for, last_unhealthy: self.last_unhealthy, healthy_since: None }
    }

    /// For a time in which the hub cannot tell. It counts for neither the soak nor the deadline.
    pub(crate) fn interrupt(&mut self) {
        (self.healthy_since, self.last_unhealthy) = (None, None);
    }
}
