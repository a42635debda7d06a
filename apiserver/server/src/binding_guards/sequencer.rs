//! Validates this member's guarded bindings in order, and commits those that are valid in one transaction.
//!
//! A round reads the version counters, then advances the index, then validates: whatever the index lacks has incremented a
//! counter beyond the value read, and fails the transaction. A binding is refused only against committed pods, never
//! because of one that shares its round and may yet fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::name::GroupResource;
use quorate_api::status::Status;
use quorate_apiserver_storage::reflector::Source;
use quorate_apiserver_storage::{Storage, read_status};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_raft_store::{Op, Outcome, Transaction};
use tokio::sync::{mpsc, oneshot};

use super::anchors::{Anchor, Anchors, Counter, Watched};
use super::index::{Index, Objection};
use super::mirror::Mirror;
use super::rules::Arrival;
use super::{GuardMode, Verdict};

/// Requests in the channel, and again in a round; further ones wait for a place.
const MAX_WAITING: usize = 256;
/// A transaction takes further requests while it stays below these.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_OPS: usize = 512;
/// Schedulers send bindings concurrently, so one may overtake the binding that makes its skew valid. It waits this long.
const REORDER_WINDOW: Duration = Duration::from_millis(50);
/// Passes over the requests of one round, to find an order in which they are valid.
const PASSES: usize = 8;
/// Each conflict means that another write committed. After this many, the client must retry.
const MAX_LOSSES: u32 = 256;
/// A request that has lost a race sits out so long, so that it does not fail the transactions of the others.
const PAUSE_AFTER_LOSS: Duration = Duration::from_millis(2);
/// The index is freed after so long without a guarded binding.
const IDLE: Duration = Duration::from_mins(2);

/// One transaction that binds `arrivals`, all or none.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) transaction: Transaction,
    pub(super) arrivals: Vec<Arrival>,
    pub(super) reply: oneshot::Sender<Result<Verdict, Status>>,
}

struct Entry {
    request: Request,
    /// Of its anti-affinity and of its spread constraints.
    held: BTreeSet<Anchor>,
    spread: BTreeSet<Anchor>,
    /// The counters that its validation depends on, and those that its commit increments; set for each round.
    reads: BTreeSet<Counter>,
    writes: BTreeSet<Counter>,
    window_ends: Instant,
    not_before: Instant,
    losses: u32,
    /// It violated a bound that requests before it had drawn on, so it must lead its next transaction.
    must_lead: bool,
    audited: Option<Objection>,
}

impl Entry {
    fn new(request: Request, now: Instant) -> Self {
        Self {
            held: request.arrivals.iter().flat_map(|arrival| arrival.pod.held_anchors()).collect(),
            spread: request.arrivals.iter().flat_map(Arrival::spread_anchors).collect(),
            request,
            reads: BTreeSet::new(),
            writes: BTreeSet::new(),
            window_ends: now + REORDER_WINDOW,
            not_before: now,
            losses: 0,
            must_lead: false,
            audited: None,
        }
    }

    fn find_counters(&mut self, anchors: &Anchors) {
        let arrivals = &self.request.arrivals;
        let own = arrivals.iter().flat_map(|own| anchors.reaching(&own.pod.namespace, own.pod.labels.pairs()));
        self.writes = own.chain(self.held.iter().copied()).map(Counter::Arrivals).collect();
        self.reads.clone_from(&self.writes);
        self.reads.extend(self.spread.iter().flat_map(|own| [Counter::Arrivals(*own), Counter::Departures(*own)]));
        self.reads.extend([Counter::NodeLabels, Counter::NamespaceLabels]);
        if arrivals.iter().flat_map(|own| &own.spreads).any(|spread| spread.population.tolerations.is_some()) {
            self.reads.insert(Counter::NodeTaints);
        }
    }

    fn ops(&self) -> &[Op] {
        &self.request.transaction.then
    }

    fn answer(self, verdict: Result<Verdict, Status>) {
        // The client may have gone.
        drop(self.request.reply.send(verdict));
    }
}

/// The requests of one transaction.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    changed: BTreeSet<Bytes>,
    bytes: usize,
    ops: usize,
}

impl Batch {
    /// Compares see the state before the transaction, so a request cannot follow one that changes a key of its own.
    fn admits(&self, entry: &Entry) -> bool {
        let compared = entry.request.transaction.compares.iter().map(|compare| compare.key());
        let mut keys = compared.chain(entry.ops().iter().map(Op::key));
        self.entries.is_empty()
            || !entry.must_lead
                && self.ops + entry.ops().len() <= BATCH_OPS
                && self.bytes + bytes(entry.ops()) <= BATCH_BYTES
                && !keys.any(|key| self.changed.contains(key))
    }

