//! A pod's timers are wall-clock times, like those of the runtime and the API. When the clock is set they move with it, so
//! that no grace period is cut short and no retry waits for the clock to catch up.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use super::Worker;
use crate::pod::memory::{Deletion, Memory, VolumeState};

/// Less is the drift between two readings.
const MIN_STEP: SignedDuration = SignedDuration::from_secs(2);

pub(super) struct Steps {
    last: (Instant, Timestamp),
    /// Their sum since this worker wrote the pod's start time. `None` if an earlier agent did.
    since_start: Option<SignedDuration>,
}

impl Steps {
    pub(super) fn new(clock: &Clock, pod: &Pod) -> Self {
        let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        Self { last: (clock.now(), clock.wall()), since_start: (!has_started).then_some(SignedDuration::ZERO) }
    }

    /// The wall time, and by how much it was set since the last reading.
    fn read(&mut self, clock: &Clock) -> (Timestamp, Option<SignedDuration>) {
        let now = (clock.now(), clock.wall());
        let last = std::mem::replace(&mut self.last, now);
        let passed = SignedDuration::try_from(now.0 - last.0).unwrap_or_default();
        let step = Some(now.1.duration_since(last.1) - passed).filter(|step| step.abs() >= MIN_STEP);
        self.since_start = self.since_start.map(|sum| sum + step.unwrap_or_default());
        (now.1, step)
    }

    /// Time that the clock has skipped does not count towards `activeDeadlineSeconds`.
    pub(super) fn extend_deadline(&self, pod: &mut Pod) {
        if let Some(seconds) = pod.spec.as_mut().and_then(|spec| spec.active_deadline_seconds.as_mut()) {
            *seconds = seconds.saturating_add(self.since_start.unwrap_or_default().as_secs().max(0));
        }
    }
}

impl Worker {
    /// The wall time, to which all of the worker's times have been adjusted.
    pub(super) fn now(&mut self) -> Timestamp {
        let (now, step) = self.steps.read(&self.runner.env.clock);
        if let Some(step) = step {
            let others = [
                self.measure_due.as_mut(),
                self.drift.repaired_at.as_mut(),
                self.drift.unanswered_at.as_mut(),
                self.resize.retry_at(),
            ];
            for time in times(&mut self.memory).chain(others.into_iter().flatten()) {
                *time = time.checked_add(step).unwrap_or(now);
            }
            // Tokens in the pod's volumes may not be valid at the new time.
            self.refresh_due = self.refresh_due.map(|_| now);
        }
        now
    }
}

fn times(memory: &mut Memory) -> impl Iterator<Item = &mut Timestamp> {
    let volumes = if let VolumeState::Failed { at, .. } = &mut memory.volumes { Some(at) } else { None };
    let deletion = if let Deletion::RetryAt(at) = &mut memory.deletion { Some(at) } else { None };
    let single = [volumes, deletion, memory.ending_since.as_mut(), memory.sandbox_failure.as_mut().map(|(_, at)| at)];
    let backoffs = memory.backoffs.values_mut().chain(memory.pull_backoffs.values_mut());
    let failures = memory.failures.values_mut().map(|failure| &mut failure.at);
    backoffs.map(|backoff| &mut backoff.updated).chain(failures).chain(single.into_iter().flatten())
}
