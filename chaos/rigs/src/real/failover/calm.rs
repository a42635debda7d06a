//! Whether members change their leader though nothing is wrong, while others want twice the processors that there are.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_env::{Clock, Scope};
use quorate_lab::interrupt;
use tokio::runtime::Handle;

use super::pulse::{Pulse, Writers};
use super::{MEMBERS, SETTLE_DEADLINE, SETTLED_WRITES, System};
use crate::real::cluster::{Cluster, Places, folders};
use crate::real::network::reset::reset_peer_connections;

/// Threads for each processor that want it all the time.
const LOAD: usize = 2;
/// Between two looks at whether somebody wants this to end.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What the members must tolerate without an election.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Stress {
    /// Threads that keep a CPU busy; the default is two for each CPU. Use 0 if other programs supply the load.
    #[arg(long, value_name = "N")]
    busy_threads: Option<usize>,
    /// Reset the leader's connections to the other members this many times, at even intervals.
    #[arg(long, value_name = "N", default_value_t = 0)]
    resets: u32,
}

/// What each system did.
#[derive(Debug, Default)]
pub struct Table(Vec<Row>);

#[derive(Debug)]
struct Row {
    system: &'static str,
    watched: Duration,
    /// Terms that began.
    elections: u64,
    busy_threads: usize,
    connections_reset: usize,
    longest_silence: Duration,
}

/// Each of `systems` for `duration`, under writes.
pub(crate) fn watch(
    stress: Stress,
    places: &Places,
    systems: &[System],
    duration: Duration,
    handle: &Handle,
) -> Result<Table> {
    let mut table = Table::default();
    for system in systems {
        let directory = places.lab.dir.join(system.name.replace([' ', '/'], "-"));
        std::fs::create_dir(&directory)?;
        let homes = folders(&directory, MEMBERS);
        let mut cluster = Cluster::start(&system.program, places, &directory, homes, handle)?;
        let row = watch_one(system.name, &cluster, duration, stress).with_context(|| system.name)?;
        cluster.stop()?;
        std::fs::remove_dir_all(&directory)?;
        table.0.push(row);
    }
    Ok(table)
}

fn watch_one(system: &'static str, cluster: &Cluster, duration: Duration, stress: Stress) -> Result<Row> {
    let (clock, scope) = (Clock::real(), Scope::root("writers"));
    let pulse = Pulse::new(clock.clone());
    let before = cluster.leader()?;
    {
        let _context = cluster.handle.enter();
        for contact in &cluster.contacts.0 {
            Writers { contact: contact.clone(), pulse: pulse.clone(), clock: clock.clone() }.start(&scope);
        }
    }
    let settled = clock.timeout(SETTLE_DEADLINE, pulse.reached(SETTLED_WRITES));
    cluster.handle.block_on(settled).context("no writes")?;
    let busy_threads = stress.busy_threads.unwrap_or(LOAD * std::thread::available_parallelism()?.get());
    let hunger = Hunger::begin(busy_threads);
    pulse.mark();
    let (began, mut resets, mut connections_reset) = (clock.now(), 0, 0);
    while clock.now() < began + duration {
        interrupt::check()?;
        if resets < stress.resets && clock.now() >= began + duration / stress.resets * resets {
            connections_reset += reset_peer_connections(cluster.leader()?.index)?;
            resets += 1;
        }
        cluster.handle.block_on(clock.sleep(LOOK_EVERY));
    }
    let longest_silence = pulse.longest();
    drop(hunger);
    let after = cluster.leader()?;
    drop(cluster.handle.block_on(scope.close(SETTLE_DEADLINE)));
    let elections = after.term - before.term;
    Ok(Row { system, watched: duration, elections, busy_threads, connections_reset, longest_silence })
}

/// Threads that want a processor until this is dropped.
struct Hunger {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Hunger {
    fn begin(threads: usize) -> Self {
        let mut hunger = Self { is_over: Arc::default(), threads: Vec::new() };
        for _ in 0..threads {
            let is_over = Arc::clone(&hunger.is_over);
            hunger.threads.push(std::thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            }));
        }
        hunger
    }
}

impl Drop for Hunger {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // It has nothing that could panic.
            drop(thread.join());
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| no member fails | for | elections | longest silence | busy threads | connections reset |")?;
        writeln!(f, "|---|---|---|---|---|---|")?;
        for Row { system, watched, elections, busy_threads, connections_reset, longest_silence } in &self.0 {
            let (seconds, silence) = (watched.as_secs(), longest_silence.as_millis());
            writeln!(
                f,
                "| {system} | {seconds} s | {elections} | {silence} ms | {busy_threads} | {connections_reset} |"
            )?;
        }
        Ok(())
    }
}
