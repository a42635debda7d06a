//! Tries the candidates, confirms what looks wrong, and shrinks what is confirmed.
//!
//! A difference may only mean that the operator had not finished. It becomes a finding when a scenario that waits for
//! the clean state fails with the fault and passes without it. Shrinking applies the same test.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;

use super::compare;
use super::runner::{Run, Runner};
use super::trial::{self, Position, Trial};
use crate::world::say;

/// One lost object can take many others with it.
const MAX_SUSPECTS_PER_TRIAL: usize = 3;
/// How many trials may raise one suspicion in vain.
const MAX_CONFIRMATIONS: usize = 5;

#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) title: String,
    pub(super) detail: String,
    pub(super) trial: Trial,
    fails_at: Position,
    /// Whether shrinking ran to its end.
    pub(super) is_minimal: bool,
}

#[derive(Debug, Default)]
pub(super) struct Suspicion {
    attempts: usize,
    pub(super) finding: Option<Finding>,
    /// Why an attempt could neither confirm nor dismiss it.
    pub(super) error: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) tried: usize,
    pub(super) effective: usize,
    pub(super) errors: Vec<String>,
    /// By line: the steps that have failed in a trial whose fault had no effect.
    pub(super) unexplained: BTreeMap<usize, String>,
    /// By title. Each has a lock of its own, so that only one worker confirms it.
    pub(super) suspicions: BTreeMap<String, Arc<Mutex<Suspicion>>>,
}

pub(super) struct Search<'a> {
    pub(super) runner: &'a Runner<'a>,
    pub(super) clean: [&'a Run; 2],
    pub(super) ignored: &'a [String],
    pub(super) converge_within: Duration,
    pub(super) progress: Mutex<Progress>,
}

impl Search<'_> {
    pub(super) fn examine(&self, trial: &Trial) {
        let run = match self.run(trial) {
            Ok(run) => run,
            Err(_) if !self.runner.has_time() => return,
            Err(error) => return self.progress.lock().errors.push(format!("a trial could not run: {error:#}")),
        };

        if let Some((Position::Step(step), error)) = run.failure()
            && trial.faulted_steps().first().is_some_and(|first| step < *first)
        {
            let line = self.runner.tasks[step].line;
            return self
                .progress
                .lock()
                .errors
                .push(format!("the step on line {line} failed before any fault: {error}"));
        }

        self.progress.lock().tried += 1;
        if run.took_effect {
            self.progress.lock().effective += 1;
            self.suspects(trial, &run).into_iter().for_each(|suspect| self.confirm(suspect));
        } else if let Some((Position::Step(step), error)) = run.failure() {
            self.progress.lock().unexplained.insert(self.runner.tasks[step].line, error.to_owned());
        }
    }

    /// A set-up that fails is tried once more.
    fn run(&self, trial: &Trial) -> Result<Run> {
        self.runner.run(trial).or_else(|_| self.runner.run(trial))
    }

    /// States are compared after each stage, since a later step, such as a deletion, can hide the damage.
    fn suspects(&self, trial: &Trial, run: &Run) -> Vec<Finding> {
        let last_faulted = trial.faulted_steps().last().copied().unwrap_or_default();
        let step_at = |position| if let Position::Step(step) = position { step } else { last_faulted };
        let stages = trial::stages(self.runner.tasks);

        let mut suspects: Vec<Finding> = Vec::new();
        for (position, checkpoint) in run.checkpoints.iter().skip_while(|(position, _)| *position != Position::Fault) {
            let step = step_at(*position);
            if checkpoint.error.is_some() || stages.iter().all(|stage| *stage.end() != step) {
                continue;
            }

            let clean = self.clean.map(|run| &run.checkpoints[step].1.state);
            for compare::Difference { title, detail, expectation } in
                compare::differences(clean, &checkpoint.state, self.ignored)
            {
                if suspects.len() < MAX_SUSPECTS_PER_TRIAL && suspects.iter().all(|known| known.title != title) {
                    let assertion = Some(format!("{{{expectation}, timeout: {:?}}}", self.converge_within));
                    let trial = Trial { assertion, ..trial.retaining(|other| other <= step) };
                    suspects.push(Finding { title, detail, trial, fails_at: Position::Assertion, is_minimal: false });
                }
            }
        }

        if let Some((fails_at, error)) = run.failure() {
            let title = match fails_at {
                Position::Step(step) => format!("failed step on line {}", self.runner.tasks[step].line),
                _ => "unsettled operator".to_owned(),
            };
            let trial = trial.retaining(|step| step <= step_at(fails_at));
            suspects.push(Finding { title, detail: error.to_owned(), trial, fails_at, is_minimal: false });
        }

        suspects
    }

    fn confirm(&self, suspect: Finding) {
        let shared = Arc::clone(self.progress.lock().suspicions.entry(suspect.title.clone()).or_default());
        let mut suspicion = shared.lock();
        if suspicion.finding.is_some() || suspicion.attempts >= MAX_CONFIRMATIONS {
            return;
        }

        suspicion.attempts += 1;
        match self.reproduces(&suspect.trial, suspect.fails_at) {
            Ok(true) => {
                say(format_args!("found: {}", suspect.title));
                suspicion.finding = Some(suspect);
            }
            Ok(false) => {}
            Err(error) => suspicion.error = Some(format!("{error:#}")),
        }
    }

    fn reproduces(&self, trial: &Trial, fails_at: Position) -> Result<bool> {
        if trial.faulted_steps().is_empty() {
            return Ok(false);
        }

        let faulted = self.run(trial)?;
        let fails = faulted.took_effect && faulted.failure().is_some_and(|(position, _)| position == fails_at);
        Ok(fails && self.run(&trial.without_fault())?.failure().is_none())
    }

    /// Drops each step that the finding does not need. Expectations go first, since they would otherwise wait in vain
    /// for the result of a dropped step.
    pub(super) fn shrink(&self, finding: &Finding) -> Finding {
        let mut smallest = finding.clone();
        let mut steps = finding.trial.steps.clone();
        steps.retain(|step| Position::Step(*step) != finding.fails_at);
        steps.sort_by_key(|step| self.runner.tasks[*step].is_expectation());

        for step in steps.into_iter().rev() {
            let smaller = smallest.trial.retaining(|other| other != step);
            match self.reproduces(&smaller, finding.fails_at) {
                Ok(true) => smallest.trial = smaller,
                Ok(false) => {}
                Err(_) => return smallest,
            }
        }

        Finding { is_minimal: true, ..smallest }
    }
}
