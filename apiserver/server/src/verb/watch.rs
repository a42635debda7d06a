//! WATCH: what happens to the selected objects, from a revision on.
//!
//! A task per watch moves events from the store's watcher into the response, in the store's order, with back-pressure:
//! a client that does not read stops its own task only, and is cut off after [`STALL_LIMIT`]; what waits for it until
//! then are a few chunks, whose large objects it shares. A bookmark carries the watcher's progress, so it never overtakes an
//! event.

mod bookmarks;
mod charges;
mod frames;
mod options;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Response;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, BodySender, Gone};
use quorate_apiserver_registry::Row;
use quorate_apiserver_storage::{Borrowed, stored_status, too_old_version, watch_status};
use quorate_env::clock::Instant;
use quorate_raft_store::{Batch, Revision, WatchEnd, WatchRange};
use tracing::Instrument;

use super::get::presenter;
use super::read;
use super::selection::Selection;
use super::walk::{Sink, Walk};
use crate::call::Call;
use crate::fairness::Starting;
use crate::memory::{Charge, Charged};
use crate::present::{Chunk, typed};
use crate::request::Trusted;
use crate::request::deadline::STALL_LIMIT;
use crate::revocation::Revoked;
use crate::server::{Server, pace};
use crate::verb::watch::frames::{Framer, transition};
use crate::{compress, request, socket};
pub use bookmarks::Bookmarks;
use options::WatchOptions;

/// A watch without `timeoutSeconds` ends after this long plus up to as much again, as upstream.
const MIN_WATCH: Duration = Duration::from_secs(1_800);
/// A node that resumes from further back lists again. Its lists are short, whereas to catch up it would pass over the
/// heartbeats of all other nodes, and after a failover all do so at once.
const NODE_LAG_MAX: u64 = 5_000;
/// The last bookmark comes so long before the end, for a client whose own time is up at the same moment. A node waits
/// longer and gets it at the end, so that it does not resume behind the heartbeats of these seconds.
const LAST_BOOKMARK: Duration = Duration::from_secs(2);
/// Stored bytes of the initial state that make one chunk.
const INITIAL_STEP_BYTES: usize = 96 << 10;
/// The initial state keeps its seats for so long at most, however slowly it is read.
const SEATED_LIMIT: Duration = Duration::from_secs(5);
/// Events are put together into chunks of about this size where many are waiting.
const CHUNK_BYTES: usize = 12 << 10;

pub(crate) async fn handle(call: &mut Call, row: &Arc<Row>) -> Result<Response<Body>, Status> {
    let options = WatchOptions::parse(&call.query)?;
    let selection = Arc::new(Selection::parse(call, row)?);
    let presenter = presenter(call, row)?;
    let encoding = presenter.output.encoding;
    let content_type = encoding.stream_type()?;
    let limit = options.timeout.unwrap_or_else(|| call.server.env().random.jitter(MIN_WATCH, 1.0));
    // A revision that is not reached is told as an event, a member without quorum by the response's status.
    let store = call.server.storage().store();
    let state = match options.revision {
        Some(revision) if revision > Revision(0) && !options.initial => {
            let oldest = call.identity.node_name().map(|_| Revision(store.head().0.saturating_sub(NODE_LAG_MAX)));
            match row.custom.as_ref().map(|custom| custom.definition.since).max(oldest) {
                Some(since) if revision < since => Err(too_old_version(revision, since)),
                _ => Ok(Walk::new(store, Arc::clone(&selection), Some(revision), options.consistency())),
            }
        }
        _ => match read::reach(&call.server, options.consistency()).await {
            Ok(()) => Ok(Walk::newest(&call.server, Arc::clone(&selection), options.consistency()).await?),
            Err(too_large) => Err(too_large),
        },
    };
    let client = socket::wanted(call);
    let is_compressed = options.initial && options.bookmarks && compress::is_wanted(&call.parts.headers);
    let is_quiet = bookmarks::are_needless(call);
    let (sender, body) = Body::channel();
    let stream = Stream {
        server: call.server.clone(),
        framer: Framer::new(presenter, client.is_some(), call.server.metrics()),
        selection,
        options,
        scope: request::scope(&call.info),
        deadline: call.server.env().clock.now() + limit,
        revoked: call.parts.extensions.remove(),
        bookmarks: (!is_quiet).then(|| Bookmarks::of(&call.identity.user)),
        last_bookmark: if call.identity.node_name().is_some() { Duration::ZERO } else { LAST_BOOKMARK },
        is_in_process: call.parts.extensions.get::<Trusted>().is_some(),
        sender,
        out: Chunk::default(),
        unread: Weak::new(),
    };
    let starting = Starting::default();
    call.server.requests().spawn_until_cancelled("watch", stream.run(state, starting.clone()).in_current_span());
    let mut response = match client {
        Some(client) => socket::serve(call, client, body, encoding)?,
        None if is_compressed => compress::compressed_events(typed(body, content_type), call.server.encodings()),
        None => typed(body, content_type),
    };
    if is_quiet {
        response.headers_mut().insert(bookmarks::QUIET, http::HeaderValue::from_static("true"));
    }
    response.extensions_mut().insert(starting);
    response.extensions_mut().insert(Charged);
    Ok(response)
}

