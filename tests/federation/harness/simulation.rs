//! The nodes' and the hub's real protocol code on a simulated network, under seeded partitions.
//!
//! Messages are lost, repeated, reordered and held back; clocks drift within the documented bound; kills take their time;
//! agents restart; deposed leaders keep answering; the hub is restored from old snapshots; and placement moves the
//! workload at any moment. One seed gives one history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_env::Random;
use quorate_env::answer;
use quorate_federation::fencing::arbiter::{self, Arbiter, Assignment, Now, Origin, Record};
use quorate_node::fencing::holder::{self, Holder, KILL_MARGIN, Name};
use quorate_tests::runner::Runner;

const CLUSTERS: [&str; 3] = ["eu", "us", "ap"];
const NODES_PER_CLUSTER: usize = 2;
const PARTITIONS_PER_SEED: u64 = 10;
/// All simulated times are milliseconds.
const PARTITION_PERIOD: u64 = 30_000;
/// After the last partition, the workload must be running where it was placed within this time.
const SETTLE: u64 = 75_000;
const NODE_TICK: u64 = 500;
const PPM: u64 = 1_000_000;
/// Just inside the 1 % that the protocol allows.
const DRIFT_PPM: u64 = 9_000;

/// A rule of the protocol that the simulation breaks on purpose, to show that its checks notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    CountsFromTheAnswer,
    RevivesALapsedLease,
    AnswersWithoutQuorum,
    NewLeaderDoesNotWait,
    EpochsOnlyFromTheStore,
}

#[derive(Clone, Copy)]
struct Clock {
    rate_ppm: u64,
    offset: u64,
}

impl Clock {
    fn read(self, time: u64) -> Duration {
        Duration::from_micros(self.offset * 1000 + time * self.rate_ppm / 1000)
    }

    /// The true time at which the clock shows `reading`, rounded up.
    fn when(self, reading: Duration) -> u64 {
        (millis(reading) + 1).saturating_sub(self.offset) * PPM / self.rate_ppm + 1
    }
}

struct Node {
    holder: Holder,
    clock: Clock,
    /// The send time of each request.
    sent: BTreeMap<u64, u64>,
    /// When its container is, or was, dead.
    runs_until: u64,
}

#[derive(Clone, Default)]
struct Store {
    cluster: usize,
    seconds: u32,
    highest_epoch: u64,
    records: BTreeMap<String, Record>,
}

struct Leader {
    arbiter: Arbiter,
    clock: Clock,
    /// The store as this leader last saw it.
    store: Store,
}

/// One direction of the link between the hub and a node.
#[derive(Clone, Copy, Default)]
struct Link {
    cut_until: u64,
    /// Messages arrive after the cut instead of being lost, as when a process is frozen.
    holds: bool,
}

enum Event {
    Tick(usize),
    Request { node: usize, request: holder::Request },
    Answer { node: usize, answer: holder::Answer },
    Partition,
    Move,
    DeleteCopy(usize),
    NewLeader,
    Restore,
    RestartAgent(usize),
}

