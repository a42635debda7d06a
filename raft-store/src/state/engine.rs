//! Applies entries in log order: state machine, disk, watchers, in this order, before anyone is answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_env::Clock;

use crate::disk::space_guard::Room;
use crate::disk::{Batch, DiskError, Family, StateDisk, View, envelope};
use crate::metrics::Metrics;
use crate::model::{Event, Revision};
use crate::state::apply::dedup::Dedup;
use crate::state::apply::overlay::Overlay;
use crate::state::apply::registry::Registry;
use crate::state::apply::{self, Effect, Machine, Reply, Scalars};
use crate::state::entry;
use crate::state::etcd::access;
use crate::state::etcd::alarms::{self, Refused};
use crate::state::hash::{self, Point, Points};
use crate::state::mvcc::{self, SCALARS_KEY};
use crate::state::watch::Hub;

/// Owned by the one applier.
pub(crate) struct Engine {
    disk: Arc<dyn StateDisk>,
    machine: Machine,
    hub: Arc<Hub>,
    /// The scalars as of the last batch, for those who must not wait for an apply.
    scalars: tokio::sync::watch::Sender<Scalars>,
    /// The same for whether clients of the etcd API must say who they are.
    asks_users: Arc<AtomicBool>,
    registry: tokio::sync::watch::Sender<Arc<Registry>>,
    /// Links of the chain, for comparisons with other members.
    points: Arc<Mutex<Points>>,
    metrics: Arc<Metrics>,
    room: Arc<Room>,
    clock: Clock,
}

/// One entry to apply: its index, and its body if it is not one of raft's own.
pub(crate) struct Pending {
    pub(crate) index: u64,
    pub(crate) body: Option<Bytes>,
}

/// Read what the machine keeps in memory.
pub(crate) fn load(disk: &dyn StateDisk) -> Result<Machine, DiskError> {
    let mut loaded = Ok(Machine::default());
    disk.view(&mut |view| {
        loaded = load_from(view);
    });
    loaded
}

fn load_from(view: &dyn View) -> Result<Machine, DiskError> {
    let (scalars, dedup) = (mvcc::scalars(view)?, Dedup::load(view)?);
    let (registry, chain) = (Registry::load(view)?, hash::load(view)?);
    let (asks_users, refused) = (access::state(view)?.enabled, Refused::by(&alarms::raised(view)?));
    Ok(Machine { scalars, dedup, asks_users, refused, registry, chain })
}

/// `view` as it would be after `entries`, without a write.
pub(crate) fn preview(view: &dyn View, entries: Vec<Pending>) -> Result<Overlay<'_>, DiskError> {
    let mut machine = load_from(view)?;
    let Applied { batch, points, .. } = run(&mut machine, Overlay::new(view), entries)?;
    let mut after = Overlay::new(view);
    after.batch = batch;
    after.batch.put(Family::Meta, SCALARS_KEY, envelope::seal(&machine.scalars));
    if let Some(point) = points.last() {
        after.batch.put(Family::Meta, hash::KEY, envelope::seal(point));
    }
    Ok(after)
}

impl Engine {
    pub(crate) fn new(
        disk: Arc<dyn StateDisk>,
        machine: Machine,
        hub: Arc<Hub>,
        metrics: Arc<Metrics>,
        room: Arc<Room>,
        clock: Clock,
    ) -> Self {
        let scalars = tokio::sync::watch::Sender::new(machine.scalars.clone());
        let asks_users = Arc::new(AtomicBool::new(machine.asks_users));
        let registry = tokio::sync::watch::Sender::new(Arc::new(machine.registry.clone()));
        let mut points = Points::default();
        points.restart(machine.chain);
        let points = Arc::new(Mutex::new(points));
        Self { disk, machine, hub, scalars, asks_users, registry, points, metrics, room, clock }
    }

    /// Apply entries in order as one write, with `extra` in the same write; then publish their events.
    pub(crate) fn apply(&mut self, entries: Vec<Pending>, extra: Batch) -> Result<Vec<Reply>, DiskError> {
        let started = self.clock.now();
        let Applied { mut batch, replies, events, points } = evaluate(&*self.disk, &mut self.machine, entries)?;
        for (changes, extra) in batch.changes.iter_mut().zip(extra.changes) {
            changes.extend(extra);
        }
        // The entries are in the log: a full disk is waited out.
        let judged = self.clock.now();
        self.room.wait(|| self.disk.write(&batch))?;
        self.metrics.backend_commit_seconds.observe(judged.elapsed().as_secs_f64());
        self.note(points);
        self.hub.publish(events, Revision(self.machine.scalars.revision));
        self.publish_scalars();
        self.metrics.latencies.apply.observe(started.elapsed().as_secs_f64());
        Ok(replies)
    }