    fn push(&mut self, entry: Entry) {
        let changes = entry.ops().iter().filter(|op| !matches!(op, Op::Add { .. }));
        self.changed.extend(changes.map(|op| op.key().clone()));
        self.bytes += bytes(entry.ops());
        self.ops += entry.ops().len();
        self.entries.push(entry);
    }
}

fn bytes(ops: &[Op]) -> usize {
    ops.iter().map(|op| if let Op::Put { value, .. } = op { value.len() } else { 0 }).sum()
}

struct Sequencer {
    mode: GuardMode,
    storage: Storage,
    clock: Clock,
    watched: Arc<Watched>,
    mirror: Option<Mirror>,
    /// Oldest first.
    waiting: Vec<Entry>,
}

pub(super) fn start(mode: GuardMode, watched: &Arc<Watched>, source: Source<'_>) -> mpsc::Sender<Request> {
    let (sender, requests) = mpsc::channel(MAX_WAITING);
    let (storage, clock, watched) = (source.storage.clone(), source.env.clock.clone(), Arc::clone(watched));
    let sequencer = Sequencer { mode, storage, clock, watched, mirror: None, waiting: Vec::new() };
    source.scope.spawn_until_cancelled("binding guards", sequencer.run(requests));
    sender
}

impl Sequencer {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut wake = None;
        loop {
            let (now, mut received) = (self.clock.now(), Vec::new());
            let free = MAX_WAITING.saturating_sub(self.waiting.len());
            let is_due = wake.is_some_and(|wake| wake <= now);
            tokio::select! {
                biased;
                count = requests.recv_many(&mut received, free), if free > 0 => if count == 0 { return },
                () = std::future::ready(()), if is_due => {}
                () = self.clock.sleep_until(wake.unwrap_or(now + IDLE)), if wake.is_some() || self.mirror.is_some() => {
                    if wake.is_none() {
                        self.mirror = None;
                    }
                }
            }
            let now = self.clock.now();
            self.waiting.extend(received.into_iter().map(|request| Entry::new(request, now)));
            self.waiting.retain(|entry| !entry.request.reply.is_closed());
            let has_committed = Box::pin(self.round(now)).await.unwrap_or_else(|status| {
                for entry in self.waiting.drain(..) {
                    entry.answer(Err(status.clone()));
                }
                false
            });
            let due = |entry: &Entry| {
                if has_committed || entry.not_before > now { entry.not_before } else { entry.window_ends }
            };
            wake = self.waiting.iter().map(due).min();
        }
    }

    /// Whether a transaction was sent, which may have changed the verdict on those that wait.
    async fn round(&mut self, now: Instant) -> Result<bool, Status> {
        if self.waiting.iter().all(|entry| entry.not_before > now) {
            return Ok(false);
        }
        let wanted = self.waiting.iter().flat_map(|entry| entry.held.union(&entry.spread)).copied().collect();
        let anchors = self.watched.built_with(&wanted).await?;
        for entry in &mut self.waiting {
            entry.find_counters(&anchors);
        }
        let keys: BTreeSet<Bytes> = self.waiting.iter().flat_map(|entry| &entry.reads).map(|own| own.key()).collect();
        let mut seen = BTreeMap::new();
        for key in keys {
            seen.extend(self.storage.store().all_counters(key).await.map_err(read_status)?.0);
        }
        let mut mirror = self.mirror.take();
        if let Some(known) = &mut mirror
            && let Err(end) = known.advance(self.storage.store().head(), &self.clock).await
        {
            tracing::debug!(%end, "the index of the binding guards is loaded again");
            mirror = None;
        }
        let mut mirror = match mirror {
            Some(mirror) => mirror,
            None => Mirror::load(&self.storage).await?,
        };
        let batch = self.select(&mut mirror.index, now);
        self.mirror = Some(mirror);
        if batch.is_empty() {
            return Ok(false);
        }
        let value = |counter: Counter| seen.get(&counter.key()).and_then(|own| own.get(counter.name())).copied();
        let reads: BTreeSet<Counter> = batch.iter().flat_map(|entry| &entry.reads).copied().collect();
        let writes: BTreeSet<Counter> = batch.iter().flat_map(|entry| &entry.writes).copied().collect();
        let mut transaction = Transaction { compares: vec![anchors.compare()], ..Transaction::default() };
        transaction.then.extend(reads.iter().map(|counter| counter.unchanged(value(*counter).unwrap_or(0))));
        for entry in &batch {
            transaction.compares.extend_from_slice(&entry.request.transaction.compares);
            transaction.then.extend_from_slice(entry.ops());
        }
        transaction.then.extend(writes.into_iter().map(Counter::increment));
        let outcome = self.storage.commit(transaction).await;
        let again = settle(batch, outcome, &Vec::from_iter(reads), self.clock.now());
        self.waiting.splice(..0, again);
        Ok(true)
    }

    /// Takes out the requests that are valid in this order, and answers those that are refused.
    fn select(&mut self, index: &mut Index, now: Instant) -> Vec<Entry> {
        let mut batch = Batch::default();
        for _ in 0..PASSES {
            let before = batch.entries.len();
            for mut entry in std::mem::take(&mut self.waiting) {
                if entry.not_before > now || !batch.admits(&entry) {
                    self.waiting.push(entry);
                    continue;
                }
                entry.audited = index.place(&entry.request.arrivals);
                let Some(objection) = entry
                    .audited
                    .take_if(|own| self.mode == GuardMode::Enforce || own.is_skew && now < entry.window_ends)
                else {
                    batch.push(entry);
                    continue;
                };
                index.undo(entry.request.arrivals.len());
                if batch.entries.is_empty() && (!objection.is_skew || now >= entry.window_ends) {
                    entry.answer(Ok(Verdict::Refused(objection)));
                } else {
                    self.waiting.push(entry);
                }
            }
            if batch.entries.len() == before {
                break;
            }
        }
        // The index learns of a commit from the store, like of any other write.
        index.undo(usize::MAX);
        batch.entries
    }
}

