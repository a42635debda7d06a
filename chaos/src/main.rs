//! Users' scenarios, and real and simulated members under faults, from the command line.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Parser, Subcommand};
use quorate_chaos::{real, simulation};
use quorate_scenario::command::ScenarioFlags;
use quorate_scenario::explore::ExploreFlags;
use quorate_scenario::up::UpCommand;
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
    /// Test an application under the load, faults and expectations of a scenario file. A topology needs root.
    Scenario(Box<ScenarioFlags>),
    /// Find bugs in an operator: try each API fault at each of its writes, and compare the resulting objects.
    Explore(Box<ExploreFlags>),
    #[command(flatten)]
    Up(UpCommand),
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
    match run(parse().command) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-chaos: {error:#}")),
    }
}

/// `run` tests the store, but is a natural guess for running a scenario.
fn parse() -> Cli {
    Cli::try_parse().unwrap_or_else(|mut error| {
        if error.kind() == ErrorKind::UnknownArgument && std::env::args_os().nth(1).is_some_and(|word| word == "run") {
            let tip = "to run a scenario file, use `quorate-chaos scenario FILE`";
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error.exit()
    })
}

/// Returns the number of violations.
fn run(command: Command) -> anyhow::Result<usize> {
    match command {
        Command::Scenario(flags) => flags.run(),
        Command::Explore(flags) => flags.run(),
        Command::Up(command) => command.run().map(|()| 0),
        Command::Real(command) => command.run(),
        Command::Simulated(command) => command.run(),
        Command::ControlPlane(command) => command.run(),
    }
}