/// Why the stream stops.
enum Stop {
    /// The client went away, the time is over, or the server closes: nothing more to say.
    Quiet,
    /// Said as an ERROR event.
    Failed(Status),
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

/// Frames of the initial state.
struct Initial(Framer, Chunk);

impl Sink for Initial {
    fn take(&mut self, stored: &Borrowed<'_>) -> Result<(), Status> {
        self.0.push(None, stored, &mut self.1)
    }

    fn decodes(&self) -> bool {
        !self.0.presenter.is_cut_from_stored()
    }
}

/// One watch being served.
struct Stream {
    server: Server,
    framer: Framer,
    selection: Arc<Selection>,
    options: WatchOptions,
    /// As metrics name it.
    scope: &'static str,
    deadline: Instant,
    /// Absent for in-process clients.
    revoked: Option<Revoked>,
    /// `None` if it gets only the last one.
    bookmarks: Option<Bookmarks>,
    /// How long before the deadline.
    last_bookmark: Duration,
    is_in_process: bool,
    sender: BodySender,
    out: Chunk,
    /// The charge of the latest chunk, until the client has taken it.
    unread: Weak<Charge>,
}

impl Stream {
    async fn run(mut self, state: Result<Walk, Status>, starting: Starting) {
        if let Err(Stop::Failed(status)) = async { self.follow(state?, starting).await }.await {
            if let Err(unwritten) = self.framer.push_error(&status, &mut self.out) {
                tracing::error!(%status, %unwritten, "cannot send the final event of a watch");
            }
            if self.flush().await.is_err() {
                tracing::debug!("the client of a watch went away");
            }
        }
        self.sender.end();
    }

    async fn follow(&mut self, state: Walk, starting: Starting) -> Result<(), Stop> {
        let after = state.revision();
        // Boxed, so that a watch does not keep the room for it while it waits.
        Box::pin(self.start(state, starting)).await?;
        let (server, selection) = (self.server.clone(), Arc::clone(&self.selection));
        let range = WatchRange { start: self.selection.start.clone(), end: self.selection.end.clone() };
        let watcher = server.storage().store().watch_only(range, self.selection.facet(), after);
        let mut watcher = watcher.map_err(|error| watch_status(error, after))?;
        let (clock, revoked) = (&server.env().clock, self.revoked.take().unwrap_or_default());
        loop {
            let bookmark_at = self.next_bookmark(clock.now());
            let (due, gone) = (bookmark_at.unwrap_or(self.deadline), self.sender.closed_owned());
            let is_on_request = self.is_in_process && bookmark_at.is_some();
            // The set polls its member only when that is woken, so an event takes none of these locks, of which all
            // watches share one.
            let mut interruption = FuturesUnordered::from_iter([async {
                tokio::select! {
                    () = clock.sleep_until(due) => Ok(()),
                    () = server.bookmark_requests().notified(), if is_on_request => Ok(()),
                    () = server.closing().cancelled() => Err(Stop::Quiet),
                    () = server.cut_off() => Err(Stop::Quiet),
                    () = selection.lifter.retired() => Err(Stop::Quiet),
                    () = revoked.0.cancelled() => Err(Stop::Quiet),
                    () = gone => Err(Stop::Quiet),
                }
            }]);
            loop {
                tokio::select! {
                    outcome = interruption.select_next_some() => break outcome?,
                    batch = watcher.next() => self.send_changes(batch.map_err(|end| ended(end, after))?).await?,
                }
            }
            if bookmark_at.is_none() {
                return Ok(());
            }
            self.framer.push_bookmark(watcher.progress(), false, &mut self.out)?;
            self.flush().await?;
        }
    }