/// Answers the requests that the outcome decides, and returns those that must be validated again.
fn settle(mut batch: Vec<Entry>, outcome: Result<Outcome, Status>, reads: &[Counter], now: Instant) -> Vec<Entry> {
    match outcome {
        Ok(Outcome::CompareFailed { index: 0, .. }) => return lost(batch, |_| true, now),
        Ok(Outcome::BoundViolated { op, .. }) if op < reads.len() => {
            return lost(batch, |entry| entry.reads.contains(&reads[op]), now);
        }
        Ok(Outcome::CompareFailed { index, current, revision }) => {
            let (owner, index) = owner(&batch, index - 1, |entry| entry.request.transaction.compares.len());
            batch.remove(owner).answer(Ok(Verdict::Failed(Outcome::CompareFailed { index, current, revision })));
        }
        Ok(Outcome::BoundViolated { op, key, name, value, bound }) => {
            let (owner, op) = owner(&batch, op - reads.len(), |entry| entry.ops().len());
            if batch[..owner].iter().flat_map(Entry::ops).any(|earlier| *earlier.key() == key) {
                batch[owner].must_lead = true;
            } else {
                batch.remove(owner).answer(Ok(Verdict::Failed(Outcome::BoundViolated { op, key, name, value, bound })));
            }
        }
        Ok(Outcome::Committed { .. }) | Err(_) => {
            for mut entry in batch.drain(..) {
                let audited = entry.audited.take();
                entry.answer(outcome.as_ref().map(|_| Verdict::Committed(audited)).map_err(Status::clone));
            }
        }
    }
    batch
}

/// The request that has the part at `index` of all requests' parts, and the part's index within it.
fn owner(batch: &[Entry], mut index: usize, parts: impl Fn(&Entry) -> usize) -> (usize, usize) {
    let mut owner = 0;
    while owner + 1 < batch.len() && index >= parts(&batch[owner]) {
        index -= parts(&batch[owner]);
        owner += 1;
    }
    (owner, index)
}

fn lost(batch: Vec<Entry>, has_lost: impl Fn(&Entry) -> bool, now: Instant) -> Vec<Entry> {
    let mut again = Vec::new();
    for mut entry in batch {
        if has_lost(&entry) {
            entry.losses += 1;
            entry.not_before = if entry.losses > 1 { now + PAUSE_AFTER_LOSS } else { now };
        }
        if entry.losses == MAX_LOSSES {
            entry.answer(Err(Status::server_timeout(&GroupResource::new("", "pods/binding"), "create", 1)));
        } else {
            again.push(entry);
        }
    }
    again
}
