//! One watcher: a queue while it keeps up, a cursor while it does not.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use quorate_env::clock::Instant;
use tokio_util::sync::ReusableBoxFuture;

use super::interest::Interest;
use super::ring::Step;
use super::{Hub, RING_STEP_EVENTS};
use crate::error::{ReadError, WatchEnd};
use crate::model::{Event, Revision};
use crate::state::mvcc::{Changes, weight};
use crate::state::read::Reader;

/// A live watcher's queue; one that is fuller reads on by itself.
const QUEUE_EVENTS: usize = 4096;
const QUEUE_BYTES: usize = 4 << 20;
/// A batch has at most about so many events.
const BATCH_EVENTS: usize = 1024;
/// A watcher that is behind the ring reads pieces of about this size from the disk.
const CATCH_UP_BYTES: usize = 1 << 20;

/// Events in revision order; never a part of a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Every event at or before this revision has been returned with this batch or before it.
    pub revision: Revision,
    pub events: Vec<Arc<Event>>,
}

/// The part of a watcher that the dispatcher sees.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) id: u64,
    pub(crate) interest: Interest,
    /// Only later events are wanted.
    after: Revision,
    waiting: Mutex<Waiting>,
    arrived: tokio::sync::Notify,
}

#[derive(Debug)]
struct Waiting {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    /// The events up to here are complete.
    reached: Revision,
    /// When the oldest event here was applied, about.
    since: Option<Instant>,
    detached: bool,
}

impl Queue {
    fn new(id: u64, interest: Interest, after: Revision) -> Self {
        let waiting = Waiting { events: VecDeque::new(), bytes: 0, reached: after, since: None, detached: false };
        Self { id, interest, after, waiting: Mutex::new(waiting), arrived: tokio::sync::Notify::new() }
    }

    /// Returns false if there is no room.
    pub(super) fn push(&self, event: &Arc<Event>) -> bool {
        if event.revision <= self.after {
            return true;
        }
        let mut waiting = self.waiting.lock();
        let bytes = weight(event);
        let full = waiting.events.len() >= QUEUE_EVENTS || waiting.bytes + bytes > QUEUE_BYTES;
        if full && !waiting.events.is_empty() {
            return false;
        }
        waiting.bytes += bytes;
        waiting.events.push_back(Arc::clone(event));
        true
    }

    pub(super) fn reached(&self, through: Revision, since: Option<Instant>) {
        let mut waiting = self.waiting.lock();
        waiting.since = waiting.since.or(since);
        waiting.reached = waiting.reached.max(through);
    }

    /// Nothing more will come; what is complete may still be taken.
    pub(super) fn detach(&self) {
        let mut waiting = self.waiting.lock();
        let reached = waiting.reached;
        waiting.events.retain(|event| event.revision <= reached);
        waiting.detached = true;
    }

    pub(super) fn wake(&self) {
        self.arrived.notify_one();
    }

    fn take(&self) -> Taken {
        let mut waiting = self.waiting.lock();
        let mut events = Vec::new();
        while let Some(event) = waiting.events.front() {
            let splits = events.last().is_some_and(|last: &Arc<Event>| last.revision == event.revision);
            #[cfg(feature = "seeded-bugs")]
            if splits && crate::bugs::happens(crate::bugs::Bug::SplitRevision) {
                break;
            }
            if event.revision > waiting.reached || (events.len() >= BATCH_EVENTS && !splits) {
                break;
            }
            waiting.bytes -= weight(event);
            events.extend(waiting.events.pop_front());
        }
        let complete = waiting.events.front().is_none_or(|next| next.revision > waiting.reached);
        #[cfg(feature = "seeded-bugs")]
        if events.len() > 1 && crate::bugs::happens(crate::bugs::Bug::ReversedEvents) {
            events.reverse();
        }
        match events.last() {
            Some(last) => {
                let revision = if complete { waiting.reached } else { last.revision };
                Taken::Events(Batch { revision, events }, waiting.since.take())
            }
            None if waiting.detached => Taken::Detached { reached: waiting.reached },
            None => Taken::Nothing,
        }
    }

    /// Every event at or before this revision has been taken, if all up to `dispatched` were queued. Nobody knows once it is
    /// detached.
    fn taken_through(&self, dispatched: Revision) -> Option<Revision> {
        let waiting = self.waiting.lock();
        let first = waiting.events.front().map(|event| Revision(event.revision.0.saturating_sub(1)));
        (!waiting.detached).then(|| first.map_or(dispatched, |before| before.min(dispatched)))
    }
}

enum Taken {
    /// The oldest of them was applied at about this time.
    Events(Batch, Option<Instant>),
    Nothing,
    Detached {
        reached: Revision,
    },
}

/// Receives every event of its range after a revision, in order, without gap or duplicate.
#[derive(Debug)]
pub struct Watcher {
    hub: Arc<Hub>,
    reader: Reader,
    interest: Interest,
    /// Every event up to here was returned.
    cursor: Revision,
    queue: Option<Arc<Queue>>,
    /// A read of what comes after `cursor`, which goes on with the next call: else whoever looks away often never gets to its end.
    pending: Option<ReusableBoxFuture<'static, Result<Changes, ReadError>>>,
}

impl Watcher {
    pub(crate) fn new(hub: Arc<Hub>, reader: Reader, interest: Interest, after: Revision) -> Self {
        #[cfg(feature = "seeded-bugs")]
        let after = Revision(after.0.saturating_sub(crate::bugs::happens(crate::bugs::Bug::EarlyResume).into()));
        Self { hub, reader, interest, cursor: after, queue: None, pending: None }
    }

