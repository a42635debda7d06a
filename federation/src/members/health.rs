//! From the results of probes to a verdict on a member. Pure: time is an argument, and skips the hub's stalls.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_env::clock::Instant;

use super::Reach;

/// One lost probe is no verdict.
const FAILURES_MIN: u32 = 2;
/// How long a leader that is new, or has stalled, waits for a member that was Ready: its agent must connect again.
const TAKEOVER_GRACE: Duration = Duration::from_secs(10);
/// A link flaps if it was lost this often within [`FLAP_WINDOW`].
pub(super) const FLAP_LOSSES: usize = 3;
pub(super) const FLAP_WINDOW: Duration = Duration::from_secs(300);

/// Why a probe failed, as the reason and message of the Ready condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// Another probe would find the same, so this one is a verdict.
    pub(super) is_certain: bool,
    /// The hub has asked and nothing has answered. Any other problem leaves the member's workloads where they are.
    pub(super) is_silence: bool,
    pub(super) retry_after: Duration,
}

impl Problem {
    pub(super) fn refusal(reason: &'static str, message: String) -> Self {
        Self { reason, message, is_certain: false, is_silence: false, retry_after: Duration::ZERO }
    }

    pub(super) fn certain(reason: &'static str, message: String) -> Self {
        Self { is_certain: true, ..Self::refusal(reason, message) }
    }

    pub(super) fn silence(reason: &'static str, message: String) -> Self {
        Self { is_silence: true, ..Self::refusal(reason, message) }
    }
}

#[derive(Debug)]
pub(super) struct Health {
    pub(super) reach: Reach,
    pub(super) since: Instant,
    /// The last probe that was not met with silence, or the end of the pause that it asked for.
    pub(super) last_contact: Instant,
    /// The last probe was met with silence.
    pub(super) is_silent: bool,
    no_verdict_before: Instant,
    failures: u32,
    /// The latest times at which a reachable member became unreachable.
    losses: VecDeque<Instant>,
}

impl Health {
    pub(super) fn new(now: Instant, was_ready: bool) -> Self {
        let no_verdict_before = if was_ready { now + TAKEOVER_GRACE } else { now };
        let losses = VecDeque::new();
        Self {
            reach: Reach::Unknown,
            since: now,
            last_contact: now,
            is_silent: false,
            no_verdict_before,
            failures: 0,
            losses,
        }
    }

    pub(super) fn succeeded(&mut self, now: Instant) {
        if self.reach != Reach::Reachable {
            (self.reach, self.since) = (Reach::Reachable, now);
        }
        (self.last_contact, self.no_verdict_before, self.failures) = (now, now, 0);
        self.is_silent = false;
    }

    /// A busy member stays reachable. One that the hub has yet to identify cannot become so.
    pub(super) fn busy(&mut self, now: Instant, pause: Duration) {
        if self.reach == Reach::Reachable {
            self.succeeded(now);
        } else {
            self.refused(false, now);
        }
        self.last_contact = now + pause;
    }

    pub(super) fn refused(&mut self, is_certain: bool, now: Instant) {
        self.last_contact = now;
        self.failed(is_certain, now);
        self.is_silent = false;
    }

    /// The hub was not listening for a while, which also breaks connections.
    pub(super) fn interrupted(&mut self) {
        if self.reach == Reach::Reachable {
            self.no_verdict_before = self.last_contact + TAKEOVER_GRACE;
        }
    }

    pub(super) fn failed(&mut self, is_certain: bool, now: Instant) {
        self.is_silent = true;
        self.failures = self.failures.saturating_add(1);
        if !is_certain && (self.failures < FAILURES_MIN || now < self.no_verdict_before) {
            return;
        }
        if self.reach == Reach::Reachable {
            self.losses.push_front(now);
            self.losses.truncate(FLAP_LOSSES);
        }
        (self.reach, self.since) = (Reach::Unreachable, self.last_contact);
    }

    pub(super) fn is_flapping(&self, now: Instant) -> bool {
        self.losses.get(FLAP_LOSSES - 1).is_some_and(|oldest| now - *oldest < FLAP_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> impl Fn(u64) -> Instant {
        let start = quorate_env::Clock::real().now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn unreachability_needs_two_failures_and_counts_from_the_last_contact() {
        let at = clock();
        let mut health = Health::new(at(0), false);
        health.succeeded(at(1));
        health.succeeded(at(2));
        health.failed(false, at(3));
        assert_eq!((health.reach, health.since), (Reach::Reachable, at(1)));
        health.failed(false, at(4));
        assert_eq!((health.reach, health.since), (Reach::Unreachable, at(2)));
    }

    #[test]
    fn a_new_leader_waits_for_a_member_that_was_ready_unless_the_problem_is_certain() {
        let at = clock();
        let mut health = Health::new(at(0), true);
        for second in 0..10 {
            health.failed(false, at(second));
        }
        assert_eq!(health.reach, Reach::Unknown);
        health.failed(false, at(10));
        assert_eq!((health.reach, health.since), (Reach::Unreachable, at(0)));
        let mut health = Health::new(at(0), true);
        health.failed(true, at(0));
        assert_eq!(health.reach, Reach::Unreachable);
    }

    #[test]
    fn a_link_that_flaps_for_five_minutes_is_never_away_for_long_and_settles_afterwards() {
        let at = clock();
        let mut health = Health::new(at(0), false);
        for second in 0..300 {
            if second % 6 < 3 {
                health.succeeded(at(second));
            } else {
                health.failed(false, at(second));
            }
            assert!(at(second) - health.since <= Duration::from_secs(3), "at {second} s");
            assert_eq!(health.is_flapping(at(second)), second >= 16, "at {second} s");
        }
        health.succeeded(at(300));
        assert_eq!([585, 586].map(|second| health.is_flapping(at(second))), [true, false]);
    }
}
