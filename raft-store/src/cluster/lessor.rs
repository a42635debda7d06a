//! How long each lease still has. Only the leader knows: it counts by its own monotonic clock, and asks to revoke what has
//! run out. Renewals are not replicated, so a new leader gives every lease its full time again.
//!
//! No lease ends early: a renewal counts from when it arrived, and is acknowledged only after a quorum has confirmed, later
//! still, that this member leads. A later leader begins to count after that, and a revocation enters the log only in
//! the term that has decided on it.
//!
//! Time in which the leader stood still, or could not have confirmed a renewal, is added to every lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::cluster::commit::Committer;
use crate::cluster::leader::LeaderLink;
use crate::cluster::peer::proto::{LeaseRequest, LeaseResponse};
use crate::cluster::read_index::ReadIndexer;
use crate::error::ReadError;
use crate::proto::etcd::etcdserverpb::LeaseRevokeRequest;
use crate::proto::etcd::quorate::etcd::v1 as proto;
use crate::raft::machine::StateMachine;
use crate::state::etcd::records::{self, Lease};
use crate::state::read::Reader;
use crate::status::Leadership;

/// Between two looks at what has run out.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Two looks that are further apart had a stall between them.
const STALL: Duration = Duration::from_secs(1);
/// One look revokes at most so many leases, so that writes have their turn.
const REVOKE_AT_ONCE: usize = 500;
/// A renewal that is not confirmed by then has failed.
const CONFIRM_LIMIT: Duration = Duration::from_secs(5);
/// Between two tries to reach a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// See the module.
pub(crate) struct Lessor {
    leader: LeaderLink,
    read_indexer: ReadIndexer,
    machine: StateMachine,
    reader: Reader,
    clock: Clock,
    times: Mutex<Times>,
}

/// What the leader of one term knows; empty elsewhere.
#[derive(Debug, Default)]
struct Times {
    term: u64,
    by_id: BTreeMap<i64, Time>,
    last_look: Option<Instant>,
}

impl Times {
    /// What was known in an earlier term says nothing any more.
    fn begin(&mut self, term: u64) {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
    }