    /// The next events. Cancel-safe: what was not returned comes with the next call.
    pub async fn next(&mut self) -> Result<Batch, WatchEnd> {
        loop {
            if self.hub.closed.is_cancelled() {
                return Err(WatchEnd::Closed);
            }
            let batch = match self.queue.clone() {
                Some(queue) => self.take_or_wait(&queue).await,
                None => self.catch_up().await?,
            };
            if let Some(batch) = batch {
                self.cursor = self.cursor.max(batch.revision);
                if !batch.events.is_empty() {
                    return Ok(batch);
                }
            }
        }
    }

    /// A revision such that every event at or before it has been returned by [`Watcher::next`].
    pub fn progress(&self) -> Revision {
        self.served().map_or(self.cursor, |served| served.through())
    }

    /// Whether it has returned every event that was applied before this call. It does the dispatcher's work rather than
    /// wait for it, which under load is often a step behind.
    pub fn is_at_head(&self) -> bool {
        let head = self.hub.head();
        while self.hub.dispatched.load(Ordering::Acquire) < head.0 && self.hub.dispatch_step() {
            std::hint::spin_loop();
        }
        self.progress() >= head
    }

    /// How far it is, also later on while nobody calls [`Watcher::next`]; `None` while it reads history.
    pub(crate) fn served(&self) -> Option<Served> {
        let queue = self.queue.clone()?;
        Some(Served { hub: Arc::clone(&self.hub), queue, cursor: self.cursor })
    }

    async fn take_or_wait(&mut self, queue: &Queue) -> Option<Batch> {
        match queue.take() {
            Taken::Events(batch, since) => {
                self.hub.delivered(since);
                Some(batch)
            }
            Taken::Detached { reached } => {
                self.cursor = self.cursor.max(reached);
                self.queue = None;
                None
            }
            Taken::Nothing => {
                tokio::select! {
                    () = queue.arrived.notified() => {}
                    () = self.hub.closed.cancelled() => {}
                }
                None
            }
        }
    }

    /// A step towards the head: join the live watchers if near it, else read from the ring, else from the disk.
    async fn catch_up(&mut self) -> Result<Option<Batch>, WatchEnd> {
        self.reader.cleared().await.map_err(|_refused| WatchEnd::Closed)?;
        if self.pending.is_none() {
            match self.hub.join(&self.interest, self.cursor) {
                Joined::Live(queue) => {
                    self.queue = Some(queue);
                    return Ok(None);
                }
                Joined::Behind(Step { events, through, since }) => {
                    self.hub.delivered(since);
                    let events = events.into_iter().filter(|event| self.interest.covers(event)).collect();
                    return Ok(Some(Batch { revision: through, events }));
                }
                Joined::OffRing => {}
            }
        }
        let (reader, cursor, range) = (&self.reader, self.cursor, &self.interest.range);
        let pending = self.pending.get_or_insert_with(|| {
            let (reader, range) = (reader.clone(), range.clone());
            ReusableBoxFuture::new(async move { reader.changes(cursor, CATCH_UP_BYTES, range).await })
        });
        let changes = pending.await;
        self.pending = None;
        match changes {
            Ok(Changes { mut events, through }) => {
                events.retain(|event| self.interest.covers(event));
                Ok(Some(Batch { revision: through, events }))
            }
            Err(ReadError::Compacted { at }) => Err(WatchEnd::Compacted { at }),
            Err(error) => {
                tracing::error!(%error, "a watch cannot read its history");
                Err(WatchEnd::Overflow)
            }
        }
    }
}

/// See [`Watcher::served`].
#[derive(Debug)]
pub(crate) struct Served {
    hub: Arc<Hub>,
    queue: Arc<Queue>,
    cursor: Revision,
}

impl Served {
    /// Whether there are events to be returned.
    pub(crate) fn has_more(&self) -> bool {
        !self.queue.waiting.lock().events.is_empty()
    }

    pub(crate) fn through(&self) -> Revision {
        // Read before the queue is looked at: all events up to it were queued by then.
        let dispatched = Revision(self.hub.dispatched.load(Ordering::Acquire));
        self.queue.taken_through(dispatched).map_or(self.cursor, |through| through.max(self.cursor))
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some(queue) = &self.queue {
            self.hub.live.lock().index.remove(queue);
        }
        self.hub.metrics.watchers.dec();
    }
}

enum Joined {
    Live(Arc<Queue>),
    Behind(Step),
    OffRing,
}

impl Hub {
    /// Attach a watcher that has seen all up to `after`, or tell what it must read first.
    fn join(&self, interest: &Interest, after: Revision) -> Joined {
        let mut live = self.live.lock();
        let dispatched = live.dispatched;
        let missed = if after >= dispatched {
            Vec::new()
        } else {
            let step = self.ring.lock().after(after, RING_STEP_EVENTS);
            match step {
                None => return Joined::OffRing,
                Some(step) if step.through < dispatched => return Joined::Behind(step),
                // What lies after `dispatched` will be dispatched to it.
                Some(step) => step.events.into_iter().filter(|event| event.revision <= dispatched).collect(),
            }
        };
        live.next_id += 1;
        let queue = Arc::new(Queue::new(live.next_id, interest.clone(), after.max(dispatched)));
        {
            let mut waiting = queue.waiting.lock();
            let is_wanted = |event: &Event| {
                #[cfg(feature = "seeded-bugs")]
                if !interest.covers(event) && crate::bugs::happens(crate::bugs::Bug::UnfilteredEvents) {
                    return true;
                }
                interest.covers(event)
            };
            waiting.events.extend(missed.into_iter().filter(|event| is_wanted(event)));
            waiting.bytes = waiting.events.iter().map(|event| weight(event)).sum();
        }
        live.index.insert(Arc::clone(&queue));
        Joined::Live(queue)
    }
}
