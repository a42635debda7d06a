//! How long nobody can write when the leader dies, is cut off, stands still, hands over or half fails; of Quorate and of etcd, by turns.
//!
//! Through every member a client writes on and on, not waiting for answers. The unavailability of one blow is the longest
//! time around it in which no write was acknowledged to anybody. The same without a blow tells how much of it is the
//! machine's.

mod blow;
pub mod calm;
mod partial;
mod pulse;
mod rows;
mod table;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_env::{Clock, Random, Scope};
use quorate_lab::interrupt;
use quorate_lab::partial::PartialFault;
use quorate_lab::programs;
use quorate_raft_store::etcd::proto::etcdserverpb as pb;
use quorate_raft_store::etcd::proto::etcdserverpb::kv_client::KvClient;
use tokio::runtime::Handle;

use super::cluster::{Cluster, Places, Program, folders};
use super::contact::Leader;
use super::network::cuts::Cuts;
pub use blow::Blow;
use pulse::{Pulse, Writers};
use rows::LeaderFault;
pub(crate) use rows::RowFlags;
pub use table::{Row, Table};

pub const MEMBERS: usize = 3;
const QUORATE: &str = "quorate";
/// Every system gets so many turns, each on new directories, so that all see the same moods of the machine.
const TURNS: usize = 5;
/// Between two blows the members are left alone for so long, to have their pace again; drawn, to meet heartbeats anywhere.
const QUIET_MS: (u64, u64) = (200, 400);
/// Before a silent fault. A member that has just started uses longer timers until its heartbeats have been steady for 3 s.
const WARM_UP: Duration = Duration::from_millis(3200);
/// Writes must go on for so many acknowledgements before it counts as over.
const SETTLED_WRITES: u64 = 50;
const SINGLE_WRITES_FOR: Duration = Duration::from_millis(500);
const SETTLE_DEADLINE: Duration = Duration::from_secs(60);

/// A program with the name that the table gives it.
#[derive(Clone, Debug)]
pub struct System {
    pub name: &'static str,
    pub program: Program,
}

/// Quorate; then, if it is asked for, etcd at its defaults and with the shortest timers that its documentation allows. It is
/// built where no binary is named.
#[expect(clippy::option_option, reason = "how clap gives a flag whose value is optional")]
pub(crate) fn systems(etcd: Option<Option<PathBuf>>) -> Result<Vec<System>> {
    let mut systems = vec![System { name: QUORATE, program: Program::Quorate }];
    if let Some(binary) = etcd {
        let binary = binary.map_or_else(|| Ok(programs::upstream(&["etcd"])?.join("etcd")), anyhow::Ok)?;
        let etcd = |timers| Program::Etcd { binary: binary.clone(), timers };
        systems.push(System { name: "etcd", program: etcd(None) });
        systems.push(System { name: "etcd 20/200 ms", program: etcd(Some((20, 200))) });
    }
    Ok(systems)
}

/// The same systems, with etcd's short timers as short as its documentation allows at this round trip in milliseconds: a
/// heartbeat of one round trip and an election timeout of ten.
pub(crate) fn tuned_for(systems: &[System], round_trip: u32) -> Vec<System> {
    let tune = |system: &System| match &system.program {
        Program::Etcd { binary, timers: Some((heartbeat, _)) } if round_trip > *heartbeat => {
            let timers = Some((round_trip, round_trip.saturating_mul(10)));
            System { name: "etcd r/10r", program: Program::Etcd { binary: binary.clone(), timers } }
        }
        Program::Etcd { .. } | Program::Quorate => system.clone(),
    };
    systems.iter().map(tune).collect()
}

/// How many blows there are to be.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Of each kind but one.
    pub each: usize,
    pub kills: usize,
    /// Of so many, etcd gets one.
    pub etcd_every: usize,
}

impl Times {
    fn of(self, blow: Blow, program: &Program) -> usize {
        self.scaled(if blow == Blow::Kill { self.kills } else { self.each }, program)
    }

    fn scaled(self, times: usize, program: &Program) -> usize {
        match program {
            Program::Quorate => times,
            Program::Etcd { .. } => times.div_ceil(self.etcd_every.max(1)),
        }
    }
}

/// Measures the selected rows for every system to which their fault applies.
pub(crate) fn measure(
    places: &Places,
    systems: &[System],
    times: Times,
    rows: &RowFlags,
    seed: u64,
    handle: &Handle,
) -> Result<Table> {
    let mut table = measure_total_faults(places, systems, times, rows, seed, handle)?;

    for fault in PartialFault::ALL.into_iter().filter(|fault| rows.includes(LeaderFault::Partial(*fault))) {
        for system in systems.iter().filter(|system| system.program == Program::Quorate || !fault.needs_quorate()) {
            let _span = tracing::info_span!("partial", system = system.name).entered();
            for _ in 0..times.scaled(rows.partial_times.min(times.each), &system.program) {
                interrupt::check()?;
                let gap = partial::sample(fault, &system.program, places, handle);
                let gap = gap.with_context(|| format!("{}, {fault}", system.name))?;
                table.add_gap(system.name, LeaderFault::Partial(fault), gap);
            }
        }
    }

    Ok(table)
}

