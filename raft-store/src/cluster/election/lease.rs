//! The leader lease and the election timer of one member, as a pure function of what it has heard and when.

use std::time::Duration;

use quorate_env::clock::Instant;

use crate::raft::Vote;
use crate::raft::timing::Limits;
use crate::status::MemberId;

/// Each failed election doubles the time for the next, so often at most: disks may be slower than was measured.
const MOST_DOUBLINGS: u32 = 3;

/// See the module.
#[derive(Debug)]
pub(super) struct Lease {
    /// The highest that was seen.
    vote: Option<Vote>,
    /// When `vote` was first seen, or this member last led.
    since: Instant,
    /// The last heartbeat under `vote`.
    heard: Option<Instant>,
    /// When the leader's process was found to be gone.
    waived: Option<Instant>,
    /// When the election in progress began, and how many have failed before it.
    ballot: Option<(Instant, u32)>,
    /// While this member leads: whether a quorum answers it.
    leading: Option<bool>,
    abdicated: Option<Vote>,
    /// A candidate that would win against this member has asked for a pre-vote.
    rival: bool,
}

impl Lease {
    pub(super) fn new(vote: Option<Vote>, now: Instant) -> Self {
        Self { vote, since: now, heard: None, waived: None, ballot: None, leading: None, abdicated: None, rival: false }
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        self.vote.filter(|vote| vote.committed).map(|vote| vote.leader_id.node_id)
    }

    /// A higher vote ends the lease of the leader before.
    pub(super) fn observe(&mut self, vote: Option<Vote>, now: Instant) {
        if vote > self.vote {
            let is_new_term = vote.map(|vote| vote.leader_id.term) > self.vote.map(|vote| vote.leader_id.term);
            (self.vote, self.since, self.heard, self.waived, self.leading) = (vote, now, None, None, None);
            let failed = self.ballot.map_or(0, |(_, failed)| failed + u32::from(is_new_term));
            self.ballot = Some((now, failed));
        }
    }

    /// A leader's message has come. Returns the time since the one before, if it renews the lease.
    pub(super) fn renew(&mut self, vote: Vote, now: Instant, limits: &Limits) -> Option<Duration> {
        self.observe(Some(vote), now);
        // What a dead leader has sent may be read after its death was noticed.
        let is_posthumous = self.waived.is_some_and(|at| now < at + limits.spread);
        if self.vote != Some(vote) || is_posthumous {
            return None;
        }
        (self.waived, self.ballot, self.rival) = (None, None, false);
        self.heard.replace(now).map(|before| now.saturating_duration_since(before))
    }

    pub(super) fn waive(&mut self, leader: MemberId, now: Instant) -> bool {
        let waives = self.leader() == Some(leader) && self.waived.is_none();
        if waives {
            (self.waived, self.ballot) = (Some(now), None);
        }
        waives
    }

    pub(super) fn is_waived(&self) -> bool {
        self.waived.is_some()
    }

    /// Returns whether this member is still to send heartbeats under `vote`.
    pub(super) fn lead(&mut self, vote: Vote, has_quorum: bool, now: Instant) -> bool {
        self.observe(Some(vote), now);
        let goes_on = self.abdicated != Some(vote);
        if self.vote == Some(vote) {
            (self.leading, self.since, self.ballot, self.rival) = (Some(has_quorum && goes_on), now, None, false);
        }
        goes_on
    }

    pub(super) fn step_down(&mut self) {
        self.leading = None;
    }

    pub(super) fn abdicate(&mut self, vote: Vote) {
        self.abdicated = Some(vote);
        if self.vote == Some(vote) {
            self.leading = Some(false);
        }
    }

    pub(super) fn leads_in_vain(&self) -> bool {
        self.leading == Some(false)
    }

    /// When this member last sent heartbeats, if it leads with a quorum.
    pub(super) fn led_at(&self) -> Option<Instant> {
        (self.leading == Some(true)).then_some(self.since)
    }

    /// Whether a leader is at work as far as this member knows.
    pub(super) fn holds(&self, now: Instant, limits: &Limits) -> bool {
        self.leading == Some(true) || (self.waived.is_none() && self.heard.is_some_and(|at| now < at + limits.lease))
    }

