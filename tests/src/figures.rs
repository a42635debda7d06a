//! `quorate-figures`: what needs nodes or three members, one report as JSON on standard output.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_env::answer;
use quorate_tests::figure::{failover, pods};

/// Starts a cluster of its own, measures one figure and ends it. As root, in network namespaces of its own.
#[derive(Debug, Parser)]
#[command(name = "quorate-figures", arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    figure: Figure,
}

#[derive(Debug, Subcommand)]
enum Figure {
    /// Pods created one after another on a node with real containers, until each is seen Running.
    Pods {
        #[arg(long, default_value_t = 30)]
        count: usize,
    },
    /// The same with a new claim of the default storage class for each pod, timed from the claim's creation.
    Claims {
        #[arg(long, default_value_t = 30)]
        count: usize,
    },
    /// Writes after the leader of three members was killed.
    Failover {
        #[arg(long, default_value_t = 20)]
        kills: usize,
    },
}

fn main() -> ExitCode {
    let report = match Cli::parse().figure {
        Figure::Pods { count } => pods::quorate(count),
        Figure::Claims { count } => pods::with_claims(count),
        Figure::Failover { kills } => failover::quorate(kills),
    };
    match report.and_then(|report| Ok(answer::say(report)?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => answer::failure(error.as_ref(), &format!("quorate-figures: {error:#}")),
    }
}