struct World {
    random: Random,
    bug: Option<Bug>,
    /// A history has either restores or changes of the Lease's length: see the assumptions in the documentation.
    restores: bool,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    nodes: Vec<Node>,
    /// For each node, to the hub and from it.
    links: Vec<[Link; 2]>,
    /// By term. All but the last are deposed and do not know it.
    leaders: BTreeMap<u64, Leader>,
    term: u64,
    snapshot: Store,
    /// The cluster that ran the workload last, and its epoch.
    last_run: (usize, u64),
    failovers: u64,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn name() -> Name {
    Name { namespace: "shop".to_owned(), workload: "Deployment/db".to_owned(), decision: "main".to_owned() }
}

fn nodes_of(cluster: usize) -> std::ops::Range<usize> {
    cluster * NODES_PER_CLUSTER..(cluster + 1) * NODES_PER_CLUSTER
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let (count, store) = (CLUSTERS.len() * NODES_PER_CLUSTER, Store { seconds: 10, ..Store::default() });
        let mut world = Self {
            random: Random::seeded(seed),
            bug,
            restores: seed.is_multiple_of(2),
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            nodes: Vec::new(),
            links: vec![[Link::default(); 2]; count],
            leaders: BTreeMap::new(),
            term: 0,
            snapshot: store.clone(),
            last_run: (0, 0),
            failovers: 0,
        };
        for node in 0..count {
            let (holder, clock) = (Holder::new(world.random.u64()), world.clock());
            world.nodes.push(Node { holder, clock, sent: BTreeMap::new(), runs_until: 0 });
            world.after(world.below(NODE_TICK), Event::Tick(node));
        }
        world.elect(store);
        (1..=PARTITIONS_PER_SEED).for_each(|turn| world.after(turn * PARTITION_PERIOD, Event::Partition));
        world
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    fn index(&self, bound: usize) -> usize {
        usize::try_from(self.below(1 << 16)).unwrap_or_default() % bound
    }

    fn one_in(&self, chances: u64) -> bool {
        self.below(chances) == 0
    }

    fn clock(&self) -> Clock {
        let rate_ppm = [PPM - DRIFT_PPM, PPM, PPM + DRIFT_PPM][self.index(3)];
        Clock { rate_ppm, offset: 1_000_000 + self.below(1_000_000) }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    fn store(&self) -> Store {
        self.leaders[&self.term].store.clone()
    }

    fn transmit(&mut self, link: Link, event: impl Fn() -> Event) {
        let is_calm = self.now > (PARTITIONS_PER_SEED + 1) * PARTITION_PERIOD;
        let held = link.cut_until.saturating_sub(self.now);
        if held > 0 && !link.holds || !is_calm && self.one_in(20) {
            return;
        }
        for _ in 0..=u8::from(self.one_in(20)) {
            let longest = if is_calm { 100 } else { [100, 100, 100, 100, 100, 2_000, 6_000, 40_000][self.index(8)] };
            self.after(held + self.below(longest), event());
        }
    }

    fn elect(&mut self, store: Store) {
        let clock = self.clock();
        let started = if self.bug == Some(Bug::NewLeaderDoesNotWait) { Duration::ZERO } else { clock.read(self.now) };
        let arbiter = Arbiter::new(self.random.u64(), started, store.highest_epoch, store.records.clone());
        self.term += 1;
        self.leaders.retain(|term, _| term + 1 == self.term);
        self.create_copy(store.cluster);
        self.leaders.insert(self.term, Leader { arbiter, clock, store });
    }

    fn create_copy(&mut self, cluster: usize) {
        for node in nodes_of(cluster) {
            self.nodes[node].holder.need([name()].into());
        }
    }

    /// Cuts off the cluster that has the workload, or one of its nodes, and schedules what else goes wrong meanwhile.
    fn partition(&mut self) {
        let cluster = self.store().cluster;
        let link = Link { cut_until: self.now + 1_000 + self.below(PARTITION_PERIOD - 1_000), holds: self.one_in(3) };
        let directions: &[usize] = [&[0, 1][..], &[0, 1], &[0], &[1]][self.index(4)];
        for node in nodes_of(cluster).skip(usize::from(self.one_in(5))) {
            for direction in directions {
                self.links[node][*direction] = link;
            }
        }
        if self.one_in(4) {
            self.snapshot = self.store();
        }
        self.after(self.below(8_000), Event::Move);
        let others = [
            (4, Event::Move),
            (2, Event::NewLeader),
            (6, Event::NewLeader),
            (5, if self.restores { Event::Restore } else { Event::NewLeader }),
            (4, Event::RestartAgent(self.index(self.nodes.len()))),
        ];
        for (chances, event) in others {
            if self.one_in(chances) {
                self.after(self.below(PARTITION_PERIOD), event);
            }
        }
    }

    fn move_workload(&mut self) {
        let mut store = self.store();
        self.after(self.below(2 * PARTITION_PERIOD), Event::DeleteCopy(store.cluster));
        store.cluster = (store.cluster + 1 + self.index(CLUSTERS.len() - 1)) % CLUSTERS.len();
        if !self.restores {
            store.seconds = [5, 10, 10, 20][self.index(4)];
        }
        self.create_copy(store.cluster);
        if let Some(leader) = self.leaders.get_mut(&self.term) {
            leader.store = store;
        }
    }

    fn tick(&mut self, index: usize) {
        self.after(NODE_TICK, Event::Tick(index));
        let node = &mut self.nodes[index];
        let now = node.clock.read(self.now);
        if node.holder.due().is_some_and(|due| due <= now) {
            let request = node.holder.request(now);
            node.sent.insert(request.sequence, self.now);
            self.transmit(self.links[index][0], || Event::Request { node: index, request: request.clone() });
        }
    }

    fn serve(&mut self, term: u64, node: usize, request: holder::Request) {
        let Some(leader) = self.leaders.get_mut(&term) else { return };
        let has_floor = self.bug != Some(Bug::EpochsOnlyFromTheStore);
        if term != self.term && self.bug != Some(Bug::AnswersWithoutQuorum) {
            return;
        }
        let claim = |claim: holder::Claim| {
            let holder::Claim { name: Name { namespace, workload, decision }, epoch, live, receipt } = claim;
            arbiter::Claim { namespace, workload, decision, epoch, live, receipt }
        };
        let holder::Request { session, sequence, claims } = request;
        let request = arbiter::Request { session, sequence, claims: claims.into_iter().map(claim).collect() };
        let cluster = CLUSTERS[node / NODES_PER_CLUSTER].to_owned();
        let origin = Origin { cluster_uid: cluster.clone(), cluster, node: node.to_string() };
        let assigned = Assignment { cluster: CLUSTERS[leader.store.cluster].to_owned(), seconds: leader.store.seconds };
        let now = Now { monotonic: leader.clock.read(self.now), unix_millis: if has_floor { self.now } else { 0 } };
        let answer = leader.arbiter.answer(&origin, &request, &|_| Some(assigned.clone()), now);
        (leader.store.records, leader.store.highest_epoch) = (leader.arbiter.records(), leader.arbiter.highest_epoch());
        let verdict = |verdict: arbiter::Verdict| match verdict {
            arbiter::Verdict::Granted { epoch, seconds, receipt } => {
                holder::Verdict::Granted { epoch, seconds, receipt }
            }
            arbiter::Verdict::Refused(reason) => holder::Verdict::Refused(reason),
        };
        let answer = holder::Answer { session, sequence, verdicts: answer.verdicts.into_iter().map(verdict).collect() };
        self.transmit(self.links[node][1], || Event::Answer { node, answer: answer.clone() });
    }

    /// Starts or keeps the container if the answer allows it, and checks both promises.
    fn receive(&mut self, index: usize, answer: &holder::Answer) -> Result<()> {
        let kill_time = self.below(millis(KILL_MARGIN) * 98 / 100);
        let node = &mut self.nodes[index];
        let before = node.holder.lease(&name()).map(|lease| lease.deadline);
        let sent = node.sent.get(&answer.sequence).copied().unwrap_or_default();
        // The bug goes by whether the Lease was live when the node asked, not when the answer came.
        let is_blind = self.bug == Some(Bug::RevivesALapsedLease) && self.restores && self.now - sent < 7_000;
        node.holder.accept(answer, node.clock.read(if is_blind { sent } else { self.now }));
        let Some(lease) = node.holder.lease(&name()).filter(|lease| Some(lease.deadline) != before) else {
            return Ok(());
        };
        let (cluster, epoch) = (index / NODES_PER_CLUSTER, lease.epoch);
        node.runs_until = node.runs_until.max(node.clock.when(lease.deadline) + kill_time);
        if self.bug == Some(Bug::CountsFromTheAnswer) {
            node.runs_until += self.now - sent;
        }
        for (other, node) in self.nodes.iter().enumerate().filter(|(other, _)| !nodes_of(cluster).contains(other)) {
            ensure!(
                node.runs_until <= self.now,
                "overlap: node {index} runs, and node {other} until {}",
                node.runs_until
            );
        }
        let (last_cluster, last_epoch) = std::mem::replace(&mut self.last_run, (cluster, epoch));
        let has_moved = cluster != last_cluster;
        ensure!(epoch >= last_epoch + u64::from(has_moved), "stale epoch: {epoch} after {last_epoch}");
        self.failovers += u64::from(has_moved);
        // Right after a takeover, the old holder's last requests may still be under way.
        if has_moved && self.now < PARTITIONS_PER_SEED * PARTITION_PERIOD && self.one_in(3) {
            let event = if self.restores && self.one_in(2) { Event::Restore } else { Event::Move };
            self.after(self.below(1_000), event);
        }
        Ok(())
    }

    fn step(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Tick(node) => self.tick(node),
            // A request lies in the member's API, where every leader finds it, even one elected after it was sent.
            Event::Request { node, request } => {
                self.serve(self.term - 1, node, request.clone());
                self.serve(self.term, node, request);
            }
            Event::Answer { node, answer } => self.receive(node, &answer)?,
            Event::Partition => self.partition(),
            Event::Move => self.move_workload(),
            Event::DeleteCopy(cluster) if cluster == self.store().cluster => {}
            Event::DeleteCopy(cluster) => {
                for node in &mut self.nodes[nodes_of(cluster)] {
                    node.runs_until = node.runs_until.min(self.now);
                    node.holder.need(BTreeSet::new());
                }
            }
            Event::NewLeader => self.elect(self.store()),
            Event::Restore => {
                self.leaders.clear();
                self.elect(self.snapshot.clone());
            }
            Event::RestartAgent(node) => {
                let needed = self.nodes[node].holder.lease(&name()).map(|_| name());
                self.nodes[node].holder = Holder::new(self.random.u64());
                self.nodes[node].holder.need(needed.into_iter().collect());
            }
        }
        Ok(())
    }

    /// Returns how often the workload changed clusters.
    fn run(mut self) -> Result<u64> {
        let end = (PARTITIONS_PER_SEED + 1) * PARTITION_PERIOD + SETTLE;
        while let Some(((time, _), event)) = self.events.pop_first().filter(|((time, _), _)| *time < end) {
            self.now = time;
            self.step(event).with_context(|| format!("at {time} ms"))?;
        }
        let runs = self.nodes[nodes_of(self.store().cluster)].iter().all(|node| node.runs_until > self.now);
        ensure!(runs, "the workload does not run although all faults have ended");
        Ok(self.failovers)
    }
}

pub(crate) fn test(runner: &mut Runner, tier: &str) {
    let count = match tier {
        "" => 300,
        "long" | "bench" => 10_000,
        _ => return,
    };
    runner.test("at-most-one simulation: partitions", |_| {
        let failovers = partitions(count)?;
        Ok(answer::say(format_args!(
            "| at-most-one, {count} simulated partitions | 0 overlaps in {failovers} failovers |"
        ))?)
    });
    runner.test("at-most-one simulation: seeded bugs are caught", |_| seeded_bugs_are_caught());
}

/// Returns the number of failovers. Fails at the first overlap, stale epoch or lasting outage.
fn partitions(count: u64) -> Result<u64> {
    let run = |seed| World::new(seed, None).run().with_context(|| format!("seed {seed}"));
    let failovers = (0..count / PARTITIONS_PER_SEED).map(run).sum::<Result<u64>>()?;
    ensure!(failovers > count / 2, "{count} partitions led to only {failovers} failovers");
    Ok(failovers)
}

fn seeded_bugs_are_caught() -> Result<()> {
    for (bug, symptom) in [
        (Bug::CountsFromTheAnswer, "overlap"),
        (Bug::RevivesALapsedLease, "overlap"),
        (Bug::AnswersWithoutQuorum, "overlap"),
        (Bug::NewLeaderDoesNotWait, "overlap"),
        (Bug::EpochsOnlyFromTheStore, "stale epoch"),
    ] {
        let shows = |seed| World::new(seed, Some(bug)).run().is_err_and(|error| format!("{error:#}").contains(symptom));
        ensure!((0..1_000).any(shows), "no seed shows {bug:?} as {symptom}");
    }
    Ok(())
}
