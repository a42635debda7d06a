//! The task that keeps a feed's journal equal to the store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::select_all;
use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::{Home, Stored, read_status};
use quorate_env::clock::Instant;
use quorate_raft_store::{Change, Consistency, Event, Revision, Scan, WatchRange, Watcher};
use tokio::sync::{mpsc, oneshot, watch};

use super::journal::{self, Content, Cursor, Frame, Journal, Revisions};

/// For each subscriber: how long changes are gathered before a frame, and how long the next frame waits at least. A
/// delivery costs about 40 µs, so frames never take all of a processor.
const GATHER_EACH: Duration = Duration::from_micros(10);
const PAUSE_EACH: Duration = Duration::from_micros(80);
/// The pause while only nodes join: thousands do so together, and none has a pod yet.
const JOINS_PAUSE_EACH: Duration = Duration::from_micros(600);
const GATHER_MAX: Duration = Duration::from_millis(50);
/// New subscribers that wait for the follower to take their request.
const WAITING_MAX: usize = 1024;
/// How often the progress is checked while a new subscriber waits.
const PROGRESS_POLL: Duration = Duration::from_millis(5);
/// A follower that has no subscriber at one of these intervals ends.
const IDLE_CHECK: Duration = Duration::from_mins(10);
/// A journal begins this many revisions in the past. After a restart, nodes come with the content from before it, and
/// a snapshot for each of them would cost the square of their number.
const LOOKBACK: u64 = 5_000;

/// What a feed shows of the store. A source is a resource, by its plural.
pub(super) trait Projection: Default + Send + 'static {
    /// Groups and plurals.
    const SOURCES: &'static [(&'static str, &'static str)];

    /// `name` is `NAMESPACE/NAME` or `NAME`, and `object` is `None` for a deletion.
    fn apply(&mut self, source: &'static str, key: &[u8], name: &str, object: Option<&Stored>, content: &mut Content);

    /// Called before each frame.
    fn settle(&mut self, _content: &mut Content) {}
}

type Waiter = (Revision, oneshot::Sender<()>);

/// A handle on a follower.
#[derive(Debug)]
pub(super) struct Feed {
    journal: watch::Receiver<Journal>,
    waiters: mpsc::Sender<Waiter>,
}

