//! A proposal's way to its answer: to the leader, again after a leader change, until the deadline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Random};

use crate::cluster::leader::LeaderLink;
use crate::cluster::peer::link::Failure;
use crate::cluster::peer::{convert, proto};
use crate::cluster::propose::{Proposer, Refused};
use crate::error::CommitError;
use crate::limits;
use crate::limits::MAX_REQUEST_BYTES;
use crate::metrics::Metrics;
use crate::model::{Outcome, Transaction};
use crate::proto::etcd::quorate::etcd::v1 as etcd;
use crate::raft::machine::StateMachine;
use crate::state::apply::Reply;
use crate::state::entry::{self, Proposal, RequestId, Submission};

/// After a refusal the next try comes after a leader change, or after this.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A new leader takes writes a moment after it is known, so the pauses begin at this and double.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(1);

/// See the module. Clones share the request numbers.
#[derive(Clone)]
pub(crate) struct Committer {
    proposer: Proposer,
    leader: LeaderLink,
    machine: StateMachine,
    metrics: Arc<Metrics>,
    clock: Clock,
    deadline: Duration,
    origin: u64,
    sequence: Arc<AtomicU64>,
}

/// One more transaction waits, until this is dropped: its caller may go away at any moment.
struct Pending<'a>(&'a Metrics);

impl<'a> Pending<'a> {
    fn new(metrics: &'a Metrics) -> Self {
        metrics.pending.inc();
        Self(metrics)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.pending.dec();
    }
}

/// What one try came to.
enum Attempt {
    Done { index: u64, reply: Reply },
    Forgotten,
    Refused(Refused),
}

impl Committer {
    pub(crate) fn new(
        proposer: Proposer,
        leader: LeaderLink,
        machine: StateMachine,
        metrics: Arc<Metrics>,
        (random, deadline): (&Random, Duration),
    ) -> Self {
        let clock = leader.clock().clone();
        let origin = random.u64();
        Self { proposer, leader, machine, metrics, clock, deadline, origin, sequence: Arc::default() }
    }

    pub(crate) async fn commit(&self, transaction: &Transaction) -> Result<Outcome, CommitError> {
        limits::check(transaction)?;
        match self.propose(Proposal::Transaction(entry::encode_transaction(transaction))).await? {
            Reply::Outcome(outcome) => Ok(outcome),
            Reply::Untold => Err(CommitError::Untold),
            Reply::Etcd(_) | Reply::Several(_) | Reply::Forgotten | Reply::Done => {
                Err(CommitError::FateUnknown(self.deadline))
            }
        }
    }

    /// Put a command of the etcd API that this member has decided on as the leader of `term` into its own log. It is not
    /// forwarded or sent again, and a later term refuses it: each leader decides for itself.
    pub(crate) async fn commit_as_leader(&self, term: u64, command: &etcd::Command) -> Result<(), CommitError> {
        let submission = self.submission(Proposal::Etcd(command.encode_to_vec().into()));
        Ok(self.proposer.submit_in(Some(term), &submission).await.map(drop)?)
    }

    /// The same for the bytes of a command of the etcd API, which the caller has checked.
    pub(crate) async fn commit_etcd(&self, command: Bytes) -> Result<etcd::Reply, CommitError> {
        let (size, limit) = (command.len(), MAX_REQUEST_BYTES);
        if size > limit {
            return Err(CommitError::TooLarge { size, limit });
        }
        match self.propose(Proposal::Etcd(command)).await? {
            Reply::Etcd(reply) => Ok(*reply),
            Reply::Untold => Err(CommitError::Untold),
            Reply::Outcome(_) | Reply::Several(_) | Reply::Forgotten | Reply::Done => {
                Err(CommitError::FateUnknown(self.deadline))
            }
        }
    }

