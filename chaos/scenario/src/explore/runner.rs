//! Runs a trial as `quorate-chaos scenario` in a process of its own, which builds and removes a fresh cluster.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_lab::await_until::await_until;
use quorate_lab::interrupt;
use quorate_lab::process::Process;

use super::baseline::Baseline;
use super::trial::{Position, Trial};
use crate::spec::task::Task;
use crate::trace::{Checkpoint, Trace};

pub(super) struct Runner<'a> {
    pub(super) tasks: &'a [&'a Task],
    /// The lines of the scenario before its steps.
    pub(super) head: Vec<String>,
    pub(super) binary: &'a Path,
    pub(super) scratch: &'a Path,
    pub(super) deadline: Instant,
    pub(super) runs: AtomicUsize,
}

pub(super) struct Run {
    pub(super) checkpoints: Vec<(Position, Checkpoint)>,
    pub(super) took_effect: bool,
}

impl Run {
    pub(super) fn failure(&self) -> Option<(Position, &str)> {
        self.checkpoints.iter().find_map(|(position, checkpoint)| Some((*position, checkpoint.error.as_deref()?)))
    }
}

impl Runner<'_> {
    pub(super) fn has_time(&self) -> bool {
        Clock::real().now() < self.deadline && interrupt::check().is_ok()
    }

    fn check_time(&self) -> Result<()> {
        interrupt::check()?;
        ensure!(self.has_time(), "the time is up; raise --budget");
        Ok(())
    }

    /// Fails if the run says nothing about the operator: it could not be set up, or time ran out. With the `clean` runs,
    /// it is quicker and less thorough.
    pub(super) fn run(&self, trial: &Trial, clean: Option<[&Run; 2]>) -> Result<Run> {
        self.check_time()?;
        let folder = self.scratch.join(self.runs.fetch_add(1, Ordering::Relaxed).to_string());
        let (scenario, positions) = trial.render(&self.head, self.tasks);
        let baseline = clean.map_or_default(|clean| Baseline::of(trial, &positions, clean));

        std::fs::create_dir(&folder)?;
        let trace = self.execute(&scenario, &baseline, &folder);
        std::fs::remove_dir_all(&folder)?;
        self.check_time()?;
        let trace = trace?;
        if let Some(error) = trace.injection_error {
            bail!("a fault could not be injected: {error}");
        }

        let located = trace.checkpoints.into_iter().filter_map(|it| Some((*positions.get(&it.line)?, it)));
        let run = Run { checkpoints: located.collect(), took_effect: trace.faults_took_effect };
        ensure!(trace.errors.is_empty() || run.failure().is_some() || !run.took_effect, "{}", trace.errors.join("; "));
        Ok(run)
    }

    fn execute(&self, scenario: &str, baseline: &Baseline, folder: &Path) -> Result<Trace> {
        let file = folder.join("trial.yaml");
        let trace = folder.join("trace.json");
        let expected = folder.join("baseline.json");
        std::fs::write(&file, scenario)?;
        std::fs::write(&expected, serde_json::to_vec(baseline)?)?;

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("scenario").arg(&file).arg("--binary").arg(self.binary).arg("--trace").arg(&trace);
        command.arg("--baseline").arg(&expected);
        let mut process = Process::spawn("trial", folder, command)?;
        await_until("the trial", self.deadline.saturating_duration_since(Clock::real().now()), || process.ended())?;

        let bytes = std::fs::read(&trace).ok().with_context(|| process.log_tail())?;
        Ok(serde_json::from_slice(&bytes)?)
    }
}
