//! Tries the candidates, confirms what looks wrong, and shrinks what is confirmed.
//!
//! A difference may only mean that the operator had not finished. It becomes a finding when a scenario that waits for
//! the clean state fails with the fault and passes without it. Shrinking applies the same test.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;

use super::findings::Findings;
use super::journal::{Entry, Journal};
use super::runner::{Run, Runner};
use super::trial::{self, Position, Trial};
use super::{chain, compare};
use crate::spec::operator::ApiFaultKind;
use crate::trace::Checkpoint;
use crate::world::say;

/// One lost object can take many others with it, which the report then only names.
const MAX_FINDINGS_PER_TRIAL: usize = 3;

#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) title: String,
    pub(super) detail: String,
    pub(super) trial: Trial,
    fails_at: Position,
}

/// What is known about the differences with one title.
#[derive(Debug, Default)]
pub(super) enum Suspicion {
    #[default]
    Dismissed,
    /// An attempt could neither confirm nor dismiss it, for this reason.
    Unchecked(Finding, String),
    Confirmed(Finding),
    ConfirmedEarlier,
}

pub(super) struct Search<'a> {
    pub(super) runner: &'a Runner<'a>,
    pub(super) clean: [&'a Run; 2],
    pub(super) ignored: &'a [String],
    pub(super) converge_within: Duration,
    pub(super) journal: &'a Journal,
    pub(super) findings: &'a Findings<'a>,
    /// By title. Each has a lock of its own, so that only one worker confirms it.
    pub(super) suspicions: Mutex<BTreeMap<String, Arc<Mutex<Suspicion>>>>,
}

