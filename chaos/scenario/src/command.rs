//! The command line of `quorate-chaos scenario` and `quorate-chaos clean`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_env::{Clock, Random};
use quorate_lab::clock::ProcessClock;
use quorate_lab::interrupt;
use quorate_lab::process::run_words;
use quorate_lab::programs::{on_path, quorate_binary};
use quorate_reflector::client::Request;
use quorate_terminal::answer;
use tokio::runtime::Runtime;

use crate::api::{self, Api};
use crate::existing::{self, Leftovers};
use crate::fault::pods;
use crate::input::{Application, Input};
use crate::plan;
use crate::report::{self, Report};
use crate::run::{self, Outcome, Own};
use crate::spec::Scenario;
use crate::spec::step::{Action, Step, faults};
use crate::spec::target::Target;
use crate::spec::topology::{Role, Topology};
use crate::testbed::{self, Programs};
use crate::trace::Trace;
use crate::validate::{self, Mode};
use crate::world::{World, say};

const RUN_ID_LENGTH: usize = 6;

#[derive(Debug, Args)]
pub struct ScenarioFlags {
    /// The scenario, in YAML.
    file: PathBuf,
    /// Write a report: FILE.html, FILE.xml (JUnit) or FILE.json; may be repeated.
    #[arg(long, value_name = "FILE")]
    report: Vec<PathBuf>,
    /// Draws the random faults and targets [default: the scenario's `seed`, else 1].
    #[arg(long)]
    seed: Option<u64>,
    /// Check the scenario and print its plan, but start and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Inject the remaining faults even after an expectation has failed or the application has not recovered.
    #[arg(long)]
    continue_on_failure: bool,
    /// The `quorate` that members and nodes run [default: $QUORATE_BIN, else the one beside this program].
    #[arg(long, value_name = "FILE", conflicts_with = "kubeconfig")]
    binary: Option<PathBuf>,
    /// The `quorate` that the fault `upgrade` changes to.
    #[arg(long, value_name = "FILE", conflicts_with = "kubeconfig")]
    upgrade_to: Option<PathBuf>,
    /// Run on a copy of the cluster in this file of `quorate snapshot save`, with simulated nodes.
    #[arg(long, value_name = "FILE", conflicts_with = "kubeconfig")]
    from_snapshot: Option<PathBuf>,
    /// The recovery keys that decrypt that snapshot, if its cluster has a bucket.
    #[arg(long, value_name = "FILE", requires = "from_snapshot")]
    recovery_key_file: Option<PathBuf>,
    /// Keep the logs and data directories.
    #[arg(long, conflicts_with = "kubeconfig")]
    keep: bool,
    /// Run against this existing cluster, with the faults that the API can cause.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context of --kubeconfig [default: its current one].
    #[arg(long, value_name = "NAME", requires = "kubeconfig")]
    context: Option<String>,
    /// Permit faults that reach beyond the scenario's namespaces: cordoning nodes and moving leadership.
    #[arg(long, requires = "kubeconfig")]
    allow_cluster_faults: bool,
    /// Do not ask before the first fault.
    #[arg(long, requires = "kubeconfig")]
    yes: bool,
    /// For `explore`: write the operator's writes and the objects after each step.
    #[arg(long, hide = true, conflicts_with = "kubeconfig")]
    trace: Option<PathBuf>,
    /// For `explore`: the objects that show that a step is over.
    #[arg(long, hide = true, requires = "trace")]
    baseline: Option<PathBuf>,
}

