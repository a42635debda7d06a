//! The state machine as the consensus library drives it; the work is done by `engine` on a thread of its own.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use parking_lot::Mutex;
use quorate_env::{Clock, Pause};

use crate::disk::space_guard::Room;
use crate::disk::{Batch, Checkpoint, DiskError, Family, StateDisk, View, envelope};
use crate::error::OpenError;
use crate::fatal;
use crate::pool::Pool;
use crate::raft::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::state::apply::registry::Registry;
use crate::state::engine::{Engine, Pending};
use crate::state::fence::Fence;

/// One write of the state covers at most so many entries.
const APPLY_ENTRIES: usize = 1024;
pub(crate) const APPLY_THREAD: &str = "store-apply";
pub(crate) const APPLIED_KEY: &[u8] = b"applied";

/// What the state is the result of; written with it in one batch.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Applied {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

/// Clones share the state.
#[derive(Clone)]
pub(crate) struct StateMachine(Arc<Shared>);

struct Shared {
    disk: Arc<dyn StateDisk>,
    engine: Mutex<Engine>,
    /// To look at without waiting for an apply.
    scalars: tokio::sync::watch::Receiver<crate::state::apply::Scalars>,
    asks_users: Arc<AtomicBool>,
    registry: tokio::sync::watch::Receiver<Arc<Registry>>,
    applied: Mutex<Applied>,
    applied_index: tokio::sync::watch::Sender<u64>,
    /// Applies only, so that a long read never delays it.
    applier: Pool,
    pause: Pause,
    pool: Pool,
    /// The last checkpoint made, until the next flush.
    kept: Mutex<Option<(SnapshotMeta, Checkpoint)>>,
    started: AtomicBool,
    room: Arc<Room>,
    fence: Fence,
    clock: Clock,
    /// The data directory, for what a person is told.
    path: PathBuf,
}

/// So often, and with this pause, a member whose state is damaged looks whether the others can do without it.
const JUDGEMENT_WAITS: u32 = 40;
const JUDGEMENT_WAIT: Duration = Duration::from_millis(50);

fn closing<T>(_closed: T) -> io::Error {
    io::Error::other("the store is closing")
}

fn closed() -> DiskError {
    DiskError::Io("the store is closing".to_owned())
}

pub(crate) fn applied(view: &dyn View) -> Result<Applied, DiskError> {
    let Some(sealed) = view.get(Family::Meta, APPLIED_KEY)? else { return Ok(Applied::default()) };
    let bincode::serde::Compat(applied) = envelope::open(&sealed)?;
    Ok(applied)
}

pub(crate) fn load_applied(disk: &dyn StateDisk) -> Result<Applied, DiskError> {
    let mut loaded = Ok(Applied::default());
    disk.view(&mut |view| loaded = applied(view));
    loaded
}

impl Applied {
    /// As it stands in family `meta`.
    pub(crate) fn seal(&self) -> Bytes {
        envelope::seal(&bincode::serde::Compat(self))
    }
}

impl StateMachine {
    pub(crate) fn open(
        disk: Arc<dyn StateDisk>,
        engine: Engine,
        (applier, pool): (Pool, Pool),
        (room, fence): (Arc<Room>, Fence),
        clock: Clock,
        path: PathBuf,
    ) -> Result<Self, DiskError> {
        let applied = load_applied(&*disk)?;
        let index = applied.log_id.map_or(0, |log_id| log_id.index);
        Ok(Self(Arc::new(Shared {
            disk,
            scalars: engine.subscribe_scalars(),
            asks_users: engine.asks_users(),
            registry: engine.subscribe_registry(),
            engine: Mutex::new(engine),
            applied: Mutex::new(applied),
            applied_index: tokio::sync::watch::Sender::new(index),
            applier,
            pause: Pause::default(),
            pool,
            kept: Mutex::new(None),
            started: AtomicBool::new(false),
            room,
            fence,
            clock,
            path,
        })))
    }

    /// Lets a simulation hang the apply.
    pub(crate) fn pause(&self) -> &Pause {
        &self.0.pause
    }

    /// Also resolves when the store ends.
    pub(crate) async fn reaches_lowest_level(&self) {
        self.subscribe_scalars().wait_for(|scalars| scalars.feature_level >= crate::LOWEST_LEVEL).await.ok();
    }

    /// Follow the index of the last applied entry.
    pub(crate) fn subscribe_applied(&self) -> tokio::sync::watch::Receiver<u64> {
        self.0.applied_index.subscribe()
    }

    /// The replicated scalars as of now. To be let go at once: the next apply waits for it.
    pub(crate) fn scalars(&self) -> tokio::sync::watch::Ref<'_, crate::state::apply::Scalars> {
        self.0.scalars.borrow()
    }

    pub(crate) fn applied_index(&self) -> u64 {
        *self.0.applied_index.borrow()
    }

    /// Whether clients of the etcd API must say who they are.
    pub(crate) fn asks_users(&self) -> bool {
        self.0.asks_users.load(Ordering::Acquire)
    }

    /// The members as the group has them on record.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        self.0.registry.borrow().clone()
    }

    /// The members' configuration as of the last applied entry.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.0.applied.lock().membership.clone()
    }

    /// Follow the replicated scalars.
    pub(crate) fn subscribe_scalars(&self) -> tokio::sync::watch::Receiver<crate::state::apply::Scalars> {
        self.0.scalars.clone()
    }

    /// Make the state durable, once there is room; returns what it then holds at least.
    pub(crate) async fn flush(&self) -> io::Result<SnapshotMeta> {
        let meta = self.0.meta();
        let flush = || {
            let (disk, pool) = (Arc::clone(&self.0.disk), self.0.pool.clone());
            async move { pool.run(move || disk.flush()).await.unwrap_or_else(|_closed| Err(closed())) }.boxed()
        };
        // A start must not wait: nobody makes room yet, or tells that there is none.
        let may_wait = self.0.started.load(Ordering::Acquire);
        let flushed = if may_wait { self.0.room.wait_async(&self.0.clock, flush).await } else { flush().await };
        flushed.map_err(io::Error::other)?;
        self.0.kept.lock().take();
        Ok(meta)
    }

    /// Run a call that writes to the state, while no entry is applied.
    pub(crate) async fn between_applies<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, DiskError> {
        let shared = Arc::clone(&self.0);
        let run = move || {
            let _engine = shared.engine.lock();
            call()
        };
        self.0.applier.run(run).await.map_err(|_closed| closed())
    }

    /// Checkpoints are given out from now on. Before, the library would only ask to see how far the state is.
    pub(crate) fn started(&self) {
        self.0.started.store(true, Ordering::Release);
    }
}

