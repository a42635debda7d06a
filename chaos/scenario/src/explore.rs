//! `quorate-chaos explore`: tries each API fault at each of an operator's writes, and reports what then ends differently.
//!
//! Flow: two clean runs → `trial` lists the candidates → `chain` groups them → `runner` runs each group → `compare`
//! → `search` confirms and shrinks → `findings` and `journal` keep the results → `coverage` says how complete they are.
//! Every trial is an ordinary scenario, so a finding's file is exactly what has been run.

pub(crate) mod baseline;
mod chain;
mod compare;
mod coverage;
mod findings;
mod jobs;
mod journal;
mod runner;
mod search;
mod subject;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use quorate_lab::interrupt;
use quorate_lab::programs::quorate_binary;
use serde_json::json;

use self::coverage::Part;
use self::findings::Findings;
use self::jobs::Jobs;
use self::journal::{Entry, Journal};
use self::runner::{Run, Runner};
use self::search::{Search, Suspicion};
use self::subject::Subject;
use self::trial::{Position, Trial};
use crate::command;
use crate::heartbeat::{Heartbeat, doing};
use crate::input::Input;
use crate::local::Scratch;
use crate::report::{self, Report};
use crate::run::Outcome;
use crate::spec::Scenario;
use crate::spec::operator::ApiFaultKind;
use crate::spec::step::Step;
use crate::spec::task::Task;
use crate::validate::{self, Mode};
use crate::verdict::{Kind, Verdict};
use crate::world::say;
use crate::yaml::{self, Checked, Typed, refuse};

/// The share of the budget after which no trial begins, once there is a finding to shrink.
const SEARCH_SHARE: f64 = 0.8;
const MAX_SET_UP_ERRORS: usize = 3;

#[derive(Debug, Args)]
pub struct ExploreFlags {
    /// A scenario with an `operator` and `steps`, and without faults.
    file: PathBuf,
    /// How long to explore. The likeliest faults are tried first.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    budget: Duration,
    /// Go on with the trials that an earlier run with the same --out has left.
    #[arg(long = "continue")]
    continues: bool,
    /// Run only this share of the trials, as in 2/3, so that several jobs can divide them.
    #[arg(long, value_name = "K/N", default_value = "1/1")]
    part: Part,
    /// How many trials run at once [default: two to eight for each CPU, as far as the CPUs are free; one with a topology or `webhookPort`].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: Option<u8>,
    /// Try only these API faults, as in `killOperator,loseReply` [default: all].
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_fault)]
    faults: Vec<ApiFaultKind>,
    /// Do not compare this resource or field, as in `pods` or `certificates:status.revision`; may be repeated.
    #[arg(long, value_name = "RESOURCE[:FIELD]")]
    ignore: Vec<String>,
    /// How long an idle operator may still take to repair a difference.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    converge_within: Duration,
    /// Where to write the scenario that reproduces each finding.
    #[arg(long, value_name = "DIR", default_value = "findings")]
    out: PathBuf,
    /// Write a report: FILE.html, FILE.xml (JUnit) or FILE.json; may be repeated.
    #[arg(long, value_name = "FILE")]
    report: Vec<PathBuf>,
    /// The `quorate` to run [default: $QUORATE_BIN, else the one beside this program].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanoseconds = quorate_api::duration::nanoseconds(text).ok().filter(|it| *it > 0);
    nanoseconds.map(|it| Duration::from_nanos(it.unsigned_abs())).ok_or_else(|| "examples: 30s, 5m, 1h30m".to_owned())
}

fn parse_fault(name: &str) -> Result<ApiFaultKind, String> {
    ApiFaultKind::named(name.trim())
        .ok_or_else(|| format!("use some of: {}", ApiFaultKind::ALL.map(ApiFaultKind::name).join(", ")))
}

impl ExploreFlags {
    /// Returns how many verdicts failed.
    pub fn run(&self) -> Result<usize> {
        let started = Clock::real().wall();
        let begun = Clock::real().now();
        let refused = |error: &anyhow::Error| command::report_refusal(&self.file, &self.report, error);

        let input = Input::read(&self.file).inspect_err(refused)?;
        let mut outcome = self.explore(&input).inspect_err(refused)?;
        outcome.recording.duration = (Clock::real().now() - begun).as_secs_f64();

        command::publish(&Report::new(&input.scenario, outcome, command::repeat_command(None), started), &self.report)
    }