impl ScenarioFlags {
    /// Returns how many verdicts failed. Must be called before any thread is started.
    pub fn run(&self) -> Result<usize> {
        let started = Clock::real().wall();
        let reports = if self.dry_run { &[] } else { self.report.as_slice() };
        let refused = |error: &anyhow::Error| report_refusal(&self.file, reports, error);

        let mut input = Input::read(&self.file).inspect_err(refused)?;
        input.scenario.seed = self.seed.unwrap_or(input.scenario.seed);
        input.scenario.continue_on_failure |= self.continue_on_failure;
        let Some(mut outcome) = self.check_and_run(&input).inspect_err(refused)? else {
            say("dry run: nothing was started or changed");
            return Ok(0);
        };

        if let Some(path) = &self.trace {
            let trace = Trace {
                checkpoints: std::mem::take(&mut outcome.checkpoints),
                faults_took_effect: outcome.recording.faults.iter().all(|fault| fault.took_effect),
                injection_error: outcome.recording.faults.iter().find_map(|fault| fault.injection_error.clone()),
                errors: outcome.errors.clone(),
            };
            std::fs::write(path, serde_json::to_vec(&trace)?)?;
        }

        let command = repeat_command(self.seed.is_none().then_some(input.scenario.seed));
        publish(&Report::new(&input.scenario, outcome, command, started), &self.report)
    }

    /// None for a dry run.
    fn check_and_run(&self, input: &Input) -> Result<Option<Outcome>> {
        let scenario = &input.scenario;
        let mode = match self.kubeconfig {
            Some(_) => Mode::Existing { allow_cluster_faults: self.allow_cluster_faults },
            None => Mode::Own { has_upgrade_binary: self.upgrade_to.is_some() },
        };
        if let Some(file) = &self.from_snapshot {
            ensure!(file.is_file(), "there is no file {}; write it with `quorate snapshot save`", file.display());
            validate::copy::check(scenario).map_err(|problem| input.locate(problem))?;
        }
        let plan = validate::check(scenario, mode).and_then(|()| plan::draw(&scenario.faults, scenario.seed));
        let plan = plan.map_err(|problem| input.locate(problem))?;
        self.report.iter().try_for_each(|path| report::check_path(path))?;

        let run_id = Random::from_os().suffix(RUN_ID_LENGTH);
        let mut outcome = match &self.kubeconfig {
            Some(kubeconfig) => self.run_existing(input, kubeconfig, &plan, &run_id)?,
            None => self.run_own(input, &plan, &run_id)?,
        };

        if let Some(outcome) = &mut outcome {
            outcome.recording.note_not_injected(plan::faults(&plan));
        }
        Ok(outcome)
    }

    fn run_own(&self, input: &Input, plan: &[Step], run_id: &str) -> Result<Option<Outcome>> {
        let scenario = &input.scenario;
        let folder = input.absolute_folder()?;
        let Application { manifests, archives } = input.application()?;
        let values: Vec<_> = manifests.iter().map(|manifest| &manifest.object).collect();
        let snapshot = self.from_snapshot.as_deref().map(std::path::absolute).transpose()?;
        if snapshot.is_none() {
            validate::selectors::check(scenario, &values).map_err(|problem| input.locate(problem))?;
        }
        let binary = self.binary.clone().map_or_else(quorate_binary, Ok)?;
        let upgrade_to = self.upgrade_to.as_deref().map(program).transpose()?;
        let recovery_key_file = self.recovery_key_file.as_deref().map(std::path::absolute).transpose()?;
        let programs = Programs { binary: program(&binary)?, upgrade_to, archives, snapshot, recovery_key_file };
        if let Some(file) = &programs.snapshot {
            let status = Command::new(&programs.binary).args(["snapshot", "status"]).arg(file).output()?;
            ensure!(status.status.success(), "--from-snapshot: {}", String::from_utf8_lossy(&status.stderr).trim());
        }
        announce(scenario, plan);
        if let Some(topology) = &scenario.topology {
            let machines = topology.value.machines.iter().map(|machine| {
                format!("{} ({})", machine.name, machine.host.as_ref().map_or(&machine.zone, |host| &host.name))
            });
            say(format_args!("machines: {}", machines.collect::<Vec<_>>().join(", ")));
        }
        if self.dry_run {
            return Ok(None);
        }
        if let Some(topology) = &scenario.topology {
            check_machine(scenario, &topology.value, programs.snapshot.is_none())
                .with_context(|| input.place(topology.line))?;
        }
        for path in [&programs.binary].into_iter().chain(&programs.upgrade_to) {
            let version = run_words(&[&path.to_string_lossy(), "version"]);
            version.with_context(|| format!("{} does not run; name a `quorate` binary", path.display()))?;
        }
        let is_trial = self.trace.is_some();
        let baseline = self.baseline.as_ref().map(|path| anyhow::Ok(serde_json::from_slice(&std::fs::read(path)?)?));
        let baseline = baseline.transpose()?;
        Ok(Some(Own { scenario, plan, run_id, folder, manifests, programs, keep: self.keep, is_trial, baseline }.run()))
    }

