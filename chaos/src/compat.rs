//! Released items that the product has outgrown. Each converts at the edge and calls its successor.
#![expect(deprecated, reason = "these items name each other")]

use clap::Subcommand;

use crate::real::command::{CalmFlags, FailoverFlags, RealCommand, RunFlags, clean, log_to_stderr};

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