impl Feed {
    /// The feed in `slot`, started now if it is not running.
    pub(super) fn running<P: Projection>(slot: &Mutex<Option<Arc<Self>>>, server: &Server) -> Arc<Self> {
        let mut slot = slot.lock();
        if let Some(feed) = slot.as_ref().filter(|feed| !feed.waiters.is_closed()) {
            return Arc::clone(feed);
        }
        let (publisher, journal) = watch::channel(Journal::default());
        let (waiters, inbox) = mpsc::channel(WAITING_MAX);
        let (content, revisions) = Default::default();
        let follower = Follower { server: server.clone(), projection: P::default(), content, revisions, publisher };
        server.requests().spawn_until_cancelled("node-feed-follower", async move {
            if let Err(status) = Box::pin(follower.run(inbox)).await {
                tracing::debug!(%status, "a feed of the nodes ended; its next subscriber starts it again");
            }
        });
        Arc::clone(slot.insert(Arc::new(Self { journal, waiters })))
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Journal> {
        self.journal.clone()
    }

    /// Resolves when the journal reflects the store at `revision`. `None` if the follower has ended.
    pub(super) async fn reach(&self, revision: Revision) -> Option<()> {
        let (done, reached) = oneshot::channel();
        self.waiters.send((revision, done)).await.ok()?;
        reached.await.ok()
    }
}

struct Follower<P> {
    server: Server,
    projection: P,
    content: Content,
    revisions: Revisions,
    publisher: watch::Sender<Journal>,
}

impl<P: Projection> Follower<P> {
    async fn run(mut self, mut inbox: mpsc::Receiver<Waiter>) -> Result<(), Status> {
        let clock = self.server.env().clock.clone();
        let reached = match self.begin(LOOKBACK).await {
            Ok(reached) => reached,
            Err(status) => {
                tracing::debug!(%status, "a feed of the nodes cannot read the store's history, and begins without it");
                (self.projection, self.content) = Default::default();
                self.publisher.send_replace(Journal::default());
                self.begin(0).await?
            }
        };
        let watch =
            |(group, plural): &(&str, &str)| self.server.storage().watch(range(&Home::new(group, plural)), reached);
        let mut watchers = P::SOURCES.iter().map(watch).collect::<Result<Vec<_>, _>>()?;

        let mut waiters: Vec<Waiter> = Vec::new();
        let (mut since, mut sent_at, mut idle_at) = (None::<Instant>, clock.now(), clock.now() + IDLE_CHECK);
        loop {
            // The handle has one receiver itself.
            let subscribers = u32::try_from(self.publisher.receiver_count().saturating_sub(1)).unwrap_or(u32::MAX);
            since = since.or(self.content.is_due.then(|| clock.now()));
            let pause = if self.content.is_urgent { PAUSE_EACH } else { JOINS_PAUSE_EACH } * subscribers;
            let mut due = since.map(|since| (sent_at + pause).max(since + (GATHER_EACH * subscribers).min(GATHER_MAX)));
            if due.take_if(|due| *due <= clock.now()).is_some() {
                self.publish().await?;
                (since, sent_at) = (None, clock.now());
            }
            if due.is_none() && !waiters.is_empty() {
                let progress = watchers.iter().map(Watcher::progress).min().unwrap_or_default();
                for (_, done) in waiters.extract_if(.., |(revision, _)| *revision <= progress) {
                    done.send(()).unwrap_or_default();
                }
            }
            if idle_at <= clock.now() {
                if subscribers == 0 {
                    return Ok(());
                }
                idle_at = clock.now() + IDLE_CHECK;
            }
            let wake = due.unwrap_or_else(|| if waiters.is_empty() { idle_at } else { clock.now() + PROGRESS_POLL });
            let next = select_all(watchers.iter_mut().map(|watcher| Box::pin(watcher.next())));
            tokio::select! {
                (batch, index) = next.map(|(batch, index, _others)| (batch, index)) => {
                    let (group, plural) = P::SOURCES[index];
                    let home = Home::new(group, plural);
                    let batch = batch.map_err(Status::internal)?;

                    for event in &batch.events {
                        self.absorb(&home, plural, event);
                    }
                    self.revisions.insert(plural, batch.revision.0);
                }
                Some(waiter) = inbox.recv() => waiters.push(waiter),
                () = clock.sleep_until(wake) => {}
            }
        }
    }

    /// Fills the journal with the changes of the last `lookback` revisions, and returns the revision that it reflects.
    async fn begin(&mut self, lookback: u64) -> Result<Revision, Status> {
        let store = self.server.storage().store().clone();
        let head = store.confirm(Consistency::Local).await.map_err(read_status)?;
        let first = Revision(head.0.saturating_sub(lookback).max(1)).max(store.compacted()).min(head);

        for (group, plural) in P::SOURCES {
            self.load(&Home::new(group, plural), plural, first).await?;
        }
        self.projection.settle(&mut self.content);
        self.content.take_changes();

        let reached = self.replay(first, head).await?;
        // The nodes that have the newest content resume from this frame, even if it is empty.
        self.revisions = Self::all_at(reached);
        self.push_frame().await?;
        self.take_snapshot().await?;
        Ok(reached)
    }

    async fn load(&mut self, home: &Home, source: &'static str, revision: Revision) -> Result<(), Status> {
        let (start, end) = home.range("");
        let mut rest = Some(Scan { start, end, revision: Some(revision) });

        while let Some(scan) = rest {
            let (objects, scanned) = self.server.storage().sweep(scan).await?;
            for object in objects {
                match object {
                    Ok(stored) => self.apply(home, source, &stored.key, Some(&stored)),
                    Err(error) => tracing::error!(%error, "the nodes' feed leaves an object out"),
                }
            }
            rest = scanned.rest;
        }
        Ok(())
    }

