//! Commits the renewals of nodes' Leases that arrive close together as one transaction.

pub(crate) mod capacity;
pub(crate) mod repeat;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use prometheus::IntCounter;
use quorate_api::status::Status;
use quorate_apiserver_storage::reflector::Source;
use quorate_apiserver_storage::{Storage, Stored};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Outcome, Revision, Transaction};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use self::capacity::Capacity;
use self::repeat::Memory;

/// The least time between two batches. A renewal that comes later than this after the last one is committed at once.
const PERIOD: Duration = Duration::from_millis(50);
/// The same at these rates of renewals a second, where the commits themselves would be a large part of an idle member's work.
const LONG_PERIOD: Duration = Duration::from_millis(200);
const LONG_PERIOD_RATES: Range<u64> = 50..2500;
/// The rate is measured over the period of a node's heartbeat.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// Renewals count as many for this many windows after the last one in which they were: a stall or an overload lowers the
/// rate, and nodes must not answer that by leaving their streams.
const MANY_FOR_WINDOWS: u32 = 30;
const BATCH_MAX: usize = 1000;
const BATCHES_IN_FLIGHT: usize = 4;
/// Further renewals take the full path.
const QUEUED_MAX: usize = 16 * BATCH_MAX;
/// Each attempt leaves out the Leases that have changed meanwhile.
const ATTEMPTS_MAX: usize = 4;
/// A commit that takes longer raises the alarms of its renewals. A node doubts its member after as long without an answer.
const ALARM_AFTER: Duration = Duration::from_millis(2500);

/// Of a renewal whose outcome is not awaited: cancelled unless it is committed in time.
pub(crate) type Alarm = Arc<CancellationToken>;
/// The Lease's new revision, or `None` if nothing was written.
pub(crate) type Written = Result<Option<Revision>, Status>;

/// A renewal that was answered before its commit.
#[derive(Clone, Debug)]
pub(crate) struct Queued {
    pub(crate) alarm: Alarm,
    pub(crate) since: Instant,
}

/// The latest frames that answer a committed and a queued renewal on a stream, and when they were made.
#[derive(Debug, Default)]
pub(crate) struct Answers(pub(crate) Mutex<Option<([Bytes; 2], Instant)>>);

#[derive(Debug)]
pub(crate) struct Renewals {
    queue: mpsc::Sender<Renewal>,
    pub(crate) memory: Memory,
    pub(crate) capacity: Arc<Capacity>,
    pub(crate) answers: Answers,
    /// See [`MANY_FOR_WINDOWS`].
    many_for: Arc<AtomicU32>,
    /// Batches that are being committed.
    in_flight: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Renewal {
    key: Bytes,
    read: Revision,
    value: Bytes,
    answer: oneshot::Sender<Written>,
    queued: Option<Queued>,
}

impl Renewal {
    fn answer(self, outcome: Written) {
        if !matches!(outcome, Ok(Some(_)))
            && let Some(queued) = &self.queued
        {
            queued.alarm.cancel();
        }
        // Its request may have ended.
        drop(self.answer.send(outcome));
    }

    /// One that was answered already must be written even if its stream is gone.
    fn is_abandoned(&self) -> bool {
        self.queued.is_none() && self.answer.is_closed()
    }
}

/// When the next batch may be committed.
struct Pace {
    allowed_at: Instant,
    period: Duration,
    window_began: Instant,
    in_window: u64,
    many_for: Arc<AtomicU32>,
}

impl Pace {
    fn new(now: Instant, many_for: Arc<AtomicU32>) -> Self {
        Self { allowed_at: now, period: PERIOD, window_began: now, in_window: 0, many_for }
    }

    fn note_batch(&mut self, size: usize, now: Instant) {
        self.in_window += size as u64;
        let age = now.saturating_duration_since(self.window_began);
        if age >= RATE_WINDOW {
            let rate = std::mem::take(&mut self.in_window) / age.as_secs();
            let left = self.many_for.load(Ordering::Relaxed).saturating_sub(1);
            self.many_for
                .store(if rate >= LONG_PERIOD_RATES.start { MANY_FOR_WINDOWS } else { left }, Ordering::Relaxed);
            (self.period, self.window_began) =
                (if LONG_PERIOD_RATES.contains(&rate) { LONG_PERIOD } else { PERIOD }, now);
        }
        // On a fixed grid, so that nodes which time their renewals by the answers arrive together.
        let is_on_grid = (self.allowed_at..self.allowed_at + self.period).contains(&now);
        self.allowed_at = if is_on_grid { self.allowed_at } else { now } + self.period;
    }
}

impl Renewals {
    pub(crate) fn start(source: Source<'_>, committed: IntCounter) -> Self {
        let (queue, inbox) = mpsc::channel(QUEUED_MAX);
        let (storage, clock) = (source.storage.clone(), source.env.clock.clone());
        let (many_for, in_flight) = (Arc::default(), Arc::<AtomicUsize>::default());
        let (pace, committing) = (Pace::new(clock.now(), Arc::clone(&many_for)), Arc::clone(&in_flight));
        let capacity = Arc::<Capacity>::default();
        let tally = Arc::clone(&capacity);
        source.scope.spawn_until_cancelled("lease-renewals", async move {
            let clock = &clock;
            let batches = futures::stream::unfold((inbox, pace), |(mut inbox, mut pace)| async move {
                let mut batch = vec![inbox.recv().await?];
                if clock.now() < pace.allowed_at && inbox.len() < BATCH_MAX {
                    clock.sleep_until(pace.allowed_at).await;
                }
                batch.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(BATCH_MAX - 1));
                pace.note_batch(batch.len(), clock.now());
                Some((batch, (inbox, pace)))
            });
            let counted = |batch| async {
                committing.fetch_add(1, Ordering::Relaxed);
                commit_timed(&storage, clock, batch, &committed, &tally).await;
                committing.fetch_sub(1, Ordering::Relaxed);
            };
            batches.for_each_concurrent(BATCHES_IN_FLIGHT, counted).await;
        });
        Self { queue, memory: Memory::default(), capacity, answers: Answers::default(), many_for, in_flight }
    }

