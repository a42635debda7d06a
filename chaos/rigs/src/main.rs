//! Real and simulated members under faults, from the command line. Only tests and benchmarks build this program.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_rigs::{real, simulation};
use quorate_terminal::answer;

/// The simulations allocate as much as the members that they hold.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Injects faults into Quorate's store and control plane, and checks their guarantees. Ends with the line `violations: N`.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Real(real::command::Command),
    #[command(flatten)]
    Simulated(simulation::command::Command),
    /// Simulate the whole control plane: API servers, store, scheduler, controllers, nodes and federation
    #[command(subcommand)]
    ControlPlane(simulation::control_plane::Command),
}

fn main() -> ExitCode {
    simulation::command::seed_process();
    match run(Cli::parse().command) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-rigs: {error:#}")),
    }
}

/// Returns the number of violations.
fn run(command: Command) -> anyhow::Result<usize> {
    match command {
        Command::Real(command) => command.run(),
        Command::Simulated(command) => command.run(),
        Command::ControlPlane(command) => command.run(),
    }
}
