//! What a pod's worker remembers between steps: work under way, back-offs, and why things failed.
//!
//! All of it may be lost at a restart of the agent without harm: what runs is read from the runtime again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::admission::Refusal;
use super::step::{Action, KillReason, Work};
use crate::pod_spec;
use crate::pod_spec::state::Cause;

/// Delay before the second restart of a container, or the second pull of its image.
pub const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
pub const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A container that ran this long since its last restart starts over with the shortest delay.
pub(crate) const BACKOFF_RESET: Duration = Duration::from_secs(600);
/// Between attempts at what failed for another reason than the image.
pub(crate) const START_RETRY: Duration = Duration::from_secs(5);
/// How long the first cause of an image failure is shown, before the status says that the agent backs off.
pub(crate) const FIRST_CAUSE: Duration = Duration::from_secs(2);

/// What a pod is given to end that uses more than it may.
const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// A delay that doubles at each use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub delay: Duration,
    pub updated: Timestamp,
}

impl Backoff {
    /// The entry that follows `previous`, at a new attempt.
    pub fn next(previous: Option<&Self>, now: Timestamp) -> Self {
        let delay = match previous {
            Some(previous) if !previous.expired(now) => (previous.delay * 2).min(BACKOFF_MAX),
            Some(_) | None => BACKOFF_INITIAL,
        };
        Self { delay, updated: now }
    }

    pub fn expired(&self, now: Timestamp) -> bool {
        now.duration_since(self.updated) > signed(BACKOFF_RESET)
    }

    /// When a new attempt is due after a failure at `since`.
    pub fn until(&self, since: Timestamp) -> Timestamp {
        after(since, self.delay)
    }
}

pub fn after(start: Timestamp, wait: Duration) -> Timestamp {
    start.saturating_add(signed(wait)).unwrap_or(Timestamp::MAX)
}

fn signed(duration: Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX)
}

/// Why a container could not be started, in the words of its waiting state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartFailure {
    pub cause: Cause,
    pub message: String,
    pub at: Timestamp,
    /// The number of the container that was to start.
    pub attempt: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VolumeState {
    /// After a restart of the agent: they may be there. Mounting again does no harm.
    #[default]
    Unknown,
    Unmounted,
    Mounted,
    Failed {
        message: String,
        at: Timestamp,
    },
}

/// A pod the node has given up, whatever its containers do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub reason: Cow<'static, str>,
    pub message: String,
    /// It has never begun.
    pub is_refused: bool,
    /// The longest that its containers are given to end, when that is less than the pod asks for.
    pub grace: Option<Duration>,
    /// The reason of the pod's condition `DisruptionTarget`, when the end is no fault of the pod.
    pub disruption: Option<&'static str>,
}

impl Verdict {
    /// The node does not take it.
    pub fn refused(refusal: Refusal) -> Self {
        let message = format!("Pod was rejected: {}", refusal.message);
        Self { reason: refusal.reason, message, is_refused: true, grace: None, disruption: None }
    }

    /// It has been active for longer than it may.
    pub fn overdue() -> Self {
        let message = "Pod was active on the node longer than the specified deadline".to_owned();
        Self { reason: "DeadlineExceeded".into(), message, is_refused: false, grace: None, disruption: None }
    }

    /// It uses more of the node than it may.
    pub fn evicted(message: String) -> Self {
        Self { reason: "Evicted".into(), message, is_refused: false, grace: Some(EVICTION_GRACE), disruption: None }
    }

    /// The node is short of a resource, and the pod was chosen to free it.
    pub(crate) fn evicted_for_pressure(message: String, grace: Duration) -> Self {
        Self {
            grace: Some(grace.max(EVICTION_GRACE)),
            disruption: Some("TerminationByKubelet"),
            ..Self::evicted(message)
        }
    }

    /// The node ends, and the pod may not run again.
    pub fn shut_down() -> Self {
        let message = "Pod was terminated in response to imminent node shutdown.".to_owned();
        let disruption = Some("TerminationByKubelet");
        Self { reason: "Terminated".into(), message, is_refused: false, grace: None, disruption }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// Work that runs now. A kill carries its deadline, counted from `ending_since`.
    pub busy: BTreeMap<Work, Option<Duration>>,
    pub backoffs: BTreeMap<String, Backoff>,
    pub pull_backoffs: BTreeMap<String, Backoff>,
    pub failures: BTreeMap<String, StartFailure>,
    /// The number of the start of each container that was begun last.
    attempts: BTreeMap<String, u32>,
    /// The image that each container's back-offs are about.
    images: BTreeMap<String, Option<String>>,
    pub sandbox_failure: Option<(String, Timestamp)>,
    /// Attempts below this one may have left their name reserved in the runtime.
    pub sandbox_attempt: u32,
    pub stopped_sandboxes: BTreeSet<String>,
    /// Containers that were ended because a probe failed, or for a resize.
    pub unhealthy: BTreeSet<String>,
    /// Containers from before the pod last started over.
    pub(super) superseded: BTreeSet<String>,
    pub volumes: VolumeState,
    pub ending_since: Option<Timestamp>,
    pub verdict: Option<Verdict>,
    /// The node ends: everything of the pod does within this.
    pub leaving: Option<Duration>,
    /// By container id.
    pub termination_messages: BTreeMap<String, String>,
    pub deletion: Deletion,
}

/// How far the removal of the pod's object is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deletion {
    #[default]
    NotAsked,
    Asked,
    /// The API refused; ask again then.
    RetryAt(Timestamp),
}

