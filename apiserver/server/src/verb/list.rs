//! LIST: a page, or everything, from one snapshot, streamed with back-pressure.
//!
//! The first items are read before the response begins, so that refusals are still a `Status`; the rest is produced by a
//! task while the client reads. What a request holds in memory is three chunks. A list with a limit is put together before
//! it is answered, up to a size at which it stops with a continue token.

use std::sync::Arc;
use std::time::Duration;

use http::Response;
use quorate_api::status::{Reason, Status};
use quorate_apiserver_outbound::body::{Body, BodySender, Gone};
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::Borrowed;
use quorate_apiserver_storage::continuation::Continuation;
use quorate_raft_store::{Scan, key_after};
use serde_json::{Value, json};
use tracing::Instrument;

use super::get::presenter;
use super::read::{Snapshot, reach};
use super::selection::Selection;
use super::walk::{Reserved, Sink, Walk};
use crate::call::Call;
use crate::memory::{Charged, WAIT};
use crate::negotiate::Form;
use crate::present::{Chunk, Presenter, typed};
use crate::server::Server;

/// Stored bytes that make one chunk …
const STEP_BYTES: usize = 208 << 10;
/// … which has room for the object that goes beyond them.
const CHUNK_BYTES: usize = 224 << 10;
/// Stored bytes that are counted in one step.
const COUNTED_BYTES: usize = 8 << 20;
/// A page of a limited list stops after so many bytes, however many items were asked for.
const LIMITED_BYTES: usize = 8 << 20;
/// A page that has items stops when it has waited so long for memory.
const SHORT_PAGE_WAIT: Duration = Duration::from_millis(100);
/// A client that takes no chunk for so long is given up.
const WRITE_DEADLINE: Duration = Duration::from_secs(60);

/// What 410 says when the snapshot of a continued list is gone; the token in it goes on at the newest state.
const INCONSISTENT: &str = "The provided continue parameter is too old to display a consistent list result. You can \
    start a new list without the continue parameter, or use the continue token in this response to retrieve the \
    remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
    created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let presenter = presenter(call, row)?;
    let is_pod_table = || row.is("", "pods") && matches!(presenter.output.form, Form::Table(_));
    if let Some(hint) = call.server.settings().pod_table_hint.filter(|_| is_pod_table()) {
        call.warnings.add(hint);
    }

    let limit = limit(call)?;
    let mut selection = Selection::parse(call, row)?;
    let snapshot = Snapshot::of_list(&call.query, limit)?;
    reach(&call.server, snapshot.consistency()).await?;
    if let Snapshot::Continue(continuation) = &snapshot {
        selection.continue_at(row, continuation)?;
    }
    let selection = Arc::new(selection);
    let walk = match snapshot.pinned() {
        None if selection.node.is_some() => {
            Walk::newest(&call.server, Arc::clone(&selection), snapshot.consistency()).await?
        }
        pinned => Walk::new(call.server.storage().store(), Arc::clone(&selection), pinned, snapshot.consistency()),
    };
    let listing = Listing { server: call.server.clone(), selection, walk };
    // From the member's own state upstream ignores the limit, and informers count on a whole list.
    let response = if limit > 0 && snapshot != Snapshot::Any {
        call.server.measured("list", row, listing.page(Items::new(presenter, limit))).await
    } else {
        call.server.measured("list", row, listing.whole(Items::new(presenter, usize::MAX))).await
    };
    let mut response = response.map_err(|status| with_way_on(status, &snapshot))?;
    response.extensions_mut().insert(Charged);
    Ok(response)
}

/// The items of a list, as they are sent.
struct Items {
    presenter: Presenter,
    out: Chunk,
    count: usize,
    limit: usize,
    last_key: Vec<u8>,
}

impl Items {
    fn new(presenter: Presenter, limit: usize) -> Self {
        Self { presenter, out: Chunk::default(), count: 0, limit, last_key: Vec::new() }
    }

    /// Waits up to `limit` for the memory of the step.
    async fn step(self, walk: &mut Walk, limit: Duration) -> Result<Self, Status> {
        let reserved = walk.reserve(&self.presenter, CHUNK_BYTES, limit).await?;
        self.step_with(walk, reserved).await
    }

    async fn step_with(mut self, walk: &mut Walk, reserved: Reserved) -> Result<Self, Status> {
        self.out.own.reserve_exact(CHUNK_BYTES);
        let mut items = walk.step(self, STEP_BYTES).await?;
        items.out.charge(reserved.into_buffer());
        Ok(items)
    }
}

impl Sink for Items {
    fn take(&mut self, stored: &Borrowed<'_>) -> Result<(), Status> {
        self.count += 1;
        stored.key.clone_into(&mut self.last_key);
        self.presenter.push_item(stored, self.count == 1, &mut self.out)
    }

    fn has_enough(&self) -> bool {
        self.count == self.limit || self.out.len() >= LIMITED_BYTES
    }

    fn decodes(&self) -> bool {
        !self.presenter.is_cut_from_stored()
    }
}

/// A list being produced.
struct Listing {
    server: Server,
    selection: Arc<Selection>,
    walk: Walk,
}