    fn explore(&self, input: &Input) -> Result<Outcome> {
        let scenario = &input.scenario;
        let tasks = explorable(scenario, &input.text).map_err(|problem| input.locate(problem))?;
        input.application()?;
        self.check_outputs()?;
        let binary = command::program(&self.binary.clone().map_or_else(quorate_binary, Ok)?)?;

        let journal_path = self.out.join(self.part.journal());
        let entries = self.earlier_entries(input, &journal_path)?;

        interrupt::watch()?;
        let _heartbeat = Heartbeat::start("running the steps without faults");
        let scratch = Scratch::create(false)?;
        let begun = Clock::real().now();
        let runner = Runner {
            tasks: &tasks,
            head: head(input, &input.absolute_folder()?)?,
            binary: &binary,
            scratch: &scratch.path,
            deadline: begun + self.budget,
            runs: AtomicUsize::new(0),
        };

        say("running the steps twice without faults");
        let jobs = self.jobs.map_or_else(|| default_jobs(scenario), |count| Jobs::exactly(count.into()));
        let clean = clean_runs(input, &runner, jobs)?;
        let trials = self.trials(&tasks, &clean[0], Clock::real().now() - begun)?;

        let journal = Journal::create(&journal_path, entries)?;
        let known = journal.results().findings.into_keys();
        let search = Search {
            runner: &runner,
            clean: [&clean[0], &clean[1]],
            ignored: &self.ignore,
            converge_within: self.converge_within,
            journal: &journal,
            findings: &Findings { input, tasks: &tasks, out: &self.out, files: Mutex::default() },
            suspicions: Mutex::new(known.map(|title| (title, Arc::new(Suspicion::ConfirmedEarlier.into()))).collect()),
        };

        let errors = self.search(&search, &trials, jobs, begun + self.budget.mul_f64(SEARCH_SHARE))?;
        self.conclude(&search, &trials, jobs, errors)
    }

    /// What the journal of this run begins with.
    fn earlier_entries(&self, input: &Input, journal: &Path) -> Result<Vec<Entry>> {
        let version = env!("CARGO_PKG_VERSION");
        let faults = Vec::from_iter(BTreeSet::from_iter(self.faults.iter().map(|kind| kind.name()))).join(",");
        let Self { converge_within, ignore, .. } = self;
        let settings =
            format!("{version} --converge-within {converge_within:?} --ignore {ignore:?} --faults [{faults}]");
        let subject = Subject::of(input, settings)?;

        let entries = if self.continues { Journal::read(journal)? } else { Vec::new() };
        let Some(Entry::Subject(earlier)) = entries.first() else {
            if self.continues {
                say(format_args!("{} holds no unfinished run, so this one starts afresh", journal.display()));
            }
            let restriction =
                (!faults.is_empty()).then(|| Entry::Note(format!("only these faults were tried: {faults}")));
            return Ok([Entry::Subject(subject)].into_iter().chain(restriction).collect());
        };
        subject.check_continues(earlier, input)?;
        Ok(entries)
    }

    /// Returns why trials could not run.
    fn search(&self, search: &Search<'_>, trials: &[Trial], jobs: Jobs, shrink_from: Instant) -> Result<Vec<String>> {
        let earlier = search.journal.results();
        let left: Vec<_> =
            trials.iter().filter(|it| self.part.has(it) && !earlier.trials.contains_key(&it.name())).collect();
        say(format_args!("trials left for this run: {}", left.len()));

        let errors = Mutex::new(Vec::new());
        let must_shrink =
            || Clock::real().now() > shrink_from && search.journal.results().findings.len() > earlier.findings.len();
        let may_begin = || errors.lock().len() < MAX_SET_UP_ERRORS && search.runner.has_time() && !must_shrink();
        let examine = |chain: &[&Trial]| {
            let done = search.journal.results().trials.len() - earlier.trials.len();
            doing(format_args!("at trial {} of {}", done + 1, left.len()));

            search.examine_all(chain, may_begin)
        };

        jobs.run(&chain::chains(&left, &trial::stages(search.runner.tasks)), |chain| {
            if let Err(error) = examine(chain) {
                errors.lock().push(format!("{error:#}"));
            }
        })?;
        Ok(errors.into_inner())
    }

    fn check_outputs(&self) -> Result<()> {
        self.report.iter().try_for_each(|path| report::check_path(path))?;

        let existing = self.out.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let is_writable = existing.is_dir() && nix::unistd::access(existing, nix::unistd::AccessFlags::W_OK).is_ok();
        ensure!(is_writable, "cannot write to {}; name another directory with --out", self.out.display());
        Ok(())
    }

    /// A step may need the events that a stall withholds, so a stall lasts no longer than the clean runs took.
    fn trials(&self, tasks: &[&Task], clean: &Run, clean_time: Duration) -> Result<Vec<Trial>> {
        let resources: BTreeSet<&str> =
            clean.checkpoints.iter().flat_map(|(_, it)| it.state.objects.keys()).map(String::as_str).collect();
        for rule in self.ignore.chunks(1) {
            if resources.iter().all(|resource| compare::ignored_fields(rule, resource).is_empty()) {
                say(format_args!("warning: --ignore {} names no resource of the clean runs: {resources:?}", rule[0]));
            }
        }

        let writes: Vec<_> = clean.checkpoints.iter().map(|(_, checkpoint)| checkpoint.writes.clone()).collect();
        let count: usize = writes.iter().map(Vec::len).sum();
        ensure!(
            count > 0,
            "the operator wrote nothing during the steps; check them and its rights, or raise `quietPeriod`"
        );

        let mut trials = trial::candidates(tasks, &writes, Duration::from_secs(clean_time.as_secs() + 1));
        trials.retain(|trial| {
            self.faults.is_empty() || trial.faults.iter().any(|(it, _)| self.faults.contains(&it.kind))
        });
        say(format_args!("writes of the operator: {count}; trials: {}", trials.len()));
        Ok(trials)
    }