    /// An election begins; this member's vote in it is seen only after a sync.
    pub(super) fn stand(&mut self, now: Instant) {
        self.ballot = Some((now, self.ballot.map_or(0, |(_, failed)| failed)));
    }

    fn ballot_ends(&self, limits: &Limits) -> Option<Instant> {
        // The first election's own vote counts as a new term.
        self.ballot.map(|(began, failed)| began + limits.round * (1 << failed.saturating_sub(1).min(MOST_DOUBLINGS)))
    }

    /// Whether an election is in progress that another one would spoil.
    pub(super) fn is_voting(&self, now: Instant, limits: &Limits) -> bool {
        self.ballot_ends(limits).is_some_and(|end| now < end)
    }

    pub(super) fn meet_rival(&mut self) {
        self.rival = true;
    }

    pub(super) fn has_rival(&self) -> bool {
        self.rival
    }

    /// When to start a pre-vote.
    pub(super) fn due(&self, limits: &Limits, jitter: Duration) -> Instant {
        match (self.ballot_ends(limits), self.waived) {
            (Some(end), _) => end + jitter,
            (None, Some(waived)) => waived,
            (None, None) => self.heard.unwrap_or(self.since) + limits.election + jitter,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Clock;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const LIMITS: Limits = Limits {
        heartbeat: Duration::from_millis(30),
        lease: Duration::from_millis(200),
        election: Duration::from_millis(300),
        spread: Duration::from_millis(100),
        round: Duration::from_millis(250),
    };

    fn following() -> (Lease, Vote, Instant) {
        let (start, leader) = (Clock::real().now(), Vote::new_committed(2, 7));
        let mut lease = Lease::new(None, start);
        assert_eq!(lease.renew(leader, start, &LIMITS), None);
        (lease, leader, start)
    }

    #[test]
    fn silence_waits_for_the_timer_and_a_deposed_leader_does_not_break_it() {
        let (mut lease, leader, start) = following();
        assert_eq!(lease.renew(leader, start + 40 * MS, &LIMITS), Some(40 * MS));
        assert_eq!(lease.renew(Vote::new_committed(1, 9), start + 200 * MS, &LIMITS), None);
        assert!(lease.holds(start + 239 * MS, &LIMITS) && !lease.holds(start + 240 * MS, &LIMITS));
        assert_eq!(lease.due(&LIMITS, 5 * MS), start + 345 * MS);
    }

    #[test]
    fn a_waiver_is_due_at_once_and_ends_if_the_leader_lives() {
        let (mut lease, leader, start) = following();
        assert!(!lease.waive(8, start) && lease.waive(7, start));
        lease.renew(leader, start + MS, &LIMITS);
        assert!(!lease.holds(start + MS, &LIMITS));
        assert_eq!(lease.due(&LIMITS, 5 * MS), start);
        lease.renew(leader, start + 100 * MS, &LIMITS);
        assert!(lease.holds(start + 100 * MS, &LIMITS));
    }

    #[test]
    fn failed_elections_get_more_time_up_to_a_bound() {
        let (mut lease, _, start) = following();
        let ends = (3..10).map(|term| {
            lease.stand(start);
            lease.observe(Some(Vote::new(term, 1)), start);
            (lease.due(&LIMITS, Duration::ZERO) - start).as_millis()
        });
        assert_eq!(ends.collect::<Vec<_>>(), [250, 500, 1000, 2000, 2000, 2000, 2000]);
    }

    #[test]
    fn a_leader_holds_the_lease_only_with_a_quorum_and_until_it_hands_over() {
        let (mut lease, _, now) = following();
        let own = Vote::new_committed(3, 1);
        assert!(lease.lead(own, false, now) && lease.leads_in_vain() && !lease.holds(now, &LIMITS));
        assert!(lease.lead(own, true, now) && lease.holds(now, &LIMITS));
        lease.abdicate(own);
        assert!(!lease.lead(own, true, now) && !lease.holds(now, &LIMITS));
    }
}
