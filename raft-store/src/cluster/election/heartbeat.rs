//! The leader's heartbeats: they keep the followers' leases, and their answers show whether a quorum is reached.
//!
//! They are empty appends, which members of every version accept. Unlike openraft's they do not wait for each other, and a
//! follower answers them without its disk, so neither distance nor slow syncs make a leader look dead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_env::clock::Instant;

use super::{Elections, is_quorum};
use crate::cluster::membership_check::Admission;
use crate::cluster::peer::link::Purpose;
use crate::cluster::peer::{convert, proto};
use crate::cluster::routes::Routes;
use crate::raft::{Raft, StoredMembership, Vote};
use crate::status::MemberId;

/// A heartbeat's answer is awaited for so long within one rack …
const ANSWER_LIMIT: Duration = Duration::from_millis(500);
/// … and while so many more are sent to the same member at most.
const MAX_IN_FLIGHT: u32 = 128;
/// openraft's own heartbeats repeat the commit index. A read has to wait for one that is in flight, so they are rare.
const COMMIT_EVERY: Duration = Duration::from_millis(250);
/// A leader that no quorum has answered for so many election timeouts stops renewing leases.
const QUORUM_TIMEOUTS: u32 = 2;

/// See the module.
pub(crate) struct Heartbeats {
    pub(crate) elections: Arc<Elections>,
    pub(crate) raft: Raft,
    pub(crate) routes: Routes,
    pub(crate) admission: Arc<Admission>,
}

/// The member, and its answer if one came.
type Answer = (MemberId, Option<proto::AppendResponse>);

impl Heartbeats {
    /// Ends with openraft.
    pub(crate) async fn run(self) {
        let mut server = self.raft.server_metrics();
        loop {
            let leads = {
                let now = server.borrow_and_update();
                (now.state == ServerState::Leader).then_some(now.vote)
            };
            if let Some(vote) = leads {
                self.lead(vote).await;
                self.elections.lease.lock().step_down();
                self.elections.unserved.lock().clear();
            }
            if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns when this member does not lead under `vote` any more.
    async fn lead(&self, vote: Vote) {
        let Elections { clock, own, .. } = &*self.elections;
        let mut in_flight = FuturesUnordered::new();
        let mut answered: BTreeMap<MemberId, Instant> = BTreeMap::new();
        let (mut next, mut next_commit, mut awake_since) = (clock.now(), clock.now(), clock.now());
        let mut had_quorum = true;
        loop {
            tokio::select! {
                biased;
                () = clock.sleep_until(next) => {}
                Some((member, answer)) = in_flight.next() => {
                    let answer: Option<proto::AppendResponse> = answer;
                    self.note_unserved(member, answer.is_some_and(|answer| answer.unserved));
                    match answer.map(|answer| answer.refused) {
                        Some(None) => drop(answered.insert(member, clock.now())),
                        // openraft has to see the higher vote itself.
                        Some(Some(_)) => next_commit = clock.now(),
                        None => {}
                    }
                    continue;
                }
            }
            let Some(membership) = self.membership_under(vote).await else { return };
            let (limits, now) = (self.elections.limits(), clock.now());
            if had_quorum && now.saturating_duration_since(next) > limits.lease {
                // No answers could come while this member itself stood still.
                awake_since = now;
            }
            let is_recent = |at: Instant| now.saturating_duration_since(at) < limits.election * QUORUM_TIMEOUTS;
            let answers = |member: MemberId| member == *own || answered.get(&member).is_some_and(|at| is_recent(*at));
            let has_quorum = is_recent(awake_since) || is_quorum(&membership, answers);
            if std::mem::replace(&mut had_quorum, has_quorum) && !has_quorum {
                tracing::warn!("no quorum answers this leader; its followers may elect another");
            }
            let others: Vec<MemberId> = membership.nodes().map(|(id, _)| *id).filter(|id| id != own).collect();
            answered.retain(|member, _| others.contains(member));
            next = now + if others.is_empty() { COMMIT_EVERY } else { limits.heartbeat };
            let goes_on = self.elections.lease.lock().lead(vote, has_quorum, now);
            if goes_on {
                in_flight.extend(others.iter().filter_map(|member| self.send(vote, *member, limits.heartbeat)));
            }
            if now >= next_commit && !others.is_empty() {
                next_commit = now + COMMIT_EVERY + self.elections.timing.farthest() * 8;
                if self.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
        }
    }

    fn note_unserved(&self, member: MemberId, is_unserved: bool) {
        let mut unserved = self.elections.unserved.lock();
        if is_unserved {
            unserved.insert(member);
        } else {
            unserved.remove(&member);
        }
    }

    /// Asks openraft's core itself: a leader whose core hangs must not look alive.
    async fn membership_under(&self, vote: Vote) -> Option<Arc<StoredMembership>> {
        let current = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
        let watched = self.raft.metrics();
        let now = watched.borrow_watched();
        if current != vote || now.state != ServerState::Leader {
            return None;
        }
        if let Some(progress) = now.replication.as_ref().filter(|_| now.vote == vote) {
            let matched = progress.iter().filter_map(|(id, matched)| Some((*id, matched.as_ref()?.index))).collect();
            self.elections.acknowledged.lead(vote, matched, now.local_committed.map_or(0, |id| id.index));
        }
        Some(now.membership_config.clone())
    }

    fn send(&self, vote: Vote, member: MemberId, interval: Duration) -> Option<BoxFuture<'static, Answer>> {
        let mut link = self.routes.kept(member, Purpose::Pulse)?;
        let request = self.elections.complete(proto::AppendRequest {
            vote: Some(convert::vote(&vote)),
            cluster_tag: self.admission.tag(),
            receiver: member,
            keepalive: true,
            progress: self.elections.acknowledged.all(),
            ..proto::AppendRequest::default()
        });
        let limit = self.elections.timing.stretch(ANSWER_LIMIT.max(self.elections.timers.election()));
        let limit = limit.min(interval * MAX_IN_FLIGHT);
        Some(Box::pin(async move { (member, link.append_one(request, limit).await.ok()) }))
    }
}
