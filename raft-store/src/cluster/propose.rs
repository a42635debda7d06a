//! The way of an entry into the log of the leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use parking_lot::Mutex;
use quorate_env::{Clock, Scope};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::cluster::election::Elections;
use crate::cluster::progress::Progress;
use crate::disk::space_guard::{Room, Space};
use crate::error::CommitError;
use crate::limits::MAX_TRANSACTION_BYTES;
use crate::raft::log::Writer;
use crate::raft::{Answer, Body, LeaderId, Raft, Written};
use crate::state::apply::Reply;
use crate::state::entry::{self, Submission};
use crate::state::fence::Fence;

/// So many proposals may be on their way at once; further ones are refused.
const MAX_IN_FLIGHT: usize = 16_384;
/// Likewise for their bytes: room for eight of the largest transactions.
const MAX_IN_FLIGHT_BYTES: usize = 8 * MAX_TRANSACTION_BYTES;

/// So many entries may be on their way; what is proposed meanwhile goes together as the next one.
const ENTRIES_UNDER_WAY: usize = 3;
/// One entry takes further proposals while it is shorter, and while it has fewer.
const ENTRY_BYTES: usize = 256 << 10;
const ENTRY_PROPOSALS: usize = 1024;

/// Puts proposals into the log, if this member leads.
#[derive(Clone)]
pub(crate) struct Proposer {
    raft: Raft,
    writer: Writer,
    room: Arc<Room>,
    in_flight: InFlight,
    fence: Fence,
    elections: Arc<Elections>,
    clock: Clock,
    waiting: mpsc::Sender<Waiting>,
    receiver: Arc<Mutex<Option<mpsc::Receiver<Waiting>>>>,
}

/// A proposal that is to be put into the log.
struct Waiting {
    body: Bytes,
    /// It must not enter the log in another term.
    term: Option<u64>,
    caller: Caller,
}

/// Who waits for its answer. Until then it has its place, whether or not anybody still waits.
struct Caller {
    answer: oneshot::Sender<Result<(u64, Reply), Refused>>,
    _place: Place,
}

impl Caller {
    fn tell(self, answer: Result<(u64, Reply), Refused>) {
        // It may have given up.
        self.answer.send(answer).ok();
    }
}

/// How many entries are on their way, and how many bytes they have.
#[derive(Clone)]
struct InFlight {
    entries: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// The place of one entry among those on their way.
pub(crate) struct Place {
    _entry: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Default for InFlight {
    fn default() -> Self {
        let semaphore = |places| Arc::new(Semaphore::new(places));
        Self { entries: semaphore(MAX_IN_FLIGHT), bytes: semaphore(MAX_IN_FLIGHT_BYTES) }
    }
}

impl InFlight {
    /// `None` when there is no room. What is larger than all the room may go alone.
    fn place(&self, bytes: usize) -> Option<Place> {
        let bytes = u32::try_from(bytes.min(MAX_IN_FLIGHT_BYTES)).ok()?;
        let entry = self.entries.clone().try_acquire_owned().ok()?;
        let bytes = self.bytes.clone().try_acquire_many_owned(bytes).ok()?;
        Some(Place { _entry: entry, _bytes: bytes })
    }
}

/// Why an entry has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// Not proposed.
    NotLeader,
    /// Proposed, but what became of it is not known.
    Lost,
    /// Not proposed.
    DiskFull,
    /// Not proposed.
    Overloaded,
    /// Not proposed: no member could apply it.
    Unfit,
}

/// Of a proposal that is not sent again, nor to anybody else.
impl From<Refused> for CommitError {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NotLeader => Self::Unavailable("this member does not lead".to_owned()),
            Refused::Lost => Self::FateUnknown(Duration::ZERO),
            Refused::DiskFull => Self::DiskFull,
            Refused::Overloaded => Self::Overloaded,
            Refused::Unfit => Self::Unfit,
        }
    }
}

impl Proposer {
    pub(crate) fn new(
        raft: Raft,
        (writer, room): (Writer, Arc<Room>),
        fence: Fence,
        clock: Clock,
        elections: Arc<Elections>,
    ) -> Self {
        let (waiting, receiver) = mpsc::channel(MAX_IN_FLIGHT);
        Self {
            raft,
            writer,
            room,
            in_flight: InFlight::default(),
            fence,
            elections,
            clock,
            waiting,
            receiver: Arc::new(Mutex::new(Some(receiver))),
        }
    }

    /// Why this member must not answer, if it must not.
    pub(crate) fn fenced(&self) -> Option<&str> {
        self.fence.reason()
    }

    pub(crate) fn progress(&self) -> &Progress {
        &self.elections.progress
    }

    /// Milliseconds since 1970.
    pub(crate) fn wall_ms(&self) -> u64 {
        u64::try_from(self.clock.wall().as_millisecond()).unwrap_or_default()
    }