    fn next_bookmark(&self, now: Instant) -> Option<Instant> {
        let until_last = self.deadline.saturating_duration_since(now).saturating_sub(self.last_bookmark);
        let until_next = self.bookmarks.map_or(until_last, |bookmarks| bookmarks.next_in(&self.server));
        (self.options.bookmarks && !until_last.is_zero()).then(|| now + until_last.min(until_next))
    }

    async fn start(&mut self, state: Walk, starting: Starting) -> Result<(), Stop> {
        if !self.options.initial {
            return Ok(());
        }
        let clock = self.server.env().clock.clone();
        let mut sending = std::pin::pin!(self.send_state(state));
        let seated = clock.timeout(SEATED_LIMIT, &mut sending).await;
        drop(starting);
        match seated {
            Ok(sent) => sent,
            Err(_elapsed) => sending.await,
        }
    }

    /// Sends the selected objects as ADDED, then the bookmark that ends them.
    async fn send_state(&mut self, mut walk: Walk) -> Result<(), Stop> {
        let began = self.server.env().clock.now();
        while walk.has_more() {
            let frames = Initial(self.framer.clone(), Chunk::default());
            let reserved = walk.reserve(&self.framer.presenter, INITIAL_STEP_BYTES, STALL_LIMIT).await?;
            Initial(self.framer, self.out) = walk.step(frames, INITIAL_STEP_BYTES).await?;
            self.unread = self.out.charge(reserved.into_buffer());
            self.send().await?;
        }
        if self.options.bookmarks {
            self.framer.push_bookmark(walk.revision(), true, &mut self.out)?;
            let (row, time) = (&self.framer.presenter.row, self.server.env().clock.now() - began);
            let labels = [&*row.resource.group, &row.version, &row.resource.plural, self.scope];
            self.server.metrics().watch_list_seconds.with_label_values(&labels).observe(time.as_secs_f64());
        }
        self.flush().await
    }

    async fn send_changes(&mut self, batch: Batch) -> Result<(), Stop> {
        let _batch = self.charge_batch(&batch.events)?;
        let mut rest = &batch.events[..];
        while !rest.is_empty() {
            let lifter = &self.selection.lifter;
            let first;
            let events = if lifter.are_current(rest) {
                rest
            } else {
                let _work = self.reserve_lifting(rest).await?;
                first = Box::pin(lifter.events(rest, !self.selection.is_everything())).await?.ok_or(Stop::Quiet)?;
                &first[..]
            };
            rest = &rest[events.len()..];
            self.framer.presenter.now = self.server.env().clock.wall();
            for event in events {
                if let Some((kind, stored)) = transition(event, &self.selection).map_err(stored_status)? {
                    if stored.json_len() > CHUNK_BYTES {
                        Box::pin(self.send_large(kind, &stored)).await?;
                    } else {
                        self.framer.push(Some(kind), &stored, &mut self.out)?;
                    }
                }
                if self.out.len() >= CHUNK_BYTES {
                    self.flush().await?;
                }
            }
        }
        self.flush().await?;
        let clock = &self.server.env().clock;
        if self.server.pace().delivered(clock.now()) {
            clock.sleep(pace::REST).await;
        }
        Ok(())
    }

    /// Sends what is charged already.
    async fn send(&mut self) -> Result<(), Stop> {
        let chunk = self.out.take();
        if chunk.is_empty() {
            return Ok(());
        }
        let (clock, closing) = (&self.server.env().clock, self.server.closing());
        tokio::select! {
            // What the client has room for is sent even when time is up.
            biased;
            sent = self.sender.send_all(chunk) => sent.map_err(|Gone| Stop::Quiet),
            () = closing.cancelled() => Err(Stop::Quiet),
            () = clock.sleep_until(self.deadline) => Err(Stop::Quiet),
            () = charges::stall(&self.selection.memory, clock) => Err(self.stalled()),
        }
    }

    fn stalled(&self) -> Stop {
        let resource = &self.framer.presenter.row.group_resource;
        self.server.metrics().terminated.with_label_values(&[&resource.group, &resource.resource]).inc();
        tracing::debug!(%resource, "closed a watch whose client is not reading");
        Stop::Quiet
    }
}

fn ended(end: WatchEnd, after: Revision) -> Stop {
    match end {
        WatchEnd::Compacted { at } => Stop::Failed(too_old_version(after, at)),
        WatchEnd::Overflow => Stop::Failed(Status::expired("too old resource version: the watch fell behind")),
        WatchEnd::Closed => Stop::Quiet,
    }
}
