//! The selected objects of one snapshot, in steps of bounded work. They are looked at where the store has them, on its
//! threads: what is not selected is never copied, and what is selected only into the answer.
//!
//! Those threads cannot wait for memory, so a step stops before a large object, and the next one is charged for it first.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_apiserver_registry::convert;
use quorate_apiserver_storage::{Borrowed, Stored, read_status, stored_status};
use quorate_raft_store::{Consistency, Revision, Scan, Store, Visitor, key_after};

use super::selection::Selection;
use crate::memory::weight::{self, LARGE_BYTES, READ_COPIES};
use crate::memory::{Charge, offload};
use crate::present::Presenter;
use crate::server::Server;

/// To pass over an object counts as this part of taking it.
const PASSED_SHARE: usize = 32;

/// Takes the objects of a walk.
pub(super) trait Sink: Send + 'static {
    /// Whether it looks into them.
    const READS: bool = true;

    fn take(&mut self, stored: &Borrowed<'_>) -> Result<(), Status>;

    fn has_enough(&self) -> bool {
        false
    }

    /// Whether it decodes them.
    fn decodes(&self) -> bool {
        false
    }
}

/// Counts them.
impl Sink for u64 {
    const READS: bool = false;

    fn take(&mut self, _stored: &Borrowed<'_>) -> Result<(), Status> {
        *self += 1;
        Ok(())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Walk {
    store: Store,
    selection: Arc<Selection>,
    /// Of the next step.
    consistency: Consistency,
    /// `None` at the end.
    rest: Option<Scan>,
    /// Single keys to go on with after `rest`, where an index has named them.
    keys: VecDeque<Bytes>,
    revision: Revision,
    /// What the last step stopped before.
    next: Large,
}

#[derive(Clone, Copy, Debug, Default)]
struct Large {
    bytes: usize,
    /// 0 if it is not decoded.
    tree: usize,
}

/// The memory for one step: for what it sends, and for what it decodes.
#[derive(Debug)]
pub(super) struct Reserved {
    buffer: Charge,
    _work: Charge,
}

impl Reserved {
    /// The step is over.
    pub(super) fn into_buffer(self) -> Charge {
        self.buffer
    }
}

impl Walk {
    /// At `revision`, or at the newest that the first step finds.
    pub(super) fn new(
        store: &Store,
        selection: Arc<Selection>,
        revision: Option<Revision>,
        consistency: Consistency,
    ) -> Self {
        let rest = Some(Scan { start: selection.start.clone(), end: selection.end.clone(), revision });
        Self {
            store: store.clone(),
            selection,
            consistency,
            rest,
            keys: VecDeque::new(),
            revision: revision.unwrap_or_default(),
            next: Large::default(),
        }
    }

    /// At a revision that is as new as `consistency` asks, and by an index where there is one.
    pub(super) async fn newest(
        server: &Server,
        selection: Arc<Selection>,
        consistency: Consistency,
    ) -> Result<Self, Status> {
        let store = server.storage().store();
        let confirmed = store.confirm(consistency).await.map_err(read_status)?;
        let mut walk = Self::new(store, selection, Some(confirmed), Consistency::Local);
        if let Some(node) = &walk.selection.node {
            let (keys, revision) =
                Box::pin(server.placed().on(node, confirmed, server.storage(), &server.env().clock)).await?;
            walk.keys = keys.into_iter().filter(|key| *key >= walk.selection.start).collect();
            walk.revision = revision;
            walk.rest = walk.next_key();
        }
        Ok(walk)
    }

    fn next_key(&mut self) -> Option<Scan> {
        let key = self.keys.pop_front()?;
        Some(Scan { end: key_after(&key), start: key, revision: Some(self.revision) })
    }

    /// Whether there are keys left, selected or not.
    pub(super) fn has_more(&self) -> bool {
        self.rest.is_some()
    }

    /// Of the snapshot; if none was named, known after the first step.
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    /// Waits up to `limit` for the memory of a step of `bytes`.
    pub(super) async fn reserve(
        &self,
        presenter: &Presenter,
        bytes: usize,
        limit: Duration,
    ) -> Result<Reserved, Status> {
        let memory = &self.selection.memory;
        let buffer = memory.buffer((bytes + self.next.bytes) * presenter.expansion(), limit).await?;
        Ok(Reserved { buffer, _work: memory.work(READ_COPIES * self.next.tree, limit).await? })
    }

    /// Gives `sink` about `bytes` of stored objects. One that reads them needs [`Walk::reserve`] first.
    pub(super) async fn step<S: Sink>(&mut self, sink: S, bytes: usize) -> Result<S, Status> {
        let (selection, Large { bytes: allowed, tree }) = (Arc::clone(&self.selection), std::mem::take(&mut self.next));
        let mut step = Step { selection, sink, held: Vec::new(), left: bytes, allowed, next: None, outcome: Ok(()) };
        while let Some(scan) = self.rest.clone() {
            let end = scan.end.clone();
            let scanned;
            (step, scanned) = self.store.scan(scan, self.consistency, step).await.map_err(read_status)?;
            (self.rest, self.revision, self.consistency) = (scanned.rest, scanned.revision, Consistency::Local);
            if !step.held.is_empty()
                && let Some(start) = offload::poll(move || READ_COPIES * tree, Box::pin(step.take_held())).await?
            {
                self.rest = Some(Scan { start, end, revision: Some(self.revision) });
            }
            if self.rest.is_some() {
                break;
            }
            self.rest = self.next_key();
        }
        self.next = step.next.unwrap_or_default();
        step.outcome.map(|()| step.sink)
    }
}

struct Step<S> {
    selection: Arc<Selection>,
    sink: S,
    /// From the first that has to be lifted, or is slow to decode, on: the store's threads have other reads to serve.
    held: Vec<Stored>,
    left: usize,
    /// The length of the one large object that this step may take.
    allowed: usize,
    next: Option<Large>,
    outcome: Result<(), Status>,
}

impl<S: Sink> Step<S> {
    fn is_selected(&self, key: &[u8], value: &[u8], modified: Revision) -> bool {
        Borrowed::from_parts(key, value, modified).is_ok_and(|stored| self.selection.matches(&stored))
    }

    /// Whether a large object has to wait for the next step.
    fn defers(&mut self, key: &[u8], value: &[u8], modified: Revision) -> bool {
        let Ok(stored) = Borrowed::from_parts(key, value, modified) else { return false };
        let is_lifted = !convert::is_current(&self.selection.lifter.row, value);
        let is_passed = !is_lifted && self.held.is_empty() && !self.selection.matches(&stored);
        if is_passed || value.len() <= std::mem::take(&mut self.allowed) {
            return false;
        }
        let tree = if is_lifted || self.sink.decodes() { weight::of_json(stored.body()) } else { 0 };
        self.next = Some(Large { bytes: value.len(), tree });
        true
    }

    /// Gives the key of the first that there was no room for.
    async fn take_held(&mut self) -> Result<Option<Bytes>, Status> {
        let mut held = std::mem::take(&mut self.held);
        let rest = self.selection.lifter.first(&mut held).await?;
        for stored in held {
            if self.sink.has_enough() {
                return Ok(Some(stored.key));
            }
            if self.selection.matches(&stored) {
                self.sink.take(&stored.borrowed())?;
            }
        }
        Ok(rest)
    }
}

impl<S: Sink> Visitor for Step<S> {
    fn visit(&mut self, key: &[u8], value: &[u8], modified: Revision) -> ControlFlow<()> {
        if self.left == 0 || self.outcome.is_err() || self.sink.has_enough() {
            return ControlFlow::Break(());
        }
        let is_large = S::READS && value.len() > LARGE_BYTES;
        if is_large && self.defers(key, value, modified) {
            return ControlFlow::Break(());
        }
        let is_slow = is_large && self.sink.decodes() && self.is_selected(key, value, modified);
        if S::READS && (is_slow || !self.held.is_empty() || !convert::is_current(&self.selection.lifter.row, value)) {
            self.left = self.left.saturating_sub(value.len().max(self.selection.text_bytes));
            let stored = Stored::from_parts(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value), modified);
            self.outcome = stored.map(|stored| self.held.push(stored)).map_err(stored_status);
            return ControlFlow::Continue(());
        }
        self.outcome = Borrowed::from_parts(key, value, modified).map_err(stored_status).and_then(|stored| {
            let is_selected = self.selection.matches(&stored);
            let work = if is_selected { value.len() } else { value.len() / PASSED_SHARE };
            self.left = self.left.saturating_sub(work.max(self.selection.text_bytes));
            if is_selected { self.sink.take(&stored) } else { Ok(()) }
        });
        ControlFlow::Continue(())
    }
}