    /// One watcher serves all sources, so that the content changes in the order in which the nodes saw it change.
    async fn replay(&mut self, after: Revision, until: Revision) -> Result<Revision, Status> {
        let homes = P::SOURCES.iter().map(|(group, plural)| (Home::new(group, plural), *plural));
        let sources: Vec<_> = homes.map(|(home, source)| (range(&home), home, source)).collect();
        let start = sources.iter().map(|(range, ..)| range.start.clone()).min().unwrap_or_default();
        let end = sources.iter().map(|(range, ..)| range.end.clone()).max().unwrap_or_default();
        let mut watcher = self.server.storage().watch(WatchRange { start, end }, after)?;

        while watcher.progress() < until {
            // Changes outside its range advance a watcher without waking it.
            let Ok(batch) = self.server.env().clock.timeout(PROGRESS_POLL, watcher.next()).await else { continue };
            let batch = batch.map_err(Status::internal)?;
            for event in &batch.events {
                if let Some((_, home, source)) = sources.iter().find(|(range, ..)| range.contains(&event.key)) {
                    self.absorb(home, source, event);
                }
            }

            // Most nodes lack only the last few changes, and should not get all the others with them.
            if self.content.is_due {
                self.revisions = Self::all_at(batch.revision);
                self.push_frame().await?;
            }
        }
        Ok(watcher.progress())
    }

    fn all_at(revision: Revision) -> Revisions {
        P::SOURCES.iter().map(|(_, source)| (*source, revision.0)).collect()
    }

    fn absorb(&mut self, home: &Home, source: &'static str, event: &Event) {
        match &event.change {
            Change::Put(kv) => match Stored::open(kv) {
                Ok(stored) => self.apply(home, source, &event.key, Some(&stored)),
                Err(error) => tracing::error!(%error, "the nodes' feed keeps an object's last version"),
            },
            Change::Delete => self.apply(home, source, &event.key, None),
        }
    }

    fn apply(&mut self, home: &Home, source: &'static str, key: &[u8], object: Option<&Stored>) {
        let name = String::from_utf8_lossy(home.relative(key));
        self.projection.apply(source, key, &name, object, &mut self.content);
    }

    async fn push_frame(&mut self) -> Result<(), Status> {
        self.projection.settle(&mut self.content);
        let (lines, from) = self.content.take_changes();
        let to = self.content.cursor();
        let encoded = encode(to, false, lines, self.revisions.clone()).await?;

        self.publisher.send_modify(|journal| journal.push(Frame { from, to, encoded }, &self.revisions));
        Ok(())
    }

    async fn publish(&mut self) -> Result<(), Status> {
        self.push_frame().await?;

        let needs_snapshot = self.publisher.borrow().needs_snapshot();
        if needs_snapshot { self.take_snapshot().await } else { Ok(()) }
    }

    async fn take_snapshot(&mut self) -> Result<(), Status> {
        let snapshot = encode(self.content.cursor(), true, self.content.all(), self.revisions.clone()).await?;
        self.publisher.send_if_modified(|journal| {
            journal.replace_snapshot(snapshot);
            false
        });
        Ok(())
    }
}

fn range(home: &Home) -> WatchRange {
    let (start, end) = home.range("");
    WatchRange { start, end }
}

/// Lines that are compressed on the runtime's own thread.
const INLINE_LINES: usize = 256;

async fn encode(cursor: Cursor, reset: bool, lines: Vec<Bytes>, revisions: Revisions) -> Result<Bytes, Status> {
    let is_short = lines.len() <= INLINE_LINES;
    let encode = move || journal::encode(cursor, reset, &lines, &revisions);
    let frame = if is_short { encode() } else { quorate_env::blocking(encode).await };
    frame.map_err(Status::internal)
}
