//! What the simulation can be asked for on a command line.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use quorate_env::Clock;
use quorate_terminal::answer;

use super::Plan;
use super::batch::{Batch, HIT, Subject};
use super::control_plane::SimulatedTime;
use crate::entropy;

/// See the module.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Simulate three members under the faults of one seed, in this process; a seed reproduces its run
    Seed(Seed),
    /// Simulate many seeds, each in a process of its own
    Simulate(Simulate),
}

#[derive(Debug, clap::Args)]
pub struct Seed {
    #[arg(value_name = "SEED")]
    number: u64,
    /// Leave out the faults with these numbers
    #[arg(long, value_delimiter = ',')]
    without: Vec<usize>,
    /// Show all that was recorded
    #[arg(long)]
    history: bool,
    /// Show the members' logs on standard error
    #[arg(long)]
    log: bool,
    /// Enable this seeded bug in the store
    #[cfg(feature = "seeded-bugs")]
    #[arg(long)]
    bug: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Simulate {
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Minimum number of seeds
    #[arg(long, default_value_t = 0)]
    seeds: u64,
    /// Keep running further seeds for this long
    #[arg(long, default_value_t = 0)]
    minutes: u64,
    /// Number of seeds to run in parallel
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

impl Command {
    /// Returns how many violations there were.
    pub fn run(self) -> anyhow::Result<usize> {
        match self {
            Self::Seed(asked) => asked.run(),
            Self::Simulate(asked) => asked.run(super::subject()),
        }
    }
}

/// Feeds the process from the seed that it is told to run, if it is. Call it before anything draws, as a parser of
/// arguments does.
pub fn seed_process() {
    let told = std::env::args().skip_while(|argument| argument != "seed").nth(1);
    if let Some(seed) = told.and_then(|seed| seed.parse().ok()) {
        entropy::seed(seed);
    }
}

impl Seed {
    fn run(self) -> anyhow::Result<usize> {
        #[cfg(feature = "seeded-bugs")]
        self.bug.as_deref().map_or(Ok(()), super::bugs::arm)?;
        if self.log {
            tracing_subscriber::fmt()
                .with_ansi(false)
                .with_writer(|| answer::Diagnostics)
                .with_timer(SimulatedTime::default())
                .init();
        }
        let plan = Plan::of(self.number).without(&self.without.into_iter().collect::<BTreeSet<_>>());
        let (run, hit) = super::run_counting_faults(&plan)?;
        if self.history {
            answer::say(format_args!("{plan:#?}\n{:#?}", run.history))?;
        }
        let (operations, faults) = (run.history.operations.len(), run.history.faults.len());
        let (seed, trace) = (self.number, run.trace);
        answer::say(format_args!("seed {seed}: {operations} operations, {faults} faults, trace {trace:016x}"))?;
        let hit: Vec<String> = hit.into_iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        answer::say(format_args!("{HIT}{}", hit.join(", ")))?;
        #[cfg(feature = "seeded-bugs")]
        answer::say(format_args!("fired: {}", super::bugs::fired()))?;
        answer::say(&run.report)?;
        Ok(run.report.count)
    }
}

impl Simulate {
    pub(super) fn run(self, subject: Subject) -> anyhow::Result<usize> {
        let Self { first, seeds, minutes, jobs } = self;
        let program = std::env::current_exe()?;
        let batch = Batch { subject, program, first, seeds, time: Duration::from_mins(minutes), jobs };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let clock = Clock::real();
        let begun = clock.now();
        let total = runtime.block_on(batch.run(|seed| {
            // If standard output is broken, the lines below report it.
            answer::say(format_args!("seed {seed} has failed; its details follow at the end")).ok();
        }));
        let seconds = clock.now().saturating_duration_since(begun).as_secs().max(1);
        for failure in &total.failures {
            answer::say(format_args!("{failure}\n"))?;
        }
        for (kind, hit) in &total.faults {
            answer::say(format_args!("{kind:<16} hit {hit} times"))?;
        }
        answer::say(format_args!("{} seeds, {} an hour", total.seeds, total.seeds * 3600 / seconds))?;
        answer::say(format_args!("violations: {}", total.violations))?;
        Ok(total.violations)
    }
}