type Item = EntryResponder<TypeConfig>;

impl Shared {
    fn meta(&self) -> SnapshotMeta {
        let applied = self.applied.lock();
        SnapshotMeta { last_log_id: applied.log_id, last_membership: applied.membership.clone() }
    }

    /// Apply entries and answer those who wait for them.
    /// Whether the others can do without this member's answers: then it votes and keeps the log on, and applies nothing more
    /// until it closes.
    fn is_fenced_for(&self, damage: &str) -> bool {
        self.fence.suspect(damage);
        let is_alone = self.applied.lock().membership.nodes().count() < 2;
        let mut waits = if is_alone { 0 } else { JUDGEMENT_WAITS };
        while !self.room.is_closing() && (waits > 0 || self.fence.is_raised()) {
            std::thread::sleep(JUDGEMENT_WAIT);
            waits = waits.saturating_sub(1);
        }
        self.fence.is_raised()
    }

    fn apply(&self, items: Vec<Item>) -> Result<(), DiskError> {
        let _guard = fatal::AbortOnPanic("apply");
        let mut applied = self.applied.lock().clone();
        let mut pending = Vec::with_capacity(items.len());
        let mut responders = Vec::with_capacity(items.len());
        for (entry, responder) in items {
            applied.log_id = Some(entry.log_id);
            let body = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(body) => Some(body.0),
                EntryPayload::Membership(membership) => {
                    applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            pending.push(Pending { index: entry.log_id.index, body });
            responders.push(responder);
        }
        let mut extra = Batch::default();
        extra.put(Family::Meta, APPLIED_KEY, applied.seal());
        let index = applied.log_id.map_or(0, |log_id| log_id.index);
        let replies = self.engine.lock().apply(pending, extra);
        let replies = match replies {
            Ok(replies) => replies,
            // They are in the log, and the next start applies them.
            Err(error @ DiskError::Full(_)) if self.room.is_closing() => return Err(error),
            Err(DiskError::Corrupt(detail)) if self.is_fenced_for(&detail) => return Err(closed()),
            Err(error) => fatal::abort("an entry cannot be applied", &OpenError::of_state(&self.path, error)),
        };
        *self.applied.lock() = applied;
        self.applied_index.send_replace(index);
        for (responder, reply) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    fn checkpoint(&self) -> Result<(SnapshotMeta, Checkpoint), DiskError> {
        // Runs where applies run, so that both are of one moment.
        let meta = self.meta();
        if let Some((kept, checkpoint)) = &*self.kept.lock()
            && *kept == meta
        {
            return Ok((meta, checkpoint.clone()));
        }
        let checkpoint = self.disk.checkpoint()?;
        *self.kept.lock() = Some((meta.clone(), checkpoint.clone()));
        Ok((meta, checkpoint))
    }

    fn install(&self, meta: SnapshotMeta, checkpoint: &Checkpoint) -> Result<(), DiskError> {
        let _guard = fatal::AbortOnPanic("install a checkpoint");
        self.room.wait(|| self.disk.install(checkpoint))?;
        self.engine.lock().reload()?;
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        *self.applied.lock() = Applied { log_id: meta.last_log_id, membership: meta.last_membership };
        self.applied_index.send_replace(index);
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = Checkpoint;

    /// A flush is what the log may be cut up to; the files are made when a member needs them.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let meta = self.flush().await?;
        Ok(Snapshot { meta, snapshot: Checkpoint::Memory(Arc::default()) })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.0.applied.lock();
        Ok((applied.log_id, applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<Item, io::Error>> + Unpin + openraft::OptionalSend,
    {
        loop {
            let mut items = Vec::new();
            while items.len() < APPLY_ENTRIES
                && let Some(item) = entries.next().await
            {
                items.push(item?);
            }
            if items.is_empty() {
                return Ok(());
            }
            self.0.pause.passed().await;
            let shared = Arc::clone(&self.0);
            let applied = self.0.applier.run(move || shared.apply(items)).await;
            applied.map_err(closing)?.map_err(io::Error::other)?;
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Checkpoint) -> Result<(), io::Error> {
        let shared = Arc::clone(&self.0);
        let meta = meta.clone();
        let installed = self.0.applier.run(move || shared.install(meta, &snapshot)).await;
        installed.map_err(closing)?.map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        if !self.0.started.load(Ordering::Acquire) || self.0.meta().last_log_id.is_none() {
            return Ok(None);
        }
        let make = || {
            let (shared, applier) = (Arc::clone(&self.0), self.0.applier.clone());
            async move { applier.run(move || shared.checkpoint()).await.unwrap_or_else(|_closed| Err(closed())) }
                .boxed()
        };
        let made = self.0.room.wait_async(&self.0.clock, make).await;
        let (meta, snapshot) = made.map_err(io::Error::other)?;
        Ok(Some(Snapshot { meta, snapshot }))
    }
}
