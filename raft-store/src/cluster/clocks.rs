//! Keeps this member's wall clock at the time of the majority.
//!
//! Answers to handshakes and pre-votes carry the sender's machine time, so a candidate has read the clocks of a quorum before
//! it can win. What most voters show goes into the process's [`Clock`], by which every deadline, TTL and timestamp is computed.
//! The clock carries that time on monotonically, so a step of the machine's clock has no effect until a majority follows it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::{Instant, SKEW_TOLERANCE};

use crate::raft::StoredMembership;
use crate::raft::machine::StateMachine;
use crate::status::MemberId;

/// Half of a round trip is the error of its reading, which must stay well below [`SKEW_TOLERANCE`].
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// Spans two rounds of handshakes, also if each waits for a dead member.
const READING_LIFETIME: Duration = Duration::from_secs(4);

/// See the module.
pub(crate) struct Clocks {
    own: MemberId,
    machine: StateMachine,
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What another member's machine showed, and when.
    readings: BTreeMap<MemberId, (Timestamp, Instant)>,
    basis: Basis,
    is_wrong: bool,
}

/// Where the process's time comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Basis {
    #[default]
    Machine,
    Tie,
    /// Lasts until another majority replaces it.
    Majority,
}

impl Clocks {
    pub(crate) fn new(own: MemberId, machine: StateMachine, clock: Clock) -> Self {
        Self { own, machine, clock, state: Mutex::default() }
    }

    /// What this member's answers carry: its machine's time in Unix milliseconds.
    pub(crate) fn shown_ms(&self) -> i64 {
        self.clock.machine_wall().as_millisecond()
    }

    /// Whether this machine's clock differs from the majority's.
    pub(crate) fn is_wrong(&self) -> bool {
        self.state.lock().is_wrong
    }

    /// Takes the time in an answer that has just arrived. Release 0.3.0 sends none.
    pub(crate) fn note(&self, member: MemberId, shown_ms: Option<i64>, sent: Instant, membership: &StoredMembership) {
        let round_trip = self.clock.now().saturating_duration_since(sent);
        let shown = shown_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());

        if let Some(shown) = shown.filter(|_| round_trip <= ROUND_TRIP_MAX) {
            self.state.lock().readings.insert(member, (shown, sent + round_trip / 2));
            self.review(membership);
        }
    }

    /// Sets the process's time by the current readings.
    pub(crate) fn review(&self, membership: &StoredMembership) {
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        if voters.iter().all(|voter| *voter == self.own) {
            self.forget();
            return;
        }

        let last_write = i64::try_from(self.machine.scalars().clock).ok();
        let last_write = last_write.and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
        let mut state = self.state.lock();
        let (now, own) = (self.clock.now(), self.clock.machine_wall());
        state.readings.retain(|_, (_, at)| now.saturating_duration_since(*at) < READING_LIFETIME);

        let others = state.readings.iter().filter(|(member, _)| voters.contains(member));
        let others = others.filter_map(|(_, (shown, at))| shown.checked_add(now.saturating_duration_since(*at)).ok());
        let times: Vec<Timestamp> = voters.contains(&self.own).then_some(own).into_iter().chain(others).collect();

        if let Some(time) = majority(&times, voters.len()) {
            state.basis = Basis::Majority;
            self.clock.set_agreed(Some(time));
        } else if let Some(time) = tie_break(&times, last_write).filter(|_| state.basis != Basis::Majority) {
            state.basis = Basis::Tie;
            self.clock.set_agreed(Some(time));
        }

        let ahead = own.duration_since(self.clock.wall());
        let is_wrong = state.basis == Basis::Majority && ahead.abs() > SKEW_TOLERANCE;
        match (std::mem::replace(&mut state.is_wrong, is_wrong), is_wrong) {
            (false, true) => tracing::warn!(
                seconds_ahead = ahead.as_secs(),
                "this machine's clock differs from the majority's; the member uses their time until it is set"
            ),
            (true, false) => tracing::info!("this machine's clock agrees with the majority's again"),
            _ => {}
        }
    }

    /// Returns to the machine's time if no peer is heard. The monotonic clock stands still while a machine is suspended, and
    /// by the time that it carried on, the peers' newer certificates would never become valid.
    pub(crate) fn forget_if_unheard(&self) {
        if self.state.lock().readings.is_empty() {
            self.forget();
        }
    }

    fn forget(&self) {
        if std::mem::take(&mut *self.state.lock()).basis != Basis::Machine {
            self.clock.set_agreed(None);
        }
    }
}

/// The first of `times` with which more than half of all voters agree.
fn majority(times: &[Timestamp], voters: usize) -> Option<Timestamp> {
    let agreeing = |time: Timestamp| times.iter().filter(|other| distance(time, **other) <= SKEW_TOLERANCE).count();
    times.iter().copied().find(|time| agreeing(*time) * 2 > voters)
}

/// Without a majority, the lower median: an early time only delays what expires. A clock that is behind the store's last write
/// is known to be wrong, unless all are.
fn tie_break(times: &[Timestamp], last_write: Timestamp) -> Option<Timestamp> {
    if times.len() < 2 {
        return None;
    }

    let is_plausible = |time: &Timestamp| last_write.duration_since(*time) <= SKEW_TOLERANCE;
    let mut candidates: Vec<Timestamp> = times.iter().copied().filter(is_plausible).collect();
    if candidates.is_empty() {
        candidates = times.to_vec();
    }

    candidates.sort_unstable();
    Some(candidates[(candidates.len() - 1) / 2])
}

fn distance(one: Timestamp, other: Timestamp) -> SignedDuration {
    one.duration_since(other).abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: &[i64]) -> Vec<Timestamp> {
        seconds.iter().map(|second| Timestamp::from_second(*second).unwrap()).collect()
    }

    #[test]
    fn a_majority_is_one_of_all_voters_and_not_of_those_that_answer() {
        let agreed = |seconds: &[i64], voters| majority(&at(seconds), voters).map(Timestamp::as_second);

        assert_eq!(agreed(&[101, 100, 9000], 3), Some(101));
        assert_eq!(agreed(&[9000, 100, 101], 3), Some(100));
        assert_eq!(agreed(&[100, 102, 104], 3), Some(100));
        assert_eq!(agreed(&[9000, 100], 3), None);
        assert_eq!(agreed(&[100, 100, 9000], 5), None);
        assert_eq!(agreed(&[100, 100, 9000, 9000], 4), None);
    }

    #[test]
    fn a_tie_goes_to_the_earlier_clock_unless_the_store_proves_it_wrong() {
        let chosen =
            |seconds: &[i64], last_write| tie_break(&at(seconds), at(&[last_write])[0]).map(Timestamp::as_second);

        assert_eq!(chosen(&[9000, 100], 90), Some(100));
        assert_eq!(chosen(&[5, 100], 90), Some(100));
        assert_eq!(chosen(&[95, 200, 200], 90), Some(200));
        assert_eq!(chosen(&[9000, 100], 20_000), Some(100));
        assert_eq!(chosen(&[9000], 90), None);
    }
}