impl Search<'_> {
    /// Tries a chain in one run, and if that does not clear it, each trial alone while one `may_begin`.
    pub(super) fn examine_all(&self, trials: &[&Trial], may_begin: impl Fn() -> bool) -> Result<()> {
        let shared = chain::joined(trials);
        let run = (trials.len() > 1 && may_begin()).then(|| self.runner.run(&shared, Some(self.clean)));
        let suspects = run.and_then(Result::ok).filter(|run| run.took_effect).map(|run| self.suspects(&shared, &run));
        if suspects.as_ref().is_some_and(Vec::is_empty) {
            let cleared = |trial: &&Trial| self.journal.add(Entry::Trial { name: trial.name(), took_effect: true });
            return trials.iter().try_for_each(cleared);
        }

        let examined = trials.iter().take_while(|_| may_begin()).try_for_each(|trial| self.examine(trial));
        // What no trial has shown alone may be a race, or need several faults.
        self.check(suspects.unwrap_or_default())?;
        examined
    }

    /// Enters the trial in the journal, unless it is to be repeated.
    fn examine(&self, trial: &Trial) -> Result<()> {
        let run = match self.run(trial, Some(self.clean)) {
            Err(_) if !self.runner.has_time() => return Ok(()),
            run => run.context("a trial could not run")?,
        };

        if let Some((Position::Step(step), error)) = run.failure() {
            let line = self.runner.tasks[step].line;
            if trial.faulted_steps().first().is_some_and(|first| step < *first) {
                bail!("the step on line {line} failed before any fault: {error}");
            }
            if !run.took_effect {
                self.note(format!("the step on line {line} failed in a trial whose fault had no effect: {error}"))?;
            }
        }

        let is_checked = !run.took_effect || self.check(self.suspects(trial, &run))?;
        let entry = Entry::Trial { name: trial.name(), took_effect: run.took_effect };
        if is_checked { self.journal.add(entry) } else { Ok(()) }
    }

    /// Returns whether each could be confirmed or dismissed.
    fn check(&self, suspects: Vec<Finding>) -> Result<bool> {
        let mut confirmed = Vec::new();
        let mut is_checked = true;
        for suspect in suspects {
            let title = suspect.title.clone();
            if let Some(first) = confirmed.first().filter(|_| confirmed.len() >= MAX_FINDINGS_PER_TRIAL) {
                self.note(format!("seen beside {first}: {title}"))?;
                continue;
            }

            match self.confirm(suspect)? {
                Some(true) => confirmed.push(title),
                Some(false) => self.note(format!("seen, but repaired in time or not reproduced: {title}"))?,
                None => is_checked = false,
            }
        }
        Ok(is_checked)
    }

    fn note(&self, note: String) -> Result<()> {
        self.journal.add(Entry::Note(note))
    }

    /// A set-up that fails is tried once more.
    fn run(&self, trial: &Trial, clean: Option<[&Run; 2]>) -> Result<Run> {
        self.runner.run(trial, clean).or_else(|_| self.runner.run(trial, clean))
    }

    /// States are compared after each stage, since a later step, such as a deletion, can hide the damage.
    fn suspects(&self, trial: &Trial, run: &Run) -> Vec<Finding> {
        let last_faulted = trial.faulted_steps().last().copied().unwrap_or_default();
        let step_at = |position| if let Position::Step(step) = position { step } else { last_faulted };
        let stages = trial::stages(self.runner.tasks);

        let mut suspects: Vec<Finding> = Vec::new();
        for (step, checkpoint) in comparable(trial, run) {
            if checkpoint.error.is_some() || stages.iter().all(|stage| *stage.end() != step) {
                continue;
            }

            let clean = self.clean.map(|run| &run.checkpoints[step].1.state);
            for compare::Difference { title, detail, expectation } in
                compare::differences(clean, &checkpoint.state, self.ignored)
            {
                if suspects.iter().all(|known| known.title != title) {
                    let assertion = Some(format!("{{{expectation}, timeout: {:?}}}", self.converge_within));
                    let trial = Trial { assertion, ..trial.retaining(|other| other <= step) };
                    suspects.push(Finding { title, detail, trial, fails_at: Position::Assertion });
                }
            }
        }

        if let Some((fails_at, error)) = run.failure() {
            let title = match fails_at {
                Position::Step(step) => format!("failed step on line {}", self.runner.tasks[step].line),
                _ => "unsettled operator".to_owned(),
            };
            let trial = trial.retaining(|step| step <= step_at(fails_at));
            suspects.push(Finding { title, detail: error.to_owned(), trial, fails_at });
        }

        suspects
    }

    /// Whether it is a finding; `None` if that could not be checked.
    fn confirm(&self, suspect: Finding) -> Result<Option<bool>> {
        let shared = Arc::clone(self.suspicions.lock().entry(suspect.title.clone()).or_default());
        let mut suspicion = shared.lock();
        if matches!(*suspicion, Suspicion::Confirmed(_) | Suspicion::ConfirmedEarlier) {
            return Ok(Some(true));
        }

        let outcome = self.reproduces(&suspect.trial, suspect.fails_at);
        match &outcome {
            Ok(true) => {
                say(format_args!("found: {}", suspect.title));
                self.record(&suspect, " (not fully shrunk)")?;
                *suspicion = Suspicion::Confirmed(suspect);
            }
            Ok(false) => {}
            Err(error) => *suspicion = Suspicion::Unchecked(suspect, format!("{error:#}")),
        }
        Ok(outcome.ok())
    }

    fn record(&self, finding: &Finding, remark: &str) -> Result<()> {
        let detail = self.findings.write(finding)? + remark;
        self.journal.add(Entry::Finding { title: finding.title.clone(), detail })
    }

    fn reproduces(&self, trial: &Trial, fails_at: Position) -> Result<bool> {
        if trial.faulted_steps().is_empty() {
            return Ok(false);
        }

        let faulted = self.run(trial, None)?;
        let fails = faulted.took_effect && faulted.failure().is_some_and(|(position, _)| position == fails_at);
        Ok(fails && self.run(&trial.without_fault(), None)?.failure().is_none())
    }

    /// Drops each step that the finding does not need. Expectations go first, since they would otherwise wait in vain
    /// for the result of a dropped step.
    pub(super) fn shrink(&self, finding: &Finding) -> Result<()> {
        let mut smallest = finding.clone();
        let mut steps = finding.trial.steps.clone();
        steps.retain(|step| Position::Step(*step) != finding.fails_at);
        steps.sort_by_key(|step| self.runner.tasks[*step].is_expectation());

        for step in steps.into_iter().rev() {
            let smaller = smallest.trial.retaining(|other| other != step);
            match self.reproduces(&smaller, finding.fails_at) {
                Ok(true) => smallest.trial = smaller,
                Ok(false) => {}
                Err(_) => return self.record(&smallest, " (not fully shrunk)"),
            }
        }

        self.record(&smallest, "")
    }
}

/// The checkpoints from the end of the first fault on at which no fault disturbs the operator, each with its last step.
pub(super) fn comparable<'a>(trial: &Trial, run: &'a Run) -> Vec<(usize, &'a Checkpoint)> {
    let mut found = Vec::new();
    let mut last_step = 0;
    for (position, checkpoint) in &run.checkpoints {
        if let Position::Step(step) = *position {
            last_step = step;
            let is_disturbed = trial.fault_during(step).is_some_and(|(it, _)| it.kind != ApiFaultKind::StaleReads);
            if found.is_empty() || is_disturbed {
                continue;
            }
        }
        found.push((last_step, checkpoint));
    }
    found
}