impl Memory {
    pub fn is_busy(&self, work: &Work) -> bool {
        self.busy.contains_key(work)
    }

    pub(super) fn terminating_for(&self, now: Timestamp) -> Duration {
        self.ending_since.and_then(|since| Duration::try_from(now.duration_since(since)).ok()).unwrap_or_default()
    }

    pub(crate) fn starts_under_way(&self) -> bool {
        self.busy.keys().any(|work| matches!(work, Work::Sandbox | Work::Container(_) | Work::Volumes))
    }

    /// A new image is likely the fix for what failed, so its container starts over without a delay.
    pub(super) fn note_images(&mut self, pod: &Pod) {
        for (_, spec) in pod_spec::containers(pod) {
            if self.images.insert(spec.name.clone(), spec.image.clone()).is_some_and(|old| old != spec.image) {
                self.backoffs.remove(&spec.name);
                self.started(&spec.name);
            }
        }
    }

    /// Record that `action` begins.
    pub fn begin(&mut self, action: &Action, now: Timestamp) {
        let grace = match action {
            Action::KillContainer { grace, id, reason, .. } => {
                if matches!(reason, KillReason::Probe(_)) {
                    self.unhealthy.insert(id.clone());
                }
                Some(grace.saturating_add(self.terminating_for(now)))
            }
            Action::StartContainer { name, attempt, .. } => {
                if *attempt > 0 && !self.failures.get(name).is_some_and(|failure| failure.waits_for_config()) {
                    let next = Backoff::next(self.backoffs.get(name), now);
                    self.backoffs.insert(name.clone(), next);
                }
                self.attempts.insert(name.clone(), *attempt);
                None
            }
            Action::Delete => {
                self.deletion = Deletion::Asked;
                None
            }
            Action::MountVolumes
            | Action::UnmountVolumes
            | Action::CreateSandbox { .. }
            | Action::StopSandbox { .. }
            | Action::RemoveSandbox { .. }
            | Action::RemoveContainer { .. }
            | Action::Measure
            | Action::Forget => None,
        };
        self.busy.insert(action.work(), grace);
    }

    pub(crate) fn start_failed(&mut self, name: &str, cause: Cause, message: String, now: Timestamp) {
        if cause == Cause::ErrImagePull {
            let next = Backoff::next(self.pull_backoffs.get(name), now);
            self.pull_backoffs.insert(name.to_owned(), next);
        }
        let attempt = self.attempts.get(name).copied().unwrap_or_default();
        self.failures.insert(name.to_owned(), StartFailure { cause, message, at: now, attempt });
    }

    pub fn started(&mut self, name: &str) {
        self.failures.remove(name);
        self.pull_backoffs.remove(name);
    }

    /// When a start that failed may be tried again. `ended` is the number of the container that has ended last.
    pub fn retry_at(&self, name: &str, ended: Option<u32>) -> Option<Timestamp> {
        let failure = self.failures.get(name)?;
        match failure.cause {
            Cause::ErrImagePull => self.pull_backoffs.get(name).map(|backoff| backoff.until(failure.at)),
            // The container has ended: its restart back-off decides.
            Cause::RunContainerError | Cause::PostStartHookError
                if ended.is_some_and(|ended| ended >= failure.attempt) =>
            {
                None
            }
            Cause::RunContainerError
            | Cause::PostStartHookError
            | Cause::ErrImageNeverPull
            | Cause::InvalidImageName
            | Cause::CreateContainerConfigError
            | Cause::CreateContainerError => Some(after(failure.at, START_RETRY)),
        }
    }
}

impl StartFailure {
    /// Whether this is why the container of that number was made, but never ran.
    pub(crate) fn never_ran(&self, attempt: u32) -> bool {
        self.cause == Cause::RunContainerError && self.attempt >= attempt
    }

    /// Whether the last attempt ended before a container was made.
    fn waits_for_config(&self) -> bool {
        !matches!(self.cause, Cause::RunContainerError | Cause::PostStartHookError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_to_five_minutes_and_start_over_after_ten() {
        let mut now = Timestamp::UNIX_EPOCH;
        let mut backoff = None;
        let mut delays = Vec::new();
        for _ in 0..7 {
            let next = Backoff::next(backoff.as_ref(), now);
            delays.push(next.delay.as_secs());
            now = next.until(now);
            backoff = Some(next);
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300]);
        let much_later = after(now, Duration::from_secs(601));
        assert_eq!(Backoff::next(backoff.as_ref(), much_later).delay, BACKOFF_INITIAL);
    }
}