    /// Whether some writes are refused for want of space.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.space() != Space::Ample
    }

    fn space(&self) -> Space {
        if self.writer.is_full() { Space::Nothing } else { self.room.space() }
    }

    /// Returns the entry's index and what applying it answered, here.
    pub(crate) async fn submit(&self, submission: &Submission) -> Result<(u64, Reply), Refused> {
        self.submit_in(None, submission).await
    }

    /// The same, but only while this member leads in `term`. A proposal can wait here until the member leads again.
    pub(crate) async fn submit_in(&self, term: Option<u64>, submission: &Submission) -> Result<(u64, Reply), Refused> {
        let body = submission.encode(self.wall_ms());
        if self.space() == Space::Ample && self.room.allows(body.len()).await {
            self.enter(body, term).await
        } else if self.space() != Space::Nothing && submission.proposal.adds_nothing() {
            // What history keeps of deletes would fill the disk up.
            self.enter(entry::encode_frugal(self.wall_ms(), &body), term).await
        } else {
            Err(Refused::DiskFull)
        }
    }

    /// What cannot be read again does not get into the log: it would stop every member there, at each start. A submission was
    /// read when it came.
    pub(crate) async fn propose(&self, body: Bytes) -> Result<(u64, Reply), Refused> {
        if let Err(error) = entry::decode(&body) {
            tracing::error!(%error, bytes = body.len(), "an entry that could not be applied is not proposed");
            return Err(Refused::Unfit);
        }
        self.enter(body, None).await
    }

    async fn enter(&self, body: Bytes, term: Option<u64>) -> Result<(u64, Reply), Refused> {
        // Another member is about to lead.
        if self.fence.is_raised() || self.elections.leads_in_vain() {
            return Err(Refused::NotLeader);
        }
        let place = self.in_flight.place(body.len()).ok_or(Refused::Overloaded)?;
        let (answer, answered) = oneshot::channel();
        let caller = Caller { answer, _place: place };
        if self.waiting.send(Waiting { body, term, caller }).await.is_err() {
            return Err(Refused::NotLeader);
        }
        answered.await.unwrap_or(Err(Refused::Lost))
    }

    /// Put what waits into the log until the scope ends.
    pub(crate) async fn run(self, scope: Scope) {
        // In one task, so that the ticks stop with the proposals.
        let work = async {
            tokio::select! {
                biased;
                () = self.progress().tick(&self.clock) => {}
                () = self.send_all(scope) => {}
            }
        };
        self.progress().runtime_pause.clone().cover(work).await;
    }

    async fn send_all(&self, scope: Scope) {
        let Some(mut receiver) = self.receiver.lock().take() else { return };
        let ways = Arc::new(Semaphore::new(ENTRIES_UNDER_WAY));
        let mut waiting = VecDeque::new();
        loop {
            if waiting.is_empty() {
                let next = tokio::select! {
                    next = receiver.recv() => next,
                    () = scope.cancelled() => return,
                };
                waiting.extend(next);
                // Whoever is about to propose comes along.
                tokio::task::yield_now().await;
            }
            let way = tokio::select! {
                way = ways.clone().acquire_owned() => way.ok(),
                () = scope.cancelled() => return,
            };
            while waiting.len() < ENTRY_PROPOSALS
                && let Ok(next) = receiver.try_recv()
            {
                waiting.push_back(next);
            }
            self.send(&mut waiting, way).await;
        }
    }

    /// The next entry.
    async fn send(&self, waiting: &mut VecDeque<Waiting>, way: Option<OwnedSemaphorePermit>) {
        let (mut bodies, mut callers, mut bytes) = (Vec::new(), Vec::new(), 0);
        // If the entry is refused for it, the other proposals are sent again.
        let mut term = None;
        while bytes < ENTRY_BYTES
            && let Some(next) = waiting.pop_front()
        {
            // Whoever has given up sends it again, or does not want it.
            if next.caller.answer.is_closed() {
                continue;
            }
            bytes += next.body.len();
            term = term.into_iter().chain(next.term).min();
            bodies.push(next.body);
            callers.push(next.caller);
        }
        let body = match &bodies[..] {
            [] => return,
            [alone] => alone.clone(),
            several => entry::encode_several(self.wall_ms(), several),
        };
        let answer = Answer::<Written>::new(move |written| {
            drop(way);
            tell(callers, written);
        });
        let mut write = self.raft.write(Body(body)).responder(answer);
        if let Some(term) = term {
            write = write.with_leader(LeaderId { term, node_id: *self.raft.node_id() });
        }
        // If the library has stopped, the callers go with the answer.
        write.await.ok();
    }
}

/// Each caller gets the reply to its own proposal.
fn tell(callers: Vec<Caller>, written: Written) {
    let written = match written {
        Ok(written) => written,
        Err(ClientWriteError::ForwardToLeader(_)) => {
            for caller in callers {
                caller.tell(Err(Refused::NotLeader));
            }
            return;
        }
        // They learn that it is lost by their answers' end.
        Err(_) => return,
    };
    let replies = match written.data {
        Reply::Several(replies) => replies,
        alone => vec![alone],
    };
    for (caller, reply) in callers.into_iter().zip(replies) {
        caller.tell(Ok((written.log_id.index, reply)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_is_bounded_by_entries_and_by_bytes() {
        let in_flight = InFlight::default();
        let large: Vec<Place> = (0..8).map(|_| in_flight.place(MAX_TRANSACTION_BYTES).unwrap()).collect();
        assert!(in_flight.place(1).is_none(), "no byte is left");
        assert_eq!(in_flight.entries.available_permits(), MAX_IN_FLIGHT - 8, "what was refused holds no place");
        drop(large);
        let small: Vec<Place> = (0..MAX_IN_FLIGHT).map(|_| in_flight.place(100).unwrap()).collect();
        assert!(in_flight.place(100).is_none(), "no entry is left");
        drop(small);
        assert!(in_flight.place(usize::MAX).is_some(), "alone");
    }
}
