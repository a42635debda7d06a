//! A projection of one resource that its reader brings up to a revision, so that it can be compared with counters that
//! were read at that revision. It has no task, and costs nothing until it is first read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, Stored, stored_status};
use quorate_env::Clock;
use quorate_raft_store::{Change, Event, Revision, Scan, WatchRange, Watcher};

/// A watch can reach a revision without yielding an event, so its progress is polled, this often at most.
const POLL: Duration = Duration::from_millis(1);
const MAX_POLLS: u32 = 200;

pub(super) trait Projection {
    /// `object` is absent once it is deleted.
    fn put(&mut self, key: &[u8], object: Option<&Stored>) -> Result<(), Status>;
}

#[derive(Debug)]
pub(super) struct Follower<P> {
    pub(super) state: P,
    changes: Watcher,
    /// Received, but later than the revision.
    ahead: VecDeque<Arc<Event>>,
}

/// The objects to follow, and the revision to reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) storage: &'a Storage,
    pub(super) clock: &'a Clock,
    pub(super) home: &'a Home,
    /// Those that are listed at first; the empty name stands for all.
    pub(super) namespaces: &'a [&'a str],
    pub(super) revision: Revision,
}

impl<P: Projection> Follower<P> {
    /// Brings `slot` to exactly the target's revision, or leaves it at the later one that it was asked for before.
    pub(super) async fn at<'a>(
        slot: &'a mut Option<Self>,
        target: Target<'_>,
        empty: impl FnOnce() -> P,
    ) -> Result<&'a P, Status> {
        if let Some(mut kept) = slot.take()
            && kept.advance(target.revision, target.clock).await.is_some()
        {
            return Ok(&slot.insert(kept).state);
        }
        Ok(&slot.insert(Self::read(target, empty()).await?).state)
    }

    async fn read(target: Target<'_>, mut state: P) -> Result<Self, Status> {
        let Target { storage, home, namespaces, revision, .. } = target;
        let (start, end) = home.range("");
        let changes = storage.watch(WatchRange { start, end }, revision)?;
        for namespace in namespaces {
            let (start, end) = home.range(namespace);
            let mut rest = Some(Scan { start, end, revision: Some(revision) });
            while let Some(scan) = rest {
                let (objects, scanned) = storage.sweep(scan).await?;
                for object in objects {
                    let object = object.map_err(stored_status)?;
                    state.put(&object.key, Some(&object))?;
                }
                rest = scanned.rest;
            }
        }
        Ok(Self { state, changes, ahead: VecDeque::new() })
    }

    /// None if the changes are not at hand.
    async fn advance(&mut self, revision: Revision, clock: &Clock) -> Option<()> {
        let mut polls = 0..MAX_POLLS;
        while !self.changes.is_at_head() && self.changes.progress() < revision {
            match clock.timeout(POLL, self.changes.next()).await {
                Ok(batch) => self.ahead.extend(batch.ok()?.events),
                Err(_elapsed) => polls.next().map(drop)?,
            }
        }
        while let Some(event) = self.ahead.pop_front_if(|event| event.revision <= revision) {
            let object = match &event.change {
                Change::Put(kv) => Some(Stored::open(kv).ok()?),
                Change::Delete => None,
            };
            self.state.put(&event.key, object.as_ref()).ok()?;
        }
        Some(())
    }
}
