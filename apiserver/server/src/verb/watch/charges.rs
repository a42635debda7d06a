//! What a watch is charged: the chunks that its client has not taken, and the events that it keeps from being freed.

use std::sync::Arc;
use std::time::Duration;

use quorate_apiserver_storage::Borrowed;
use quorate_env::Clock;
use quorate_raft_store::{Change, Event};

use super::{CHUNK_BYTES, STALL_LIMIT, Stop, Stream};
use crate::memory::weight::{self, LARGE_BYTES, READ_COPIES};
use crate::memory::{Account, Charge, WAIT, offload};
use crate::present::EventKind;

/// A watch that cannot send for so long keeps events that nobody else needs any more.
const BEHIND: Duration = Duration::from_secs(1);
/// The most that these are: the batch in hand, and the store's queue for the watcher.
const BEHIND_BYTES: usize = 8 << 20;

/// Resolves when a watch that cannot send is to end: at the limit, or early if there is no memory to spare for its backlog.
pub(super) async fn stall(memory: &Account, clock: &Clock) {
    clock.sleep(BEHIND).await;
    if let Some(_backlog) = memory.try_spare_buffer(BEHIND_BYTES) {
        clock.sleep(STALL_LIMIT.saturating_sub(BEHIND)).await;
    }
}

fn states(event: &Event) -> impl Iterator<Item = &[u8]> {
    let current = if let Change::Put(kv) = &event.change { Some(kv) } else { None };
    event.previous.iter().chain(current).map(|kv| &kv.value[..])
}

impl Stream {
    /// Live events are shared with the store and other watches; those read from the history on disk are this watch's alone.
    pub(super) fn charge_batch(&self, events: &[Arc<Event>]) -> Result<Option<Charge>, Stop> {
        let own = events.iter().filter(|event| Arc::strong_count(event) == 1);
        let (memory, bytes) = (&self.selection.memory, own.flat_map(|event| states(event)).map(<[u8]>::len).sum());
        if bytes <= CHUNK_BYTES {
            return Ok(None);
        }
        memory.try_buffer(bytes).map(Some).ok_or_else(|| memory.refuse().into())
    }

    pub(super) async fn reserve_lifting(&self, events: &[Arc<Event>]) -> Result<Charge, Stop> {
        let largest = events.iter().flat_map(|event| states(event)).max_by_key(|state| state.len());
        let tree = largest.filter(|state| state.len() > LARGE_BYTES).map_or(0, weight::of_json);
        Ok(self.selection.memory.work(READ_COPIES * tree, STALL_LIMIT).await?)
    }

    /// A large event waits for its memory before it is encoded.
    pub(super) async fn send_large(&mut self, kind: EventKind, stored: &Borrowed<'_>) -> Result<(), Stop> {
        self.flush().await?;
        let buffer = self.buffer(stored.json_len()).await?;
        let decodes = stored.json_len() > LARGE_BYTES && !self.framer.presenter.is_cut_from_stored();
        let tree = if decodes { weight::of_json(stored.body()) } else { 0 };
        let work = self.selection.memory.work(READ_COPIES * tree, STALL_LIMIT).await?;
        offload::run(work.bytes(), || self.framer.push(Some(kind), stored, &mut self.out))?;
        drop(work);
        self.unread = self.out.charge(buffer);
        self.send().await
    }

    /// Charges and sends the frames at hand.
    pub(super) async fn flush(&mut self) -> Result<(), Stop> {
        if self.out.len() == 0 {
            return Ok(());
        }
        let buffer = self.buffer(self.out.len()).await?;
        self.unread = self.out.charge(buffer);
        self.send().await
    }

    /// A client that keeps up never waits for a short chunk, however full the budget is.
    async fn buffer(&self, bytes: usize) -> Result<Charge, Stop> {
        let memory = &self.selection.memory;
        if bytes <= 2 * CHUNK_BYTES && self.unread.strong_count() == 0 {
            return Ok(memory.force_buffer(bytes));
        }
        match memory.try_buffer(bytes) {
            Some(charge) => Ok(charge),
            // The client resumes from what it has read.
            None => Box::pin(memory.buffer(bytes, WAIT)).await.map_err(|_refusal| Stop::Quiet),
        }
    }
}
