//! Counts the failures of watches, and logs a watch that keeps failing: its consumer works with stale objects meanwhile.

#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts};
use quorate_env::clock::Instant;

use crate::item::Failure;

/// A watch keeps failing once it has failed this often and for this long. An election is over sooner.
const WARN_AFTER_FAILURES: u32 = 3;
const WARN_AFTER: Duration = Duration::from_secs(15);
/// Between two warnings of a watch that recovers and fails again.
const WARN_AGAIN_AFTER: Duration = Duration::from_mins(5);
/// Of all watches of the process in one period, because an outage fails hundreds at once. The others warn later.
const WARNINGS_MAX: u32 = 10;
const WARNINGS_PERIOD: Duration = Duration::from_mins(1);

/// The resource is no label, because users define any number of them.
const CAUSES: [&str; 6] = ["no_answer", "denied", "not_found", "throttled", "server_error", "other"];

static FAILURES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let options = Opts::new("quorate_watch_failures_total", "Failed attempts of this process to list or watch.");
    let counter = IntCounterVec::new(options, &["cause"]).expect("the name and the label are valid");
    for cause in CAUSES {
        counter.with_label_values(&[cause]);
    }
    counter
});
static WARNINGS: Mutex<Budget> = Mutex::new(Budget { period_start: None, used: 0 });

/// `quorate_watch_failures_total`, which all watches of the process share.
pub fn failure_counter() -> IntCounterVec {
    FAILURES.clone()
}

fn cause(failure: &Failure) -> &'static str {
    match failure.error.code() {
        None => "no_answer",
        Some(401 | 403) => "denied",
        Some(404) => "not_found",
        Some(429) => "throttled",
        Some(500..) => "server_error",
        Some(_) => "other",
    }
}

#[derive(Default)]
struct Budget {
    period_start: Option<Instant>,
    used: u32,
}

impl Budget {
    fn take(&mut self, now: Instant) -> bool {
        if self.period_start.is_none_or(|start| now - start >= WARNINGS_PERIOD) {
            *self = Self { period_start: Some(now), used: 0 };
        }

        self.used = self.used.saturating_add(1);
        self.used <= WARNINGS_MAX
    }
}

/// Failures without a recovery between them.
struct Outage {
    since: Instant,
    failures: u32,
    is_logged: bool,
}

/// The failures of one watch.
pub(crate) struct Health {
    /// The path of the collection.
    resource: String,
    pub(crate) cluster: Option<Arc<str>>,
    /// A 404 is no failure.
    pub(crate) is_optional: bool,
    outage: Option<Outage>,
    warned_at: Option<Instant>,
}

impl Health {
    pub(crate) fn new(resource: &str) -> Self {
        Self { resource: resource.to_owned(), cluster: None, is_optional: false, outage: None, warned_at: None }
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.outage.is_some()
    }

    pub(crate) fn fail(&mut self, failure: &Failure, now: Instant) {
        let cluster = self.cluster.as_deref();
        tracing::debug!(cluster, resource = self.resource, error = %failure, "watch interrupted");
        if failure.is_expired() {
            return;
        }
        if self.is_optional && failure.error.is_not_found() {
            return self.recover(now);
        }

        FAILURES.with_label_values(&[cause(failure)]).inc();
        let outage = self.outage.get_or_insert(Outage { since: now, failures: 0, is_logged: false });
        outage.failures = outage.failures.saturating_add(1);

        let keeps_failing = outage.failures >= WARN_AFTER_FAILURES && now - outage.since >= WARN_AFTER;
        let may_warn = !outage.is_logged && self.warned_at.is_none_or(|last| now - last >= WARN_AGAIN_AFTER);
        if keeps_failing && may_warn && WARNINGS.lock().take(now) {
            outage.is_logged = true;
            self.warned_at = Some(now);
            let seconds = (now - outage.since).as_secs();
            tracing::warn!(cluster, resource = self.resource, error = %failure, seconds, "a watch keeps failing; retrying");
        }
    }

    pub(crate) fn recover(&mut self, now: Instant) {
        if let Some(outage) = self.outage.take().filter(|outage| outage.is_logged) {
            let seconds = (now - outage.since).as_secs();
            let cluster = self.cluster.as_deref();
            tracing::info!(
                cluster,
                resource = self.resource,
                failures = outage.failures,
                seconds,
                "a watch has recovered"
            );
        }
    }
}
