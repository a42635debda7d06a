//! Users' scenarios from the command line. It links no server: a topology runs the program `quorate`.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Parser, Subcommand};
use quorate_scenario::command::{CleanFlags, ScenarioFlags};
use quorate_scenario::explore::ExploreFlags;
use quorate_scenario::up::UpCommand;
use quorate_terminal::answer;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Injects faults into your application, and checks what must hold. Ends with the line `violations: N`.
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
    /// Remove what killed runs have left.
    Clean(CleanFlags),
}

fn main() -> ExitCode {
    match run(parse().command) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-chaos: {error:#}")),
    }
}

/// `run` is a natural guess for running a scenario.
fn parse() -> Cli {
    Cli::try_parse().unwrap_or_else(|mut error| {
        let is_run = std::env::args_os().nth(1).is_some_and(|word| word == "run");
        if error.kind() == ErrorKind::InvalidSubcommand && is_run {
            let tip = "to run a scenario file, use `quorate-chaos scenario FILE`";
            error.remove(ContextKind::SuggestedSubcommand);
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
        Command::Clean(flags) => flags.run().map(|()| 0),
    }
}
