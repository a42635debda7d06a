//! etcd's robustness tests on three real members under our nemesis.
//!
//! The traffic, the model and the search for a linearization are upstream's, run by the Go program in `tests/peers/robustness`.
//! Ours are the members (`trial`), the `faults`, the export of our log (`persisted`), and the rule for a pass (`verdict`).
//! A lab takes over its process, so each of several runs is a child process.

mod faults;
mod persisted;
mod trial;
mod verdict;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use parking_lot::Mutex;
use quorate_lab::{interrupt, process, programs};
use quorate_terminal::answer;

use super::cluster::Program;
use trial::Trial;

#[derive(Debug, Args)]
pub struct RobustnessFlags {
    /// How many runs, each with new members and the next seed.
    #[arg(long, value_name = "N", default_value = "1")]
    runs: NonZeroU64,
    /// How many runs at a time.
    #[arg(long, value_name = "N", default_value = "1")]
    jobs: NonZeroUsize,
    /// Random seed of the first run, for its faults and its kind of traffic.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only these faults, such as Kill,Isolate.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Vec<String>,
    /// Test this etcd instead of our store.
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The program that tests/peers/robustness/build makes; without this flag it is built, which needs Go.
    #[arg(long, value_name = "FILE")]
    checker: Option<PathBuf>,
    /// Pass only if this check rejects the history: for members with a seeded bug.
    #[arg(long, value_name = "CHECK", value_parser = verdict::CHECKS)]
    expect_failure: Option<String>,
}

impl RobustnessFlags {
    /// Returns how many runs failed. Must be called before any thread is started.
    pub(super) fn run(&self) -> Result<usize> {
        let program = self.etcd.clone().map_or(Program::Quorate, |binary| Program::Etcd { binary, timers: None });
        let faults = faults::select(&self.faults, &program)?;
        let checker = self.checker.clone().map_or_else(build_checker, Ok)?;
        let trial = Trial { program, checker, faults, seed: self.seed, expect_failure: self.expect_failure.clone() };

        let failed = if self.runs.get() == 1 { usize::from(!trial.run()?) } else { self.run_children(&trial)? };
        answer::say(format_args!("violations: {failed}"))?;
        Ok(failed)
    }

    fn run_children(&self, trial: &Trial) -> Result<usize> {
        interrupt::watch()?;
        let offsets = Mutex::new(0..self.runs.get());
        let next_seed = || offsets.lock().next().map(|offset| self.seed.wrapping_add(offset));
        let work = || -> Result<usize> {
            let mut failed = 0;
            while let Some(seed) = next_seed() {
                interrupt::check()?;
                failed += usize::from(!self.run_child(trial, seed)?);
            }
            Ok(failed)
        };

        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..self.jobs.get()).map(|_| scope.spawn(work)).collect();
            workers.into_iter().map(|worker| worker.join().map_err(|_panic| anyhow!("a worker panicked"))?).sum()
        })
    }

    /// Returns whether the run passed. Its log is shown only if it did not.
    fn run_child(&self, trial: &Trial, seed: u64) -> Result<bool> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["robustness", "--seed", &seed.to_string(), "--checker"]).arg(&trial.checker);
        command.args(self.faults.iter().map(|name| format!("--faults={name}")));
        if let Some(etcd) = &self.etcd {
            command.arg("--etcd").arg(etcd);
        }
        if let Some(check) = &self.expect_failure {
            command.args(["--expect-failure", check]);
        }

        let output = command.output().with_context(|| format!("{command:?}"))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let result = printed.rsplit_once("violations: ").map_or(&*printed, |(result, _count)| result);
        if output.status.success() {
            answer::print(result)?;
        } else {
            let log = String::from_utf8_lossy(&output.stderr);
            answer::say(format_args!("{log}{result}to repeat seed {seed}: {command:?}"))?;
        }
        Ok(output.status.success())
    }
}

fn build_checker() -> Result<PathBuf> {
    let build = Command::new(programs::repository().join("tests/peers/robustness/build"));
    let path = process::run(build).context("cannot build the checker; run this in a clone, or pass --checker")?;
    Ok(PathBuf::from(path.trim()))
}