    fn propose(&self, proposal: Proposal) -> BoxFuture<'_, Result<Reply, CommitError>> {
        Box::pin(async move {
            if let Some(reason) = self.proposer.fenced() {
                return Err(CommitError::Fenced(reason.to_owned()));
            }
            let started = self.clock.now();
            let pending = Pending::new(&self.metrics);
            let writes = &self.proposer.progress().writes;
            writes.begin();
            let reply = self.until_deadline(proposal, started).await;
            // `Overloaded` is no progress: a stalled leader's queue fills up too.
            if matches!(reply, Ok(_) | Err(CommitError::DiskFull | CommitError::Unfit)) {
                writes.complete();
            }
            drop(pending);
            if reply.is_err() {
                self.metrics.failed.inc();
            }
            let took = self.clock.now().saturating_duration_since(started);
            self.metrics.latencies.propose.observe(took.as_secs_f64());
            reply
        })
    }

    /// A resend carries the same id, so that whichever copy is applied first is the only one.
    fn submission(&self, proposal: Proposal) -> Submission {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let id = RequestId { origin: self.origin, sequence };
        // Ties the caller's span, and so its request's id, to what every member says when it applies the transaction.
        tracing::debug!(origin = id.origin, sequence, "transaction submitted");
        Submission { id, known: self.machine.applied_index(), proposal }
    }

    async fn until_deadline(&self, proposal: Proposal, started: Instant) -> Result<Reply, CommitError> {
        let deadline = started + self.deadline;
        let mut submission = self.submission(proposal);
        let mut maybe_applied = false;
        let mut pause = FIRST_RETRY_PAUSE;
        loop {
            let mut changes = self.leader.subscribe();
            let before = *changes.borrow_and_update();
            let attempt = tokio::select! {
                biased;
                attempt = self.attempt(&submission, deadline) => attempt,
                // Whatever the old leader was doing with it, the new one knows whether it is in the log.
                _changed = changes.wait_for(|now| now.term != before.term && now.leader.is_some()) => {
                    Attempt::Refused(Refused::Lost)
                }
                () = self.clock.sleep_until(deadline) => Attempt::Refused(Refused::Lost),
            };
            match attempt {
                Attempt::Done { index, reply } => {
                    // An answer promises that the caller reads its own write here.
                    if !self.is_visible(index, deadline).await {
                        return Err(CommitError::FateUnknown(self.deadline));
                    }
                    return Ok(reply);
                }
                // This member was so far behind that even the first copy looked old; it was not applied.
                Attempt::Forgotten if !maybe_applied => submission = self.submission(submission.proposal),
                Attempt::Forgotten => return Err(CommitError::FateUnknown(self.deadline)),
                Attempt::Refused(Refused::DiskFull) if !maybe_applied => return Err(CommitError::DiskFull),
                Attempt::Refused(Refused::Overloaded) if !maybe_applied => return Err(CommitError::Overloaded),
                Attempt::Refused(Refused::Unfit) if !maybe_applied => return Err(CommitError::Unfit),
                Attempt::Refused(refused) => maybe_applied |= refused == Refused::Lost,
            }
            if self.clock.now() >= deadline {
                return Err(if maybe_applied {
                    CommitError::FateUnknown(self.deadline)
                } else {
                    CommitError::Unavailable("no leader was found in time".to_owned())
                });
            }
            pause = tokio::select! {
                _changed = changes.changed() => FIRST_RETRY_PAUSE,
                () = self.clock.sleep(pause) => RETRY_PAUSE.min(pause * 2),
            };
        }
    }

    async fn attempt(&self, submission: &Submission, deadline: Instant) -> Attempt {
        if self.leader.is_self() {
            return match self.proposer.submit(submission).await {
                Ok((index, reply @ (Reply::Outcome(_) | Reply::Etcd(_) | Reply::Untold))) => {
                    Attempt::Done { index, reply }
                }
                Ok((_, Reply::Forgotten)) => Attempt::Forgotten,
                Ok((_, Reply::Done | Reply::Several(_))) => Attempt::Refused(Refused::Lost),
                Err(refused) => Attempt::Refused(refused),
            };
        }
        let Some(mut link) = self.leader.to_leader() else { return Attempt::Refused(Refused::NotLeader) };
        let (transaction, etcd) = match submission.proposal.clone() {
            Proposal::Transaction(transaction) => (transaction, None),
            Proposal::Etcd(command) => (Bytes::new(), Some(command)),
        };
        let request = proto::CommitRequest {
            origin: submission.id.origin,
            sequence: submission.id.sequence,
            known: submission.known,
            transaction,
            cluster_tag: self.leader.cluster_tag(),
            etcd,
        };
        let left = deadline.saturating_duration_since(self.clock.now());
        let answer = match link.commit(request, left).await {
            Ok(answer) => answer,
            Err(Failure::NotConnected(_) | Failure::Untrusted(_)) => return Attempt::Refused(Refused::NotLeader),
            Err(_may_have_arrived) => return Attempt::Refused(Refused::Lost),
        };
        match convert::read_reply(answer.result) {
            Ok(Ok(reply)) => Attempt::Done { index: answer.index, reply },
            Ok(Err(proto::Refusal::NotLeader)) => Attempt::Refused(Refused::NotLeader),
            Ok(Err(proto::Refusal::Forgotten)) => Attempt::Forgotten,
            Ok(Err(proto::Refusal::DiskFull)) => Attempt::Refused(Refused::DiskFull),
            Ok(Err(proto::Refusal::Overloaded)) => Attempt::Refused(Refused::Overloaded),
            Ok(Err(proto::Refusal::Unfit)) => Attempt::Refused(Refused::Unfit),
            Ok(Err(proto::Refusal::Untold)) => Attempt::Done { index: answer.index, reply: Reply::Untold },
            Ok(Err(proto::Refusal::Lost | proto::Refusal::Unspecified)) | Err(_) => Attempt::Refused(Refused::Lost),
        }
    }

    /// The caller reads its own write here, also when another member leads.
    async fn is_visible(&self, index: u64, deadline: Instant) -> bool {
        if self.machine.applied_index() >= index {
            return true;
        }
        let mut applied = self.machine.subscribe_applied();
        let left = deadline.saturating_duration_since(self.clock.now());
        let visible = self.clock.timeout(left, applied.wait_for(|applied| *applied >= index)).await;
        if !matches!(visible, Ok(Ok(_))) {
            tracing::warn!(index, "a committed transaction is not applied here yet");
            return false;
        }
        true
    }
}