    /// Read all again after the disk's content was replaced; watchers behind it find out by themselves.
    pub(crate) fn reload(&mut self) -> Result<(), DiskError> {
        self.machine = load(&*self.disk)?;
        self.points.lock().restart(self.machine.chain);
        self.hub.reset(Revision(self.machine.scalars.revision));
        self.publish_scalars();
        Ok(())
    }

    /// Follow the scalars; wakes for more than a new revision or time only.
    pub(crate) fn subscribe_scalars(&self) -> tokio::sync::watch::Receiver<Scalars> {
        self.scalars.subscribe()
    }

    pub(crate) fn asks_users(&self) -> Arc<AtomicBool> {
        self.asks_users.clone()
    }

    /// To look at without waiting for an apply.
    pub(crate) fn points(&self) -> Arc<Mutex<Points>> {
        self.points.clone()
    }

    fn note(&self, points: Vec<Point>) {
        let mut kept = self.points.lock();
        for point in points {
            kept.push(point);
        }
    }

    pub(crate) fn subscribe_registry(&self) -> tokio::sync::watch::Receiver<Arc<Registry>> {
        self.registry.subscribe()
    }

    fn publish_scalars(&self) {
        self.asks_users.store(self.machine.asks_users, Ordering::Release);
        self.registry.send_if_modified(|known| {
            let is_new = **known != self.machine.registry;
            if is_new {
                *known = Arc::new(self.machine.registry.clone());
            }
            is_new
        });
        let new = &self.machine.scalars;
        self.scalars.send_if_modified(|scalars| {
            let rest = Scalars { revision: new.revision, clock: new.clock, ..scalars.clone() };
            let notable = rest != *new;
            scalars.clone_from(new);
            notable
        });
    }
}

/// What is written for an entry, beside what is in it.
const RECORD_BYTES: usize = 128;

/// What a run of entries came to.
#[derive(Default)]
pub(crate) struct Applied {
    pub(crate) batch: Batch,
    replies: Vec<Reply>,
    pub(crate) events: Vec<Arc<Event>>,
    points: Vec<Point>,
}

/// What entries do to a state, which stays as it is until their batch is written to it.
pub(crate) fn evaluate(
    disk: &dyn StateDisk,
    machine: &mut Machine,
    entries: Vec<Pending>,
) -> Result<Applied, DiskError> {
    let mut applied = Ok(Applied::default());
    let mut entries = Some(entries);
    disk.view(&mut |view| {
        if let Some(entries) = entries.take() {
            let bodies = entries.iter().filter_map(|entry| entry.body.as_ref());
            let bytes = bodies.map(|body| RECORD_BYTES + body.len() * 5 / 4).sum();
            applied = run(machine, Overlay::of_about(view, bytes), entries);
        }
    });
    let mut applied = applied?;
    applied.batch.put(Family::Meta, SCALARS_KEY, envelope::seal(&machine.scalars));
    if let Some(point) = applied.points.last() {
        applied.batch.put(Family::Meta, hash::KEY, envelope::seal(point));
    }
    Ok(applied)
}

fn run(machine: &mut Machine, mut overlay: Overlay<'_>, entries: Vec<Pending>) -> Result<Applied, DiskError> {
    #[cfg(feature = "seeded-bugs")]
    let (entries, disordered) = disorder(entries);
    let mut applied = Applied::default();
    for Pending { index, body } in entries {
        let reply = match body {
            Some(body) => {
                let Effect { reply, events } = apply::apply(machine, &mut overlay, index, entry::decode(&body)?)?;
                applied.events.extend(events);
                reply
            }
            None => Reply::Done,
        };
        applied.replies.push(reply);
        applied.points.extend(machine.link(index, overlay.take_effects()));
    }
    #[cfg(feature = "seeded-bugs")]
    if disordered {
        applied.replies.swap(0, 1);
    }
    applied.batch = overlay.batch;
    Ok(applied)
}

#[cfg(feature = "seeded-bugs")]
fn disorder(mut entries: Vec<Pending>) -> (Vec<Pending>, bool) {
    let disordered = entries.len() > 1 && crate::bugs::happens(crate::bugs::Bug::DisorderedApply);
    if disordered {
        entries.swap(0, 1);
    }
    (entries, disordered)
}