impl Listing {
    async fn page(mut self, mut items: Items) -> Result<Response<Body>, Status> {
        while self.walk.has_more() && !items.has_enough() {
            // Pages that waited for more memory while they hold some could wait for each other: a short page will do.
            let limit = if items.count == 0 { WAIT } else { SHORT_PAGE_WAIT };
            match self.walk.reserve(&items.presenter, CHUNK_BYTES, limit).await {
                Ok(reserved) => items = items.step_with(&mut self.walk, reserved).await?,
                Err(refusal) if items.count == 0 => return Err(refusal),
                Err(_refusal) => break,
            }
        }
        let mut metadata = self.metadata(&items.presenter);
        if self.walk.has_more() {
            // Just behind the last item: who goes on at a newer state gets what has come between it and the next.
            let revision = Some(self.walk.revision());
            let rest = Scan { start: key_after(&items.last_key), end: self.selection.end.clone(), revision };
            let start = String::from_utf8_lossy(items.presenter.row.home.relative(&rest.start)).into_owned();
            metadata["continue"] = Continuation { revision, start }.encode().into();
            if self.selection.is_everything() {
                metadata["remainingItemCount"] = self.remaining(rest, items.count as u64).await?.into();
            }
        }
        items.presenter.respond_list(&metadata, items.out)
    }

    /// The number of objects in `rest`, after a page of `shown`.
    async fn remaining(mut self, rest: Scan, shown: u64) -> Result<u64, Status> {
        let remainders = self.server.remainders();
        let before = remainders.take(&Scan { start: self.selection.start.clone(), ..rest.clone() });
        let mut count = before.map_or(0, |before| before.saturating_sub(shown));
        while before.is_none() && self.walk.has_more() {
            count = self.walk.step(count, COUNTED_BYTES).await?;
        }
        remainders.note(rest, count);
        Ok(count)
    }

    async fn whole(mut self, mut items: Items) -> Result<Response<Body>, Status> {
        while self.walk.has_more() && items.out.len() < STEP_BYTES / 2 {
            items = items.step(&mut self.walk, WAIT).await?;
        }
        let metadata = self.metadata(&items.presenter);
        if !self.walk.has_more() {
            return items.presenter.respond_list(&metadata, items.out);
        }
        let presenter = &items.presenter;
        let to_come = if presenter.tells_length() { self.measure_rest(presenter).await? } else { 0 };
        let envelope = presenter.envelope(&metadata, items.out.len() + to_come)?;
        let (sender, body) = Body::channel_of(1);
        let response = typed(body, presenter.output.encoding.media_type());
        let server = self.server.clone();
        let stream = async move {
            match self.send_all(&sender, envelope.head, items, envelope.tail).await {
                Ok(()) => sender.end(),
                // The status line is out: all that is left is to break off, so that nobody takes this for a whole list.
                Err(Stop::Failed(status)) => tracing::warn!(%status, "a list is broken off"),
                Err(Stop::Gone) => tracing::debug!("the client of a list went away, or does not read"),
            }
        };
        server.requests().spawn_until_cancelled("list", stream.in_current_span());
        Ok(response)
    }

    /// The bytes of the items to come. What is encoded for this is shared, and so at hand when it is sent.
    async fn measure_rest(&self, presenter: &Presenter) -> Result<usize, Status> {
        let (mut walk, mut bytes) = (self.walk.clone(), 0);
        while walk.has_more() {
            bytes += Items::new(presenter.clone(), usize::MAX).step(&mut walk, WAIT).await?.out.len();
        }
        Ok(bytes)
    }

    async fn send_all(
        mut self,
        sender: &BodySender,
        head: Vec<u8>,
        mut items: Items,
        tail: Vec<u8>,
    ) -> Result<(), Stop> {
        sender.send_all([head.into()].into_iter().chain(items.out.take())).await?;
        while self.walk.has_more() {
            self.server.env().clock.timeout(WRITE_DEADLINE, sender.room()).await.map_err(|_elapsed| Gone)??;
            items = items.step(&mut self.walk, WRITE_DEADLINE).await.map_err(Stop::Failed)?;
            if !self.walk.has_more() {
                items.out.own.extend(&tail);
            }
            sender.send_all(items.out.take()).await?;
        }
        Ok(())
    }

    fn metadata(&self, presenter: &Presenter) -> Value {
        let mut metadata = json!({"resourceVersion": self.walk.revision().to_string()});
        if let (Some(shard), Form::Object) = (&self.selection.shard, presenter.output.form) {
            metadata["shardInfo"] = json!({"selector": shard.to_string()});
        }
        metadata
    }
}

enum Stop {
    Gone,
    Failed(Status),
}

impl From<Gone> for Stop {
    fn from(Gone: Gone) -> Self {
        Self::Gone
    }
}

/// The `limit` parameter; 0 is none.
pub(super) fn limit(call: &Call) -> Result<usize, Status> {
    // It is for watches, but read with the rest.
    call.query.integer("timeoutSeconds")?;
    Ok(usize::try_from(call.query.integer("limit")?.unwrap_or(0)).unwrap_or(0))
}

/// The 410 of a continued list gets a token that goes on at the newest state.
fn with_way_on(status: Status, snapshot: &Snapshot) -> Status {
    let (Snapshot::Continue(continuation), true) = (snapshot, status.is(Reason::Expired)) else { return status };
    let mut status = Status::expired(INCONSISTENT);
    let token = Continuation { revision: None, start: continuation.start.clone() }.encode();
    status.metadata.insert("continue".to_owned(), token.into());
    status
}
