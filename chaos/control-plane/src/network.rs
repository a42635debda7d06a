//! The links between all hosts. A disturbance applies to Raft's messages and to requests of the API alike.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::{Clock, Random};
use quorate_raft_store::{LinkFaults, SimulatedNetwork};
use tokio::sync::Notify;

use crate::plan::up_to;

const LEAST_DELAY: Duration = Duration::from_micros(100);
const USUAL_DELAY: Duration = Duration::from_millis(2);
const LONG_DELAY: Duration = Duration::from_millis(150);
/// Of a thousand messages on a lossy link.
const LOST: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Cut,
    Delay,
    /// Between members a message is lost; between a client and a member its connection is reset.
    Loss,
}

/// Sender and receiver.
pub(crate) type Way = (String, String);

/// The connection was reset.
#[derive(Debug)]
pub(crate) struct Reset;

struct Disturbance {
    effect: Effect,
    ways: BTreeSet<Way>,
    /// Messages of the API that it has met.
    met: u64,
}

pub(crate) struct Network {
    pub(crate) peers: SimulatedNetwork,
    /// By the number of their fault.
    disturbances: Mutex<BTreeMap<usize, Disturbance>>,
    healed: Notify,
    clock: Clock,
    random: Random,
}

/// A member's address among its peers.
pub(crate) fn address(host: &str) -> String {
    format!("{host}:2380")
}

impl Network {
    pub(crate) fn new(clock: Clock, random: Random) -> Self {
        let peers = SimulatedNetwork::seeded(Random::seeded(random.u64()), USUAL_DELAY);
        Self { peers, disturbances: Mutex::default(), healed: Notify::new(), clock, random }
    }

    /// Disturbs `ways` for a while. Returns how many messages that has met.
    pub(crate) async fn disturb(&self, number: usize, effect: Effect, ways: BTreeSet<Way>, lasts: Duration) -> u64 {
        let between_members = || -> u64 {
            let tallies = ways.iter().map(|(from, to)| self.peers.tally(&address(from), &address(to)));
            tallies.map(|tally| if effect == Effect::Delay { tally.delivered } else { tally.stopped }).sum()
        };
        let before = between_members();
        self.disturbances.lock().insert(number, Disturbance { effect, ways: ways.clone(), met: 0 });
        self.update_peers(&ways);
        self.clock.sleep(lasts).await;
        let met = self.disturbances.lock().remove(&number).map_or(0, |disturbance| disturbance.met);
        self.update_peers(&ways);
        self.healed.notify_waiters();
        met + between_members() - before
    }

    fn update_peers(&self, ways: &BTreeSet<Way>) {
        for (from, to) in ways {
            let faults = LinkFaults {
                cut: self.has(Effect::Cut, from, to),
                delay: if self.has(Effect::Delay, from, to) { LONG_DELAY } else { USUAL_DELAY },
                lost: if self.has(Effect::Loss, from, to) { LOST } else { 0 },
                doubled: 0,
            };
            self.peers.disturb(&address(from), &address(to), faults);
        }
    }

    fn has(&self, effect: Effect, from: &str, to: &str) -> bool {
        self.disturbances.lock().values().any(|disturbance| disturbance.applies(effect, from, to))
    }

    /// Like `has`, and counts a message against the disturbance.
    fn meets(&self, effect: Effect, from: &str, to: &str) -> bool {
        let mut disturbances = self.disturbances.lock();
        let met = disturbances.values_mut().find(|disturbance| disturbance.applies(effect, from, to));
        met.map(|disturbance| disturbance.met += 1).is_some()
    }

    /// Whether either direction is cut. Unlike `connects`, it sends nothing that a disturbance would count.
    pub(crate) fn separates(&self, one: &str, other: &str) -> bool {
        self.has(Effect::Cut, one, other) || self.has(Effect::Cut, other, one)
    }

    /// Whether a health check gets there and back.
    pub(crate) fn connects(&self, one: &str, other: &str) -> bool {
        !self.meets(Effect::Cut, one, other) && !self.meets(Effect::Cut, other, one)
    }

    /// Carries one message of a connection. Like TCP it waits out a cut, so it may arrive long after its sender gave up.
    pub(crate) async fn carry(&self, from: &str, to: &str) -> Result<(), Reset> {
        let most = if self.meets(Effect::Delay, from, to) { LONG_DELAY } else { USUAL_DELAY };
        self.clock.sleep(LEAST_DELAY + up_to(&self.random, most)).await;
        while self.meets(Effect::Cut, from, to) {
            self.healed.notified().await;
        }
        let is_lost = self.has(Effect::Loss, from, to) && self.random.below(1000) < LOST;
        if is_lost && self.meets(Effect::Loss, from, to) { Err(Reset) } else { Ok(()) }
    }
}

impl Disturbance {
    fn applies(&self, effect: Effect, from: &str, to: &str) -> bool {
        self.effect == effect && self.ways.contains(&(from.to_owned(), to.to_owned()))
    }
}
