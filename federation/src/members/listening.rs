//! The clock of the hub's timers. It runs only while the leader runs, has a quorum and sees the current Clusters.
//!
//! Failover, failback and moves are measured with it, so the hub never blames a member for its own delay.

use std::time::Duration;

use quorate_env::GraceClock;
use quorate_env::clock::Instant;

use super::{MemberMap, Reach, Registry};
use crate::client::{Error, text};
use crate::cluster::{self, CLUSTERS};

const PERIOD: Duration = Duration::from_secs(1);
/// How long a successful check vouches for the hub.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Listening {
    origin: Instant,
    clock: GraceClock,
    confirmed: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    /// Comparable only with other readings.
    pub(super) now: Instant,
    /// The time that has counted in this term.
    pub(super) counted: Duration,
    /// The time that has not.
    pub(super) skipped: Duration,
}

impl Listening {
    pub(super) fn new(now: Instant) -> Self {
        Self { origin: now, clock: GraceClock::new(now, CONFIRMED_FOR), confirmed: now }
    }

    /// Every reading is a tick, so whichever task wakes first after a stall finds it.
    pub(super) fn read(&mut self, now: Instant) -> Reading {
        self.clock.tick(now, now.saturating_duration_since(self.confirmed) <= CONFIRMED_FOR);
        let counted = self.clock.elapsed();
        let skipped = now.saturating_duration_since(self.origin + counted);
        Reading { now: self.origin + counted, counted, skipped }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(members: &Registry) {
    let clock = &members.0.hub.env().clock;
    loop {
        let asked = clock.now();
        let is_current = matches!(clock.timeout(CONFIRMED_FOR, Box::pin(check(members))).await, Ok(Ok(())));
        // The time up to here is settled by the previous check.
        members.reading();
        if is_current {
            members.0.listening.lock().confirmed = asked;
        }
        clock.sleep_until(asked + PERIOD).await;
    }
}

/// A read needs a quorum. A lost member's Cluster has just been written, so it also shows a watch that lags.
async fn check(members: &Registry) -> Result<(), Error> {
    let (hub, snapshot) = (&members.0.hub, members.snapshot());
    let lost = snapshot.values().filter(|member| member.reach == Reach::Unreachable);
    let Some(name) = lost.max_by_key(|member| member.since).map(|member| member.cluster.name()) else {
        return cluster::read_identity(hub).await.map(drop);
    };
    let stored = hub.get(&CLUSTERS.path("", name)).await?;
    let revision = |text: &str| text.parse::<u64>().unwrap_or_default();
    let stored = stored.map_or(u64::MAX, |stored| revision(text(&stored, "/metadata/resourceVersion")));
    let is_current =
        |all: &MemberMap| all.get(name).is_none_or(|it| revision(&it.cluster.metadata.resource_version) >= stored);
    drop(members.subscribe().wait_for(is_current).await);
    Ok(())
}
