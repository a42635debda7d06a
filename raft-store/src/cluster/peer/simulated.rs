//! Links between members of one process, with faults on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_env::{Clock, Pause, Random};
use tokio::sync::broadcast;

use super::link::{CLOSED_BACKLOG, Failure};
use super::service::PeerService;

/// A connection that gets nothing through for so long is given up, as one that answers no ping is.
const BROKEN_AFTER: Duration = Duration::from_millis(1500);
/// Between two looks at a link that is cut.
const LOOK: Duration = Duration::from_millis(10);
/// What is lost on a connection is sent again after this.
const RESEND: Duration = Duration::from_millis(200);

/// How the way from one member to another is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// Nothing gets through, and nobody is told.
    pub cut: bool,
    /// Each message takes up to so long.
    pub delay: Duration,
    /// Of a thousand messages so many are lost.
    pub lost: u64,
    /// Of a thousand calls so many arrive twice.
    pub doubled: u64,
}

/// A fault that leaves a member's process and Raft thread running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialFault {
    /// Connections to it are dropped; its own work.
    Inbound,
    /// Its own connections are dropped; those to it work.
    Outbound,
    /// Entries, checkpoints, forwarded writes and probes are dropped, in both directions.
    LargeMessages,
    /// It proposes nothing, until it restarts.
    BlockedRuntime,
    /// It applies nothing, until it restarts.
    HungApply,
}

impl PartialFault {
    pub const ALL: [Self; 5] =
        [Self::Inbound, Self::Outbound, Self::LargeMessages, Self::BlockedRuntime, Self::HungApply];
}

/// What has happened on the way from one member to another so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub delivered: u64,
    /// Lost, or stopped by a cut.
    pub stopped: u64,
    pub doubled: u64,
}

/// A member on the network, and what can stop it.
#[derive(Clone)]
struct Host {
    service: Arc<PeerService>,
    pause: Option<Pause>,
}

impl Host {
    fn impair(&self, fault: Option<PartialFault>) {
        let stages = [
            (PartialFault::BlockedRuntime, &self.service.elections.progress.runtime_pause),
            (PartialFault::HungApply, self.service.machine.pause()),
        ];
        for (stopped_by, pause) in stages {
            if fault == Some(stopped_by) { pause.stop() } else { pause.go_on() }
        }
    }
}

/// The links between members of one process. Clones share them; addresses are whatever the members are given.
#[derive(Clone, Default)]
pub struct SimulatedNetwork(Arc<Mutex<Links>>);

#[derive(Default)]
struct Links {
    members: BTreeMap<String, Host>,
    isolated: BTreeSet<String>,
    unplugged: BTreeSet<String>,
    /// Their processes are gone, but their hosts answer.
    killed: BTreeSet<String>,
    /// Where each member learns of connections that have ended.
    closed: BTreeMap<String, broadcast::Sender<String>>,
    /// The least time that a message takes, by sender and receiver.
    distances: BTreeMap<(String, String), Duration>,
    impaired: BTreeMap<String, PartialFault>,
    /// Answers to these members wait.
    holding: BTreeSet<String>,
    usual: LinkFaults,
    faults: BTreeMap<(String, String), LinkFaults>,
    random: Option<Random>,
    tallies: BTreeMap<(String, String), Tally>,
    trace: u64,
}

impl std::fmt::Debug for SimulatedNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimulatedNetwork")
    }
}

/// What becomes of a message.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Fate {
    Stopped,
    Lost,
    Arrives { after: Duration, twice: bool },
}

impl SimulatedNetwork {
    /// A network on which every message takes up to `delay`; `random` decides about each.
    pub fn seeded(random: Random, delay: Duration) -> Self {
        let usual = LinkFaults { delay, ..LinkFaults::default() };
        Self(Arc::new(Mutex::new(Links { usual, random: Some(random), ..Links::default() })))
    }

    /// Cut all links of the member at `address`; who calls is told at once.
    pub fn isolate(&self, address: &str) {
        self.0.lock().isolated.insert(address.to_owned());
    }

    /// Disturb the way from one member to another.
    pub fn disturb(&self, from: &str, to: &str, faults: LinkFaults) {
        self.0.lock().faults.insert((from.to_owned(), to.to_owned()), faults);
    }

    /// Restore the way from one member to another.
    pub fn restore(&self, from: &str, to: &str) {
        self.0.lock().faults.remove(&(from.to_owned(), to.to_owned()));
    }

    /// Gives the member at `address` this fault in place of its last one.
    pub fn impair(&self, address: &str, fault: Option<PartialFault>) {
        let mut links = self.0.lock();
        links.impaired.remove(address);
        links.impaired.extend(fault.map(|fault| (address.to_owned(), fault)));
        if let Some(host) = links.members.get(address) {
            host.impair(fault);
        }
    }

