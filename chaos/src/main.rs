//! Users' scenarios, and real and simulated members under faults, from the command line.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_chaos::{real, simulation};
use quorate_scenario::command::ScenarioFlags;
use quorate_terminal::answer;

/// The simulations allocate as much as the members that they hold.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Injects faults into your application or into the store, and checks what must hold. Ends with the line `violations: N`.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Test an application under the load, faults and expectations of a scenario file. As root, or with --kubeconfig.
    Scenario(Box<ScenarioFlags>),
    #[command(flatten)]
    Real(real::command::RealCommand),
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
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-chaos: {error:#}")),
    }
}

/// Returns the number of violations.
fn run(command: Command) -> anyhow::Result<usize> {
    match command {
        Command::Scenario(flags) => flags.run(),
        Command::Real(command) => command.run(),
        Command::Simulated(command) => command.run(),
        Command::ControlPlane(command) => command.run(),
    }
}