    fn run_existing(&self, input: &Input, kubeconfig: &Path, plan: &[Step], run_id: &str) -> Result<Option<Outcome>> {
        let scenario = &input.scenario;
        let runtime = Runtime::new()?;
        let (api, server) = connect(kubeconfig, self.context.as_deref(), &runtime)?;
        let apis = [api];
        let world = World::new(scenario, run_id, &apis, None);
        for name in scenario.namespace_names() {
            let found = apis[0].get(&format!("/api/v1/namespaces/{name}"));
            let is_missing = found.is_err_and(|failure| failure.code() == Some(404));
            ensure!(!is_missing, "{}: the cluster has no namespace {name:?}; check `namespaces`", input.place(1));
        }
        for (line, selector) in validate::selectors::selectors(scenario) {
            pods::matching(&world, &Target::Pods(selector.clone())).with_context(|| input.place(line))?;
        }
        let mut previews = Vec::new();
        for fault in faults(&scenario.faults) {
            let targets = existing::preview(&world, fault).with_context(|| input.place(fault.line))?;
            previews.push(format!("`{fault}` can hit: {targets}"));
        }
        announce(scenario, plan);
        previews.into_iter().for_each(say);
        if self.dry_run {
            return Ok(None);
        }
        if !self.yes {
            existing::confirm(&server)?;
        }
        interrupt::watch()?;
        say(format_args!("run id: {run_id}"));
        Ok(Some(run::existing(&world, plan)))
    }
}

pub(crate) fn repeat_command(seed: Option<u64>) -> String {
    report::repeat_command(std::env::args_os().map(|word| word.to_string_lossy().into_owned()), seed)
}

/// Prints and writes the report. Returns how many verdicts failed.
pub(crate) fn publish(report: &Report, paths: &[PathBuf]) -> Result<usize> {
    say(report.summary());
    for path in paths {
        report.write(path)?;
        say(format_args!("report: {}", path.display()));
    }

    say(format_args!("violations: {}", report.failures()));
    Ok(report.failures())
}

/// CI would otherwise show no result, or that of an earlier run.
pub(crate) fn report_refusal(file: &Path, paths: &[PathBuf], error: &anyhow::Error) {
    let scenario =
        Scenario { name: file.file_stem().unwrap_or_default().to_string_lossy().into_owned(), ..Scenario::default() };
    let report = Report::new(&scenario, Outcome::failed(error), repeat_command(None), Clock::real().wall());

    for path in paths.iter().filter(|path| report::check_path(path).is_ok()) {
        if let Err(error) = report.write(path) {
            say(format_args!("{error:#}"));
        }
    }
}

fn announce(scenario: &Scenario, plan: &[Step]) {
    say(format_args!(
        "scenario {}, seed {}, in {}",
        scenario.name,
        scenario.seed,
        scenario.namespace_names().join(", ")
    ));
    let loads = scenario.load.iter().map(|load| format!("load {}: {} a second", load.name, load.rate));
    let expectations = scenario.expect.iter().map(|expectation| format!("expect {}", expectation.value));
    loads.chain(plan::outline(plan)).chain(expectations).for_each(|line| say(format_args!("  {line}")));
}