    /// Notes a look, and returns the time since the last one in which no renewal could have been served.
    fn lost_time(&mut self, now: Instant, was_serving: bool) -> Duration {
        let gap = self.last_look.replace(now).map_or(Duration::ZERO, |last| now.saturating_duration_since(last));
        match (was_serving, gap > STALL) {
            (false, _) => gap,
            // One period still counts, so that leases also expire on a leader that is always late.
            (true, true) => gap.saturating_sub(LOOK_EVERY),
            (true, false) => Duration::ZERO,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Time {
    /// Tells the lease from an earlier one of its id.
    granted: u64,
    until: Instant,
    /// It has been asked to be revoked, and cannot be renewed any more.
    ends: bool,
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or_default())
}

impl Lessor {
    pub(crate) fn new(
        leader: LeaderLink,
        read_indexer: ReadIndexer,
        machine: StateMachine,
        reader: Reader,
    ) -> Arc<Self> {
        let clock = leader.clock().clone();
        Arc::new(Self { leader, read_indexer, machine, reader, clock, times: Mutex::default() })
    }

    /// Renew a lease, or look at it, wherever the leader is; an election is waited for. `None` if no leader answered in time.
    pub(crate) async fn ask(&self, id: i64, renew: bool) -> Option<LeaseResponse> {
        let asking = async {
            loop {
                let mut changes = self.leader.subscribe();
                let before = changes.borrow_and_update().leader;
                let answer = tokio::select! {
                    biased;
                    answer = self.ask_once(id, renew) => answer,
                    // The next leader counts already: the lease would run out while a silent one is waited for.
                    _changed = changes.wait_for(|now| now.leader != before) => None,
                };
                match answer {
                    Some(answer) => return answer,
                    None => self.clock.sleep(RETRY_PAUSE).await,
                }
            }
        };
        self.clock.timeout(CONFIRM_LIMIT, asking).await.ok()
    }

    async fn ask_once(&self, id: i64, renew: bool) -> Option<LeaseResponse> {
        if self.leader.is_self() {
            return Some(self.answer(id, renew).await).filter(|answer| answer.leader);
        }
        let mut link = self.leader.to_leader()?;
        let request = LeaseRequest { id, renew, cluster_tag: self.leader.cluster_tag() };
        link.lease(request, CONFIRM_LIMIT).await.ok().filter(|answer| answer.leader)
    }

    /// What this member says as the leader.
    pub(crate) async fn answer(&self, id: i64, renew: bool) -> LeaseResponse {
        let arrived = self.clock.now();
        let not_leader = LeaseResponse::default();
        if !self.is_confirmed().await {
            return not_leader;
        }
        let now = self.leader.now();
        // What was granted before was applied here before the confirmation.
        let lease = match self.reader.view(move |view| Ok(records::lease(view, id)?)).await {
            Ok(lease) => lease,
            Err(error) => {
                tracing::warn!(%error, "a lease cannot be read");
                return not_leader;
            }
        };
        let absent = LeaseResponse { leader: now.is_self, ..LeaseResponse::default() };
        let Some(Lease { seconds: granted_seconds, granted }) = lease else { return absent };
        let full = arrived + seconds(granted_seconds);
        let mut times = self.times.lock();
        if !now.is_self || times.term > now.term {
            return not_leader;
        }
        times.begin(now.term);
        // Not from `arrived`: another leader may have acknowledged a later renewal while this one waited.
        let new = Time { granted, until: self.clock.now() + seconds(granted_seconds), ends: false };
        let time = times.by_id.entry(id).or_insert(new);
        if time.granted != granted {
            *time = new;
        }
        if renew && time.ends {
            return absent;
        }
        if renew {
            time.until = time.until.max(full);
        }
        let remaining = time.until.saturating_duration_since(self.clock.now());
        let remaining_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        LeaseResponse { leader: true, found: true, granted_seconds, remaining_ms }
    }

    /// A quorum says, after this was called, that this member leads; and it has applied all that was acknowledged before.
    async fn is_confirmed(&self) -> bool {
        let Ok(index) = self.read_indexer.confirm(&self.clock, CONFIRM_LIMIT).await else { return false };
        let mut applied = self.machine.subscribe_applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(self.clock.timeout(CONFIRM_LIMIT, reached).await, Ok(Ok(_))) && self.leader.is_self()
    }

    /// Follow which leases there are; returns those whose time is over, and where they were granted.
    async fn look(&self, now: Leadership) -> Result<Vec<(i64, u64)>, ReadError> {
        let begins = self.times.lock().term != now.term;
        if !now.is_self || (begins && !self.is_confirmed().await) {
            *self.times.lock() = Times::default();
            return Ok(Vec::new());
        }
        let leases = self.reader.view(|view| Ok(records::leases(view)?)).await?;
        let was_serving = leases.is_empty() || self.is_confirmed().await;
        let at = self.clock.now();
        let mut times = self.times.lock();
        if times.term > now.term {
            return Ok(Vec::new());
        }
        times.begin(now.term);
        let lost = times.lost_time(at, was_serving);
        let mut by_id = BTreeMap::new();
        for (id, Lease { seconds: granted_seconds, granted }) in leases {
            let new = Time { granted, until: at + seconds(granted_seconds), ends: false };
            let known = times.by_id.get(&id).filter(|time| time.granted == granted);
            let extended = |time: &Time| Time { until: (time.until + lost).min(new.until), ..*time };
            by_id.insert(id, known.map_or(new, extended));
        }
        #[cfg(feature = "seeded-bugs")]
        by_id
            .values_mut()
            .filter(|_| crate::bugs::happens(crate::bugs::Bug::LostLease))
            .for_each(|time| time.until = at);
        #[cfg(feature = "seeded-bugs")]
        by_id.retain(|_, time| time.until > at || !crate::bugs::happens(crate::bugs::Bug::EndlessLease));
        let mut over = Vec::new();
        for (id, time) in by_id.iter_mut().filter(|(_, time)| time.until <= at).take(REVOKE_AT_ONCE) {
            time.ends = true;
            over.push((*id, time.granted));
        }
        times.by_id = by_id;
        Ok(over)
    }
}

/// Revoke, while leading, the leases whose time is over.
pub(crate) async fn run_as_leader(lessor: Arc<Lessor>, committer: Committer) {
    loop {
        lessor.clock.sleep(LOOK_EVERY).await;
        let now = lessor.leader.now();
        let over = match lessor.look(now).await {
            Ok(over) => over,
            Err(error) => {
                tracing::warn!(%error, "cannot look for expired leases");
                continue;
            }
        };
        for (id, granted) in over {
            let command = proto::command::Command::Revoke(LeaseRevokeRequest { id });
            let command =
                proto::Command { command: Some(command), by_store: true, granted, ..proto::Command::default() };
            match committer.commit_as_leader(now.term, &command).await {
                Ok(()) => tracing::debug!(id, "a lease expired"),
                Err(error) => {
                    tracing::warn!(id, %error, "an expired lease remains until the next check");
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::{Env, Scope};

    use super::*;
    use crate::{CommitError, Config, Consistency, Store};

    #[tokio::test(start_paused = true)]
    async fn what_the_leader_of_an_earlier_term_has_decided_is_not_committed() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let store = Store::open(Config::in_memory("m1"), env, Scope::root("test")).await.unwrap();
        store.confirm(Consistency::Linearizable).await.unwrap();
        let term = store.leadership().wait_for(|now| now.is_self).await.unwrap().term;
        let (committer, command) = (&store.0.committer, proto::Command::default());
        let outdated = committer.commit_as_leader(term - 1, &command).await;
        assert!(matches!(outdated, Err(CommitError::Unavailable(_))), "{outdated:?}");
        committer.commit_as_leader(term, &command).await.unwrap();
    }

    #[test]
    fn stalls_and_time_without_a_quorum_are_given_back() {
        let (mut times, start) = (Times::default(), Clock::real().now());
        let looks = [(0, true), (600, true), (60_600, true), (61_100, false), (61_600, true)];
        let lost = looks.map(|(at, was_serving)| times.lost_time(start + Duration::from_millis(at), was_serving));
        assert_eq!(lost, [0, 0, 59_500, 500, 0].map(Duration::from_millis));
    }
}