    fn conclude(&self, search: &Search<'_>, trials: &[Trial], jobs: Jobs, errors: Vec<String>) -> Result<Outcome> {
        let mut outcome = Outcome { errors, ..Outcome::default() };
        let failure = |title, detail| Verdict::new(Kind::Expectation, title, false, detail);

        let mut confirmed = Vec::new();
        let mut unchecked = Vec::new();
        for suspicion in std::mem::take(&mut *search.suspicions.lock()).into_values() {
            match std::mem::take(&mut *suspicion.lock()) {
                Suspicion::Confirmed(finding) => confirmed.push(finding),
                Suspicion::Unchecked(candidate, why) => {
                    let detail = search.findings.write(&candidate).unwrap_or_else(|error| format!("{error:#}"));
                    unchecked.push(failure(
                        format!("seen, but not checked: {}", candidate.title),
                        format!("{why}; {detail}"),
                    ));
                }
                Suspicion::Dismissed | Suspicion::ConfirmedEarlier => {}
            }
        }

        doing(format_args!("shrinking findings: {}", confirmed.len()));
        let shrunk = jobs.run(&confirmed, |finding| search.shrink(finding))?;
        outcome.errors.extend(shrunk.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
        outcome.errors.extend(interrupt::check().err().map(|error| error.to_string()));

        let results = search.journal.results();
        if trials.iter().all(|trial| !self.part.has(trial) || results.trials.contains_key(&trial.name())) {
            search.journal.remove();
        }
        outcome.verdicts.push(coverage::verdict(trials, self.part, &results));
        outcome.verdicts.extend(results.findings.into_iter().map(|(title, detail)| failure(title, detail)));
        outcome.verdicts.extend(unchecked);
        Ok(outcome)
    }
}

/// The scenario's steps, if it holds nothing that an exploration would have to ignore.
fn explorable<'a>(scenario: &'a Scenario, text: &str) -> Checked<Vec<&'a Task>> {
    if scenario.operator.is_none() {
        return refuse(1, "explore needs an operator, as in `operator: {command: [./manager]}`");
    }
    validate::check(scenario, Mode::Own { has_upgrade_binary: false })?;

    let mut tasks = Vec::new();
    for entry in yaml::parse(text)?.entries()? {
        match entry.key.as_str() {
            "load" | "expect" | "continueOnFailure" => {
                return refuse(entry.line, format!("explore checks objects and steps only; remove `{}`", entry.key));
            }
            "steps" | "faults" => {
                for (node, step) in entry.value.list()?.iter().zip(&scenario.faults) {
                    let Step::Task(task) = step else {
                        return node
                            .refuse("explore adds the faults itself; use apply, patch, delete, chart, run or expect");
                    };
                    tasks.push(&**task);
                }
            }
            _ => {}
        }
    }

    Ok(tasks)
}

/// The lines that every trial takes from the user's scenario.
fn head(input: &Input, directory: &Path) -> Result<Vec<String>> {
    let root = yaml::parse(&input.text).map_err(|problem| input.locate(problem))?;
    let entries = root.entries().map_err(|problem| input.locate(problem))?;
    let kept =
        entries.iter().filter(|it| !["name", "description", "directory", "steps", "faults"].contains(&it.key.as_str()));

    let mut lines =
        vec![format!("directory: {}", json!(directory.to_str().context("the scenario's path is not UTF-8")?))];
    lines.extend(kept.map(|entry| format!("{}: {}", entry.key, yaml::flow(&entry.value))));
    Ok(lines)
}

fn default_jobs(scenario: &Scenario) -> Jobs {
    if scenario.topology.is_some() || scenario.operator.as_ref().is_some_and(|it| it.webhook_port.is_some()) {
        return Jobs::exactly(1);
    }

    Jobs::for_cpus(std::thread::available_parallelism().map_or(1, usize::from))
}

/// Two runs, each with a checkpoint for every step.
fn clean_runs(input: &Input, runner: &Runner<'_>, jobs: Jobs) -> Result<Vec<Run>> {
    let runs = jobs.run(&[(); 2], |()| {
        let run = runner.run(&Trial::clean(runner.tasks), None).context("a run without faults has failed")?;
        if let Some((Position::Step(step), error)) = run.failure() {
            bail!("{}: the step fails without any fault: {error}", input.place(runner.tasks[step].line));
        }

        ensure!(run.checkpoints.len() == runner.tasks.len(), "a run without faults has ended early");
        Ok(run)
    })?;

    if jobs.least > 1 && runs[0].is_ok() != runs[1].is_ok() {
        say("one of two simultaneous runs has failed; if the operator listens on a fixed port, pass --jobs 1");
    }
    runs.into_iter().collect()
}
