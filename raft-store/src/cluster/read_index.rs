//! Linearizable reads: one confirmation by the quorum for all that wait for one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{LinearizerOption, ReadPolicy};
use parking_lot::Mutex;
use quorate_env::{Clock, Scope};
use tokio::sync::{mpsc, oneshot};

use crate::cluster::election::Elections;
use crate::cluster::leader::LeaderLink;
use crate::error::ReadError;
use crate::metrics::Metrics;
use crate::raft::Raft;
use crate::status::MemberId;

/// So many reads may wait for a confirmation; further ones wait for a place.
const WAITING_READS: usize = 8192;
/// One round of a confirmation, within one rack.
const ROUND_LIMIT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Where a waiting read gets its index; `None` if no leader confirmed one.
type Waiting = oneshot::Sender<Option<u64>>;

/// Gives out log indexes such that a state that has applied them shows all writes acknowledged before.
#[derive(Clone)]
pub(crate) struct ReadIndexer {
    raft: Raft,
    waiting: mpsc::Sender<Waiting>,
    receiver: Arc<Mutex<Option<mpsc::Receiver<Waiting>>>>,
    metrics: Arc<Metrics>,
    elections: Arc<Elections>,
    /// Set before this process first changes the membership, because openraft's metrics show a change only later; and by a
    /// round that saw other members, one of which may remove the rest and answer writes that are not yet applied here.
    may_have_peers: Arc<AtomicBool>,
    clock: Clock,
}

impl ReadIndexer {
    pub(crate) fn new(raft: Raft, metrics: Arc<Metrics>, elections: Arc<Elections>, clock: Clock) -> Self {
        let (waiting, receiver) = mpsc::channel(WAITING_READS);
        let receiver = Arc::new(Mutex::new(Some(receiver)));
        Self { raft, waiting, receiver, metrics, elections, may_have_peers: Arc::default(), clock }
    }

    /// Whether `own` is the only member, learners included. Then every answer that a client has had came from its applied
    /// state, and no other member can have a newer one.
    pub(crate) fn is_alone(&self, own: MemberId) -> bool {
        if self.may_have_peers.load(Ordering::SeqCst) {
            return false;
        }

        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(own) && metrics.membership_config.nodes().map(|(id, _)| *id).eq([own])
    }

    fn has_peers(&self) -> bool {
        self.raft.server_metrics().borrow_watched().membership_config.nodes().nth(1).is_some()
    }

    /// Ends [`ReadIndexer::is_alone`] until the next start.
    pub(crate) fn expect_peers(&self) {
        self.may_have_peers.store(true, Ordering::SeqCst);
    }

    /// Confirm with the quorum that this member leads; `None` if it does not.
    pub(crate) async fn local(&self) -> Option<u64> {
        let (confirmations, limit) = (&self.elections.confirmations, self.elections.timing.stretch(ROUND_LIMIT));
        let round = confirmations.begin_round();
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(limit);
        let read_at = *self.raft.get_read_linearizer(option).await.ok()?.read_log_id().log_id();
        if quorate_env::bugs::happens("EarlyConfirmation") {
            return Some(read_at.index);
        }
        // openraft can return before a quorum has answered the heartbeats that it has just sent.
        let confirmed = confirmations.confirmed(read_at.leader_id, round, self.raft.server_metrics());
        self.clock.timeout(limit, confirmed).await.ok()?.then_some(read_at.index)
    }

    /// Answer waiting reads, all that wait with one round, until the scope ends.
    pub(crate) async fn run(self, leader: LeaderLink, scope: Scope) {
        let Some(mut receiver) = self.receiver.lock().take() else { return };
        let mut batch = Vec::new();
        while !scope.is_cancelled() {
            let received = tokio::select! {
                received = receiver.recv_many(&mut batch, WAITING_READS) => received,
                () = scope.cancelled() => return,
            };
            if received == 0 {
                return;
            }
            let started = leader.clock().now();
            self.elections.progress.reads.begin();
            let had_peers = self.has_peers();
            let index = self.round(&leader).await;
            if had_peers || self.has_peers() || (index.is_some() && !leader.is_self()) {
                self.expect_peers();
            }
            if index.is_some() {
                self.elections.progress.reads.complete();
            }
            self.metrics.latencies.read_index.observe(started.elapsed().as_secs_f64());
            for waiting in batch.drain(..) {
                // The reader may have gone.
                waiting.send(index).ok();
            }
        }
    }

    async fn round(&self, leader: &LeaderLink) -> Option<u64> {
        let limit = self.elections.timing.stretch(ROUND_LIMIT);
        if leader.is_self() {
            return leader.clock().timeout(limit, self.local()).await.ok().flatten();
        }
        leader.read_index(limit).await
    }

    /// An index to wait for, confirmed after this call began.
    pub(crate) async fn confirm(&self, clock: &Clock, deadline: Duration) -> Result<u64, ReadError> {
        let tries = async {
            loop {
                let (answer, answered) = oneshot::channel();
                if self.waiting.send(answer).await.is_err() {
                    return Err(ReadError::Unavailable("the store is closing".to_owned()));
                }
                match answered.await {
                    Ok(Some(index)) => return Ok(index),
                    Ok(None) => clock.sleep(RETRY_PAUSE).await,
                    Err(_closed) => return Err(ReadError::Unavailable("the store is closing".to_owned())),
                }
            }
        };
        clock.timeout(deadline, tries).await.unwrap_or(Err(ReadError::Timeout(deadline)))
    }
}
