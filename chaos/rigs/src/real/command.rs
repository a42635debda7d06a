//! The commands for real members.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_env::{Random, Scope};
use quorate_lab::interrupt;
use quorate_lab::lab::Lab;
use quorate_terminal::answer;
use tokio::runtime::Handle;

use super::cluster::Places;
use super::failover::{self, System, Times, calm};
use super::network::link::Link;
use super::network::switch::{Switch, Weather};
use super::robustness::RobustnessFlags;
use super::run::{self, Plan};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Inject faults into real members, up to two at a time. As root.
    Run(RunFlags),
    /// Measure how long writes are unavailable when the leader of real members fails. As root.
    Failover(FailoverFlags),
    /// Count leader changes under CPU contention, with no injected faults. As root.
    Calm(CalmFlags),
    /// Validate real members under faults with etcd's robustness traffic and model. As root, in a clone.
    Robustness(RobustnessFlags),
}

#[derive(Debug, Args)]
pub struct RunFlags {
    /// How long to inject faults.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Random seed for the faults, their targets and times, and the client requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Only these faults, such as Kill,Isolate.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Vec<String>,
}

#[derive(Debug, Args)]
pub struct FailoverFlags {
    /// How often the leader is killed, isolated, paused and shut down gracefully.
    #[arg(long, value_name = "N", default_value_t = 100)]
    times: usize,
    /// How often it is killed, if that is not as often as the rest.
    #[arg(long, value_name = "N")]
    kills: Option<usize>,
    /// Inject one in this many faults into etcd too: its members take several times as long to recover.
    #[arg(long, value_name = "N", default_value_t = 1)]
    etcd_every: usize,
    #[command(flatten)]
    rows: failover::RowFlags,
    #[command(flatten)]
    beside: Beside,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Args)]
pub struct CalmFlags {
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    #[command(flatten)]
    stress: calm::Stress,
    #[command(flatten)]
    beside: Beside,
}

#[derive(Debug, Args)]
struct Beside {
    /// Put etcd beside it, at its defaults and with short timers; without a FILE it is built, which needs Go.
    #[arg(long, value_name = "FILE")]
    #[expect(clippy::option_option, reason = "a flag that can stand alone")]
    etcd: Option<Option<PathBuf>>,
    /// Round trips between the members, in milliseconds; each gets a table.
    #[arg(long, value_name = "MS", value_delimiter = ',', default_value = "0")]
    round_trips: Vec<u32>,
    /// Maximum extra delay of each frame between the members, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 0)]
    jitter: u64,
    /// Frames lost between the members, per thousand.
    #[arg(long, value_name = "N", default_value_t = 0)]
    lost: u64,
}

impl Command {
    /// Returns how many promises were broken. Must be called before any thread is started: see [`Lab::enter`].
    pub fn run(self) -> anyhow::Result<usize> {
        log_to_stderr();
        match self {
            Self::Run(flags) => disturb(&flags),
            Self::Failover(FailoverFlags { times, kills, etcd_every, rows, beside, seed }) => {
                let times = Times { each: times, kills: kills.unwrap_or(times), etcd_every };
                measure(beside, failover::Table::beyond_bound, |places, systems, handle| {
                    failover::measure(places, systems, times, &rows, seed, handle)
                })
            }
            Self::Calm(CalmFlags { minutes, stress, beside }) => {
                let duration = Duration::from_secs_f64(minutes * 60.0);
                measure(
                    beside,
                    |_, _| Vec::new(),
                    |places, systems, handle| calm::watch(stress, places, systems, duration, handle),
                )
            }
            Self::Robustness(flags) => flags.run(),
        }
    }
}

fn log_to_stderr() {
    tracing_subscriber::fmt().with_ansi(false).with_writer(|| answer::Diagnostics).with_target(false).init();
}

fn disturb(flags: &RunFlags) -> anyhow::Result<usize> {
    let (faults, partial) = run::select_faults(&flags.faults, flags.members)?;
    let plan = Plan {
        duration: Duration::from_secs_f64(flags.minutes * 60.0),
        seed: flags.seed,
        members: flags.members,
        faults,
    };
    let report = run::run(&plan, &partial, std::env::var_os("QUORATE_KEEP").is_some())?;
    answer::say(&report)?;
    Ok(report.count)
}

/// Prints a table of what members do, ours and those of others.
fn measure<T: Display>(
    beside: Beside,
    violations: fn(&T, Duration) -> Vec<String>,
    figure: impl Fn(&Places, &[System], &Handle) -> anyhow::Result<T>,
) -> anyhow::Result<usize> {
    let systems = failover::systems(beside.etcd)?;
    let lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
    interrupt::watch()?;
    let mut places = Places::new(lab, failover::MEMBERS)?;
    let (runtime, scope) = (tokio::runtime::Runtime::new()?, Scope::root("switch"));
    let switch = {
        let _context = runtime.enter();
        Switch::start(failover::MEMBERS, &Random::seeded(1), &scope)?
    };
    let mut count = 0;
    for round_trip in beside.round_trips {
        let (delay, jitter) = (Duration::from_millis(round_trip.into()) / 2, Duration::from_millis(beside.jitter));
        let link = Link { delay, jitter, lost: beside.lost, doubled: 0 };
        if link == Link::default() {
            switch.straight()?;
        } else {
            switch.detour(Weather { link, around: None })?;
        }
        let table = figure(&places, &failover::tuned_for(&systems, round_trip), runtime.handle())?;
        answer::print(&format!("Round trip {round_trip} ms:\n\n{table}\n"))?;

        let found = violations(&table, 2 * (delay + jitter));
        found.iter().try_for_each(answer::say)?;
        count += found.len();
    }
    places.lab.ended_in_order();
    Ok(count)
}
