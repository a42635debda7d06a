//! The command line of the control plane's simulation, which `quorate_control_plane_sim` runs.

use std::time::Duration;

use clap::Subcommand;
use quorate_control_plane_sim::{FaultKind, History, Plan, Run, coverage};
use quorate_env::clock::Instant;
use quorate_env::{Clock, bugs};
use quorate_terminal::answer;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use super::batch::{HIT, Subject, VERDICT};
use super::command::Simulate;

/// A run takes seconds; one that takes longer than this stands still.
const SEED_LIMIT: Duration = Duration::from_mins(5);
/// As much as a main thread has: unoptimised futures are large.
const STACK_BYTES: usize = 8 << 20;

/// See the module.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Simulate the workloads and faults of one seed, in this process; the same seed does the same again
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
    /// Show every fault, container and committed object, in the order of time
    #[arg(long)]
    history: bool,
    /// Show logs on standard error, such as `info` or `quorate_controllers=debug`
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Enable this seeded bug
    #[arg(long, hide = !bugs::COMPILED)]
    bug: Option<String>,
}

impl Command {
    /// Returns how many violations there were.
    pub fn run(self) -> anyhow::Result<usize> {
        match self {
            Self::Seed(asked) => asked.run(),
            Self::Simulate(asked) => asked.run(Subject {
                command: &["control-plane", "seed"],
                limit: SEED_LIMIT,
                fault_kinds: FaultKind::all().map(|kind| format!("{kind:?}")).chain(cases()).collect(),
                fault_count: |seed| Plan::of(seed).fault_count(),
            }),
        }
    }
}

fn cases() -> impl Iterator<Item = String> {
    coverage(&History::default()).into_iter().map(|(case, _)| case.to_owned())
}

impl Seed {
    fn run(self) -> anyhow::Result<usize> {
        self.bug.as_deref().map_or(Ok(()), super::bugs::arm)?;
        if let Some(filter) = &self.log {
            // The simulation's own first line sets the origin of the times.
            let filter = EnvFilter::try_new(format!("{filter},quorate_control_plane_sim=info"))?;
            let logs = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
            logs.with_writer(|| answer::Diagnostics).with_timer(SimulatedTime::default()).init();
        }
        let plan = Plan::of(self.number).without(&self.without);
        let run = run_on_new_thread(plan.clone())?;
        if self.history {
            answer::print(&run.history.to_string())?;
        }
        answer::say(format_args!("seed {}: {}, trace {:016x}", self.number, run.history.summary(), run.trace))?;
        answer::say(format_args!("workloads: {:?}", plan.workloads))?;
        let faults = run.history.hits().into_iter().map(|(kind, count)| format!("{kind:?} {count}"));
        let cases = coverage(&run.history).into_iter().filter(|(_, count)| *count > 0);
        let hits: Vec<String> = faults.chain(cases.map(|(case, count)| format!("{case} {count}"))).collect();
        answer::say(format_args!("{HIT}{}", hits.join(", ")))?;
        if self.bug.is_some() {
            answer::say(format_args!("fired: {}", super::bugs::fired()))?;
        }
        run.violations.iter().try_for_each(answer::say)?;
        answer::say(format_args!("{VERDICT}{}", run.violations.len()))?;
        Ok(run.violations.len())
    }
}

/// Hash maps and tokio draw from state of their thread, which setting up the log has advanced on this one.
fn run_on_new_thread(plan: Plan) -> anyhow::Result<Run> {
    crate::entropy::seed(plan.seed);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let run = thread.spawn(move || quorate_control_plane_sim::run(&plan))?.join();
    run.map_err(|_printed| anyhow::anyhow!("the simulation has panicked"))?
}

/// Simulated seconds since the first line of the log.
#[derive(Default)]
pub(super) struct SimulatedTime(std::sync::OnceLock<Instant>);

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let now = Clock::real().now();
        write!(writer, "{:.3}", (now - *self.0.get_or_init(|| now)).as_secs_f64())
    }
}