pub(crate) fn program(path: &Path) -> Result<PathBuf> {
    let found = Some(path.to_owned()).filter(|path| path.is_file()).or_else(|| on_path(path));
    Ok(found
        .with_context(|| format!("there is no program {}; name a `quorate` binary", path.display()))?
        .canonicalize()?)
}

/// What building a topology needs from this machine.
pub(crate) fn check_machine(scenario: &Scenario, topology: &Topology, runs_containers: bool) -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "building a topology needs root; run this with sudo, or only check it with --dry-run"
    );
    let mut needed = vec![("ip", "iproute2"), ("nsenter", "util-linux"), ("pgrep", "procps")];
    if runs_containers && topology.machines.iter().any(|machine| machine.role != Role::Member) {
        needed.extend([("containerd", "containerd"), ("runc", "runc"), ("nft", "nftables")]);
    }
    if !testbed::exposed(scenario, topology, testbed::needs_disk).is_empty() {
        needed.extend([("mkfs.ext4", "e2fsprogs"), ("fsfreeze", "util-linux")]);
    }
    for fault in faults(&scenario.faults) {
        if fault.cuts_power() {
            needed.push(("mkfs.ext4", "e2fsprogs"));
        }
        if matches!(fault.action, Action::Delay { .. }) && fault.target.selector().is_some() {
            needed.push(("iptables", "iptables"));
        }
        if let Action::Partial(partial) = fault.action {
            needed.extend(partial.programs());
        }
    }
    for (name, package) in needed {
        ensure!(on_path(Path::new(name)).is_some(), "{name} is not on the PATH; install the package {package}");
    }
    if !testbed::exposed(scenario, topology, testbed::needs_clock).is_empty() {
        ProcessClock::library()?;
    }
    Ok(())
}

/// With the server's URL.
fn connect(kubeconfig: &Path, context: Option<&str>, runtime: &Runtime) -> Result<(Api, String)> {
    let config = api::config(kubeconfig, context, runtime.handle())?;
    let server = config.cluster_url.to_string();
    let api = Api::new(vec![config], runtime.handle())?;
    api.send(&Request::get("/version"))
        .with_context(|| format!("cannot reach {server}; check --kubeconfig and --context"))?;
    Ok((api, server))
}

#[derive(Debug, Args)]
pub struct CleanFlags {
    /// Only this run, by its process ID.
    run: Option<u32>,
    /// Instead, remove the cordons, policies and ConfigMaps that scenarios have left in this cluster.
    #[arg(long, value_name = "FILE", conflicts_with = "run")]
    kubeconfig: Option<PathBuf>,
    /// The context of --kubeconfig [default: its current one].
    #[arg(long, value_name = "NAME", requires = "kubeconfig")]
    context: Option<String>,
    /// Only what the scenario with this run id has left [default: all, those that still run included].
    #[arg(long, value_name = "ID", requires = "kubeconfig")]
    run_id: Option<String>,
    /// Look only into these namespaces, and not at nodes [default: the whole cluster].
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "kubeconfig")]
    namespace: Vec<String>,
}

impl CleanFlags {
    pub fn run(&self) -> Result<()> {
        let Some(kubeconfig) = &self.kubeconfig else {
            for directory in quorate_lab::lab::clean(self.run)? {
                answer::say(format_args!("removed {} and what it belonged to", directory.display()))?;
            }
            return Ok(());
        };

        let runtime = Runtime::new()?;
        let (api, _server) = connect(kubeconfig, self.context.as_deref(), &runtime)?;
        let namespaces: Vec<&str> = self.namespace.iter().map(String::as_str).collect();
        let wanted = Leftovers { cordons: namespaces.is_empty(), policies: true, writes: true };
        existing::clean(&api, self.run_id.as_deref(), &namespaces, wanted)?.into_iter().for_each(say);
        Ok(())
    }
}
