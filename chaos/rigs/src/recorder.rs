//! Where everything that is seen of a run is written down, by one clock.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;

use crate::history::{
    Call, Ending, Fault, History, KeyRange, Operation, Outcome, Received, Revision, Stream, StreamEnd, Time, Watch,
};

/// See the module. Clones write into the same history.
#[derive(Clone, Debug)]
pub struct Recorder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    clock: Clock,
    began: Instant,
    last: Mutex<Time>,
    history: Mutex<History>,
    hits: Mutex<Hits>,
}

/// How many faults of each name took effect.
pub(crate) type Hits = BTreeMap<String, usize>;

/// A watcher's place in the history.
#[derive(Clone, Copy, Debug)]
pub struct WatchId(usize);

impl Recorder {
    /// Time runs from now on. `history` holds what is known beforehand: members, revision, demands.
    pub fn new(clock: Clock, history: History) -> Self {
        Self(Arc::new(Inner {
            began: clock.now(),
            clock,
            last: Mutex::default(),
            history: Mutex::new(history),
            hits: Mutex::default(),
        }))
    }

    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Later than every time that was given out before, also where a simulated clock stands still.
    pub fn now(&self) -> Time {
        let mut last = self.0.last.lock();
        let next = *last + Duration::from_nanos(1);
        *last = self.0.clock.now().saturating_duration_since(self.0.began).max(next);
        *last
    }

    /// Note a call that began at `invoked` and has its outcome now.
    pub fn operation(&self, (client, member): (usize, &str), call: Call, invoked: Time, outcome: Outcome) {
        let returned = self.now();
        let operation = Operation { client, member: member.to_owned(), call, invoked, returned, outcome };
        self.0.history.lock().operations.push(operation);
    }

    pub fn fault(&self, fault: Fault) {
        self.named_fault(fault.kind, fault);
    }

    /// Records a fault that is counted under a more specific name than its kind.
    pub(crate) fn named_fault(&self, name: impl Display, fault: Fault) {
        if fault.evidence.is_some() {
            *self.0.hits.lock().entry(name.to_string()).or_default() += 1;
        }
        self.0.history.lock().faults.push(fault);
    }

    pub(crate) fn hits(&self) -> Hits {
        self.0.hits.lock().clone()
    }

    pub fn ending(&self, ending: Ending) {
        self.0.history.lock().endings.push(ending);
    }

    pub fn watch(&self, watcher: &str, range: KeyRange) -> WatchId {
        let mut history = self.0.history.lock();
        history.watches.push(Watch { watcher: watcher.to_owned(), range, streams: Vec::new() });
        WatchId(history.watches.len() - 1)
    }

    /// The watcher asks `member` for what follows `after`.
    pub fn stream(&self, watch: WatchId, member: &str, after: u64) {
        let stream = Stream { member: member.to_owned(), opened: self.now(), after, ..Stream::default() };
        self.0.history.lock().watches[watch.0].streams.push(stream);
    }

    pub fn received(&self, watch: WatchId, received: Received) {
        self.last_stream(watch, |stream| stream.received.push(received));
    }

    pub(crate) fn stream_end(&self, watch: WatchId, end: StreamEnd) {
        self.last_stream(watch, |stream| stream.end = Some(end));
    }

    fn last_stream(&self, watch: WatchId, note: impl FnOnce(&mut Stream)) {
        if let Some(stream) = self.0.history.lock().watches[watch.0].streams.last_mut() {
            note(stream);
        }
    }

    /// Whether every watcher knows all of its range up to `revision`.
    pub(crate) fn watchers_reached(&self, revision: Revision) -> bool {
        let history = self.0.history.lock();
        let mut streams = history.watches.iter().map(|watch| watch.streams.last());
        streams.all(|stream| stream.is_some_and(|stream| stream.reached() >= revision))
    }

    /// What has been written down so far.
    pub fn history(&self) -> History {
        self.0.history.lock().clone()
    }
}
