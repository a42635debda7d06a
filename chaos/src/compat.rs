//! Released items that the product has outgrown. Each converts at the edge and calls its successor.
#![expect(deprecated, reason = "these items name each other")]

use clap::Subcommand;
use tokio::runtime::Handle;

use crate::Report;
use crate::real::cluster::Places;
use crate::real::command::{CalmFlags, FailoverFlags, RealCommand, RunFlags, clean, log_to_stderr};
use crate::real::failover::{self, RowFlags, System, Table, Times};
use crate::real::run::{self, Plan};

/// Runs `plan` without partial faults. Must be called before any thread is started.
pub fn run_total_faults(plan: &Plan, keep: bool) -> anyhow::Result<Report> {
    run::run_rounds(plan, &[], keep)
}

/// Measures every row but those of partial faults.
pub fn measure(places: &Places, systems: &[System], times: Times, seed: u64, handle: &Handle) -> anyhow::Result<Table> {
    failover::measure_rows(places, systems, times, &RowFlags::default(), seed, handle)
}

#[deprecated(note = "lacks `clean --kubeconfig`; run `quorate-chaos`")]
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Inject faults into real members, up to two at a time. As root.
    Run(RunFlags),
    /// Measure how long writes are unavailable when the leader of real members fails. As root.
    Failover(FailoverFlags),
    /// Count leader changes under CPU contention, with no injected faults. As root.
    Calm(CalmFlags),
    /// Remove what killed runs have left.
    Clean {
        /// Only this run, by its process ID.
        run: Option<u32>,
    },
}

impl Command {
    /// Returns how many promises were broken. Must be called before any thread is started.
    pub fn run(self) -> anyhow::Result<usize> {
        match self {
            Self::Run(flags) => RealCommand::Run(flags).run(),
            Self::Failover(flags) => RealCommand::Failover(flags).run(),
            Self::Calm(flags) => RealCommand::Calm(flags).run(),
            Self::Clean { run } => {
                log_to_stderr();
                clean(run).map(|()| 0)
            }
        }
    }
}