/// Blow after blow, so many `times` to every system. Standard error tells how far it is.
fn measure_total_faults(
    places: &Places,
    systems: &[System],
    times: Times,
    rows: &RowFlags,
    seed: u64,
    handle: &Handle,
) -> Result<Table> {
    let count =
        |fault, program: &Program| if rows.includes(LeaderFault::Total(fault)) { times.of(fault, program) } else { 0 };
    let most = Blow::ALL.into_iter().map(|fault| count(fault, &Program::Quorate)).max().unwrap_or_default();

    let cuts = Cuts::install(&places.addresses)?;
    let mut table = Table::default();
    // A turn without a fault would only cost the start of its members.
    for turn in 0..TURNS.min(most) {
        for system in systems {
            let random = Random::seeded(seed.wrapping_add(turn as u64));
            let directory = places.lab.dir.join(format!("{}-{turn}", system.name.replace([' ', '/'], "-")));
            std::fs::create_dir(&directory)?;
            let homes = folders(&directory, MEMBERS);
            let cluster = Cluster::start(&system.program, places, &directory, homes, handle)?;
            table.add_writes(system.name, single_writes(&cluster)?);
            let mut bout = Bout::begin(cluster, &cuts, random);
            let outcome = bout.blows(|blow| share(count(blow, &system.program), turn), &mut |blow, time| {
                table.add(system.name, blow, time);
            });
            // The writers end first: nobody is to be refused.
            drop(handle.block_on(bout.scope.close(SETTLE_DEADLINE)));
            outcome.with_context(|| format!("{}, turn {turn}", system.name))?;
            bout.cluster.stop()?;
            std::fs::remove_dir_all(&directory)?;
            tracing::info!(system = system.name, turn = turn + 1, of = TURNS, "measured");
        }
    }
    Ok(table)
}

/// The times of one client's writes to the leader, one after another.
fn single_writes(cluster: &Cluster) -> Result<Vec<Duration>> {
    let (clock, mut times) = (Clock::real(), Vec::new());
    let mut client = KvClient::new(cluster.contacts.0[cluster.leader()?.index].channel.clone());
    let end = clock.now() + SINGLE_WRITES_FOR;
    while clock.now() < end {
        let put = pb::PutRequest { key: "single".into(), value: "value".into(), ..pb::PutRequest::default() };
        let write = async {
            let began = clock.now();
            client.put(put).await.map(|_| clock.now() - began)
        };
        times.push(cluster.handle.block_on(write)?);
    }
    Ok(times)
}

/// This turn's part of so many blows.
fn share(times: usize, turn: usize) -> usize {
    (times + TURNS - 1 - turn) / TURNS
}

/// One running cluster under writes.
struct Bout<'a> {
    cluster: Cluster,
    cuts: &'a Cuts,
    random: Random,
    pulse: Pulse,
    scope: Scope,
    clock: Clock,
}

impl<'a> Bout<'a> {
    fn begin(cluster: Cluster, cuts: &'a Cuts, random: Random) -> Self {
        let (clock, scope) = (Clock::real(), Scope::root("writers"));
        let pulse = Pulse::new(clock.clone());
        let _context = cluster.handle.enter();
        for contact in &cluster.contacts.0 {
            Writers { contact: contact.clone(), pulse: pulse.clone(), clock: clock.clone() }.start(&scope);
        }
        Self { cluster, cuts, random, pulse, scope, clock }
    }

    /// Kinds take turns, so that none has the fresh members alone.
    fn blows(&mut self, times: impl Fn(Blow) -> usize, note: &mut impl FnMut(Blow, Duration)) -> Result<()> {
        for round in 0..Blow::ALL.map(&times).into_iter().max().unwrap_or_default() {
            for blow in Blow::ALL.into_iter().filter(|blow| round < times(*blow)) {
                interrupt::check()?;
                if blow == Blow::Isolate {
                    self.pause(WARM_UP);
                }
                note(Blow::None, self.quiet()?);
                note(blow, self.strike(blow).with_context(|| format!("{blow}, round {round}"))?);
            }
        }
        Ok(())
    }

    /// The longest silence while nothing happens.
    fn quiet(&self) -> Result<Duration> {
        let (least, most) = QUIET_MS;
        let leader = self.cluster.leader()?;
        self.settled(SETTLED_WRITES)?;
        self.pulse.mark();
        self.pause(Duration::from_millis(least + self.random.below(most - least)));
        let silence = self.pulse.longest();
        let now = self.cluster.leader()?;
        ensure!(now == leader, "nothing was done, and yet {now:?} follows {leader:?}");
        Ok(silence)
    }

    fn pause(&self, duration: Duration) {
        self.cluster.handle.block_on(self.clock.sleep(duration));
    }

    /// Wait for `writes` more acknowledgements.
    fn settled(&self, writes: u64) -> Result<()> {
        let reached = self.clock.timeout(SETTLE_DEADLINE, self.pulse.reached(writes));
        self.cluster.handle.block_on(reached).context("writes do not go on")
    }

    /// The member that was struck must not lead any more; else nothing was measured. etcd can report a new leader before its term.
    fn successor(&self, old: Leader) -> Result<()> {
        let new = self.cluster.leader()?;
        ensure!(new.index != old.index && new.term >= old.term, "{old:?} was struck, and {new:?} leads");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorate_is_held_to_the_bound_which_grows_with_the_round_trip() {
        let mut table = Table::default();
        table.add("etcd", Blow::Isolate, Duration::from_secs(9));
        table.add(QUORATE, Blow::Isolate, Duration::from_millis(2900));
        table.add(QUORATE, Blow::Kill, Duration::from_millis(3100));

        assert_eq!(table.beyond_bound(Duration::ZERO).len(), 1);
        assert_eq!(table.beyond_bound(Duration::from_millis(40)).len(), 0);
    }

    #[test]
    fn turns_share_all_blows() {
        for times in [0, 1, 7, 100] {
            assert_eq!((0..TURNS).map(|turn| share(times, turn)).sum::<usize>(), times);
        }
    }
}