    /// While they are held, the answers to a member's calls and streams wait in order, as in its sockets.
    pub fn hold_answers(&self, address: &str, held: bool) {
        let mut links = self.0.lock();
        links.holding.remove(address);
        links.holding.extend(held.then(|| address.to_owned()));
    }

    /// Restore all links.
    pub fn heal(&self) {
        let mut links = self.0.lock();
        links.isolated.clear();
        links.faults.clear();
        links.impaired.clear();
        links.holding.clear();
        links.members.values().for_each(|host| host.impair(None));
    }

    pub fn tally(&self, from: &str, to: &str) -> Tally {
        self.0.lock().tallies.get(&(from.to_owned(), to.to_owned())).copied().unwrap_or_default()
    }

    /// A number made of every message's way and fate, in order: equal for equal runs.
    pub fn trace(&self) -> u64 {
        self.0.lock().trace
    }

    /// Take the member at `address` off the network, as its death does: nothing of it is heard any more, whatever it still
    /// does while it ends.
    pub fn unplug(&self, address: &str) {
        let mut links = self.0.lock();
        links.remove(address);
        links.unplugged.insert(address.to_owned());
    }

    /// As [`Self::unplug`], but only the process dies: its host resets its connections and refuses new ones.
    pub fn kill(&self, address: &str) {
        self.unplug(address);
        self.0.lock().killed.insert(address.to_owned());
        self.reset(address);
    }

    /// Tell the other members that their connections to `address` were reset.
    pub fn reset(&self, address: &str) {
        let links = self.0.lock();
        for (_, closed) in links.closed.iter().filter(|(member, _)| links.is_open(address, member)) {
            // That member may be down.
            closed.send(address.to_owned()).ok();
        }
    }

    /// Put two members a round trip apart, on top of all other delays and whatever is healed.
    pub fn set_round_trip(&self, one: &str, other: &str, round_trip: Duration) {
        let mut links = self.0.lock();
        for (from, to) in [(one, other), (other, one)] {
            links.distances.insert((from.to_owned(), to.to_owned()), round_trip / 2);
        }
    }

    /// Let a member use `address` again.
    pub fn plug(&self, address: &str) {
        let mut links = self.0.lock();
        links.unplugged.remove(address);
        links.killed.remove(address);
    }

    pub(crate) fn closed_at(&self, address: &str) -> broadcast::Sender<String> {
        let closed = broadcast::Sender::new(CLOSED_BACKLOG);
        self.0.lock().closed.insert(address.to_owned(), closed.clone());
        closed
    }

    /// Takes the time of the reset's way here and of a dial.
    pub(crate) async fn is_refused(&self, from: &str, to: &str, clock: &Clock) -> bool {
        let distance = self.0.lock().distance(from, to);
        clock.sleep(distance * 3).await;
        let links = self.0.lock();
        let host_answers = links.killed.contains(to) || !links.unplugged.contains(to);
        host_answers && !links.members.contains_key(to) && links.is_open(from, to) && links.is_open(to, from)
    }

    pub(crate) fn join(&self, address: &str, member: Arc<PeerService>) {
        let host = Host { service: member, pause: Pause::current() };
        self.0.lock().members.insert(address.to_owned(), host);
    }

    pub(crate) fn leave(&self, address: &str) {
        self.0.lock().remove(address);
        self.reset(address);
    }

    /// The member at `to`, if `from` can reach it now.
    #[cfg(test)]
    pub(crate) fn reach(&self, from: &str, to: &str) -> Result<Arc<PeerService>, Failure> {
        self.0.lock().reach(from, to).map(|host| host.service)
    }

    /// Begin a call, or a stream of messages, from one member to another.
    pub(crate) fn trip(&self, from: &str, to: &str, clock: &Clock) -> Result<Trip, Failure> {
        let Host { service: member, pause } = self.0.lock().reach(from, to)?;
        let (network, from, to) = (self.clone(), from.to_owned(), to.to_owned());
        Ok(Trip { network, from, to, member, pause, is_large: true, clock: clock.clone() })
    }
}

impl Links {
    /// A stopped task could not end.
    fn remove(&mut self, address: &str) {
        if let Some(host) = self.members.remove(address) {
            host.impair(None);
        }
    }

    fn drops(&self, trip: &Trip) -> bool {
        let has = |address: &str, fault| self.impaired.get(address) == Some(&fault);
        let is_narrow = has(&trip.from, PartialFault::LargeMessages) || has(&trip.to, PartialFault::LargeMessages);

        has(&trip.from, PartialFault::Outbound) || has(&trip.to, PartialFault::Inbound) || (trip.is_large && is_narrow)
    }

    fn is_open(&self, from: &str, to: &str) -> bool {
        let is_cut = self.faults.get(&(from.to_owned(), to.to_owned())).is_some_and(|faults| faults.cut);
        !is_cut && !self.isolated.contains(from) && !self.isolated.contains(to)
    }