    pub(crate) fn are_many(&self) -> bool {
        self.many_for.load(Ordering::Relaxed) > 0
    }

    /// Whether a renewal would be in the next batch, and that batch would wait for no other. Only then is its alarm on time.
    pub(crate) fn are_prompt(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) <= 1 && QUEUED_MAX - self.queue.capacity() < BATCH_MAX
    }

    /// `None` if the queue is full.
    pub(crate) fn submit(
        &self,
        stored: &Stored,
        value: Bytes,
        queued: Option<Queued>,
    ) -> Option<oneshot::Receiver<Written>> {
        let (answer, answered) = oneshot::channel();
        self.queue.try_send(Renewal { key: stored.key.clone(), read: stored.revision, value, answer, queued }).ok()?;
        Some(answered)
    }
}

/// No request waits for a queued renewal, so its alarm is raised and its latency counted here.
async fn commit_timed(
    storage: &Storage,
    clock: &Clock,
    batch: Vec<Renewal>,
    committed: &IntCounter,
    capacity: &Capacity,
) {
    let queued: Vec<Queued> = batch.iter().filter_map(|renewal| renewal.queued.clone()).collect();
    let mut committing = std::pin::pin!(commit(storage, batch, committed));
    let is_overdue = clock.timeout(ALARM_AFTER, &mut committing).await.is_err();

    let now = clock.now();
    for Queued { alarm, since } in queued {
        capacity.note(now - since, now);
        if is_overdue {
            alarm.cancel();
        }
    }

    if is_overdue {
        committing.await;
    }
}

/// A failed transaction names only its first stale Lease. This answers all others, and returns the rest.
async fn without_stale(storage: &Storage, batch: Vec<Renewal>) -> Vec<Renewal> {
    let store = storage.store();
    if batch.is_empty() || store.confirm(Consistency::Linearizable).await.is_err() {
        return batch;
    }

    let mut current = Vec::with_capacity(batch.len());
    for renewal in batch {
        let found = store.get(renewal.key.clone(), Consistency::Local).await;
        if found.is_ok_and(|(lease, _)| lease.is_none_or(|lease| lease.mod_revision != renewal.read)) {
            renewal.answer(Ok(None));
        } else {
            current.push(renewal);
        }
    }
    current
}

async fn commit(storage: &Storage, mut batch: Vec<Renewal>, committed: &IntCounter) {
    // In this order, the searches of the store and of the caches each begin near the one before.
    batch.sort_by(|a, b| a.key.cmp(&b.key));
    let mut last = None;
    let is_left_out =
        |own: &mut Renewal| own.is_abandoned() || last.replace(own.key.clone()).is_some_and(|last| last == own.key);
    for left_out in batch.extract_if(.., is_left_out) {
        left_out.answer(Ok(None));
    }
    for _attempt in 0..ATTEMPTS_MAX {
        if batch.is_empty() {
            return;
        }
        let compares = batch.iter().map(|own| Compare::ModRevision { key: own.key.clone(), revision: own.read });
        let puts = batch.iter().map(|own| Op::Put { key: own.key.clone(), value: own.value.clone(), ttl: None });
        let transaction =
            Transaction { compares: compares.collect(), then: puts.collect(), numbering: Numbering::PerObject };
        match storage.commit(transaction).await {
            Ok(Outcome::Committed { results, .. }) => {
                committed.inc_by(batch.len() as u64);
                for (renewal, result) in batch.into_iter().zip(results) {
                    renewal.answer(Ok(Some(result.revision)));
                }
                return;
            }
            Ok(Outcome::CompareFailed { index, .. }) if index < batch.len() => {
                batch.remove(index).answer(Ok(None));
                batch = without_stale(storage, batch).await;
            }
            Ok(Outcome::CompareFailed { .. } | Outcome::BoundViolated { .. }) => break,
            Err(status) => return batch.into_iter().for_each(|renewal| renewal.answer(Err(status.clone()))),
        }
    }
    for renewal in batch {
        renewal.answer(Ok(None));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_stay_many_through_a_stall_but_not_for_good() {
        let mut now = Clock::real().now();
        let mut pace = Pace::new(now, Arc::default());
        let mut are_many_after = |size, windows| {
            now += RATE_WINDOW * windows;
            pace.note_batch(size, now);
            pace.many_for.load(Ordering::Relaxed) > 0
        };
        assert_eq!(
            [(499, 1), (500, 1), (500, 100)].map(|(size, windows)| are_many_after(size, windows)),
            [false, true, true]
        );
        assert_eq!((0..100).filter(|_| are_many_after(1, 1)).count(), 28);
    }
}