    fn distance(&self, from: &str, to: &str) -> Duration {
        self.distances.get(&(from.to_owned(), to.to_owned())).copied().unwrap_or_default()
    }

    fn reach(&self, from: &str, to: &str) -> Result<Host, Failure> {
        if [&self.isolated, &self.unplugged].into_iter().any(|cut_off| cut_off.contains(from) || cut_off.contains(to)) {
            return Err(Failure::unreachable("isolated"));
        }
        self.members.get(to).cloned().ok_or_else(|| Failure::unreachable("nobody listens"))
    }

    fn decide(&mut self, trip: &Trip, from: &str, to: &str) -> Fate {
        let way = (from.to_owned(), to.to_owned());
        let faults = self.faults.get(&way).copied().unwrap_or(self.usual);
        let draw = |below: u64| self.random.as_ref().map_or(below, |random| random.below(below));
        let fate = if faults.cut || self.drops(trip) {
            Fate::Stopped
        } else if faults.lost > 0 && draw(1000) < faults.lost {
            Fate::Lost
        } else {
            let micros = u64::try_from(faults.delay.as_micros()).unwrap_or(u64::MAX);
            let twice = faults.doubled > 0 && draw(1000) < faults.doubled;
            Fate::Arrives { after: self.distance(from, to) + Duration::from_micros(draw(micros)), twice }
        };
        let mut hasher = DefaultHasher::new();
        (self.trace, &way, fate).hash(&mut hasher);
        self.trace = hasher.finish();
        let tally = self.tallies.entry(way).or_default();
        match fate {
            Fate::Stopped | Fate::Lost => tally.stopped += 1,
            Fate::Arrives { twice, .. } => {
                tally.delivered += 1;
                tally.doubled += u64::from(twice);
            }
        }
        fate
    }
}

/// A call or a stream on its way. Clones are the same one.
#[derive(Clone)]
pub(crate) struct Trip {
    network: SimulatedNetwork,
    from: String,
    to: String,
    pub(crate) member: Arc<PeerService>,
    /// Whether its messages can exceed one packet, as those of all streams can.
    pub(crate) is_large: bool,
    pause: Option<Pause>,
    clock: Clock,
}

impl Trip {
    /// Bring a call there; returns whether it arrives twice. What is lost is waited for in vain.
    pub(crate) async fn there(&self) -> Result<bool, Failure> {
        self.carry(&self.from, &self.to).await
    }

    /// Bring the answer back, unless who gives it has died.
    pub(crate) async fn back(&self) -> Result<(), Failure> {
        self.carry(&self.to, &self.from).await?;
        self.released().await;
        Ok(())
    }

    async fn released(&self) {
        while self.network.0.lock().holding.contains(&self.from) {
            self.clock.sleep(LOOK).await;
        }
    }

    async fn carry(&self, from: &str, to: &str) -> Result<bool, Failure> {
        let fate = self.network.0.lock().decide(self, from, to);
        let Fate::Arrives { after, twice } = fate else { return std::future::pending().await };
        self.wait(after).await;
        self.is_there()?;
        Ok(twice)
    }

    /// The same for a message of a stream: in order, and sent again until the connection is given up.
    pub(crate) async fn stream_there(&self) -> Result<(), Failure> {
        self.deliver(&self.from, &self.to).await
    }

    pub(crate) async fn stream_back(&self) -> Result<(), Failure> {
        self.deliver(&self.to, &self.from).await?;
        self.released().await;
        Ok(())
    }

    async fn deliver(&self, from: &str, to: &str) -> Result<(), Failure> {
        let begun = self.clock.now();
        loop {
            self.is_there()?;
            let fate = self.network.0.lock().decide(self, from, to);
            match fate {
                Fate::Arrives { after, .. } => {
                    self.wait(after).await;
                    return self.is_there();
                }
                Fate::Lost => self.clock.sleep(RESEND).await,
                Fate::Stopped => self.clock.sleep(LOOK).await,
            }
            if self.clock.now().saturating_duration_since(begun) > BROKEN_AFTER {
                return Err(Failure::unreachable("no answer to pings"));
            }
        }
    }

    /// Between the same two that began it.
    fn is_there(&self) -> Result<(), Failure> {
        let now = self.network.0.lock().reach(&self.from, &self.to)?;
        if Arc::ptr_eq(&now.service, &self.member) { Ok(()) } else { Err(Failure::unreachable("it has started anew")) }
    }

    /// On its way; a member that is stopped neither takes nor gives anything.
    async fn wait(&self, time: Duration) {
        if !time.is_zero() {
            self.clock.sleep(time).await;
        }
        if let Some(pause) = &self.pause {
            pause.passed().await;
        }
    }
}
