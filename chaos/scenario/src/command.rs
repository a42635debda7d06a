//! The command line of `quorate-chaos scenario`, and what `quorate-chaos clean` does to an existing cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use quorate_env::{Clock, Random};
use quorate_lab::clock::ProcessClock;
use quorate_lab::interrupt;
use quorate_lab::process::run_words;
use quorate_lab::programs::{on_path, quorate_binary};
use quorate_reflector::client::Request;
use tokio::runtime::Runtime;

use crate::api::{self, Api};
use crate::existing::{self, Leftovers};
use crate::fault::pods;
use crate::report::{self, Report};
use crate::run::{self, Outcome, Own};
use crate::spec::step::{Action, Step, faults};
use crate::spec::target::Target;
use crate::spec::topology::{Role, Topology};
use crate::spec::{self, Scenario};
use crate::testbed::{self, Programs};
use crate::validate::{self, Mode};
use crate::world::{World, say};
use crate::yaml::Problem;
use crate::{images, manifests, plan};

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
}

impl ScenarioFlags {
    /// Returns how many verdicts failed. Must be called before any thread is started.
    pub fn run(&self) -> Result<usize> {
        let name = self.file.file_stem().unwrap_or_default().to_string_lossy();
        let mut scenario = spec::read(&spec::read_text(&self.file)?, &name).map_err(|problem| self.locate(problem))?;
        scenario.seed = self.seed.unwrap_or(scenario.seed);
        scenario.continue_on_failure |= self.continue_on_failure;
        let mode = match self.kubeconfig {
            Some(_) => Mode::Existing { allow_cluster_faults: self.allow_cluster_faults },
            None => Mode::Own { has_upgrade_binary: self.upgrade_to.is_some() },
        };
        if let Some(file) = &self.from_snapshot {
            ensure!(file.is_file(), "there is no file {}; write it with `quorate snapshot save`", file.display());
            validate::copy::check(&scenario).map_err(|problem| self.locate(problem))?;
        }
        let plan = validate::check(&scenario, mode).and_then(|()| plan::draw(&scenario.faults, scenario.seed));
        let plan = plan.map_err(|problem| self.locate(problem))?;
        self.report.iter().try_for_each(|path| report::check_path(path))?;
        let (run_id, started) = (Random::from_os().suffix(RUN_ID_LENGTH), Clock::real().wall());
        let outcome = match (&scenario.topology, &self.kubeconfig) {
            (Some(topology), _) => self.run_own(&scenario, &topology.value, &plan, &run_id)?,
            (None, kubeconfig) => {
                self.run_existing(&scenario, kubeconfig.as_ref().context("no --kubeconfig")?, &plan, &run_id)?
            }
        };
        let Some(outcome) = outcome else {
            say("dry run: nothing was started or changed");
            return Ok(0);
        };
        let command = report::repeat_command(
            std::env::args_os().map(|word| word.to_string_lossy().into_owned()),
            self.seed.is_none().then_some(scenario.seed),
        );
        let report = Report::new(&scenario, outcome, command, started);
        say(report.summary());
        for path in &self.report {
            report.write(path)?;
            say(format_args!("report: {}", path.display()));
        }
        say(format_args!("violations: {}", report.failures()));
        Ok(report.failures())
    }

    fn locate(&self, problem: Problem) -> anyhow::Error {
        anyhow!("{}: {}", self.place(problem.line), problem.message)
    }

    fn place(&self, line: usize) -> String {
        format!("{}:{line}", self.file.display())
    }

    fn run_own(
        &self,
        scenario: &Scenario,
        topology: &Topology,
        plan: &[Step],
        run_id: &str,
    ) -> Result<Option<Outcome>> {
        let folder = self.file.parent().unwrap_or(Path::new(""));
        let (mut objects, mut archives, mut available) = (Vec::new(), Vec::new(), BTreeSet::new());
        for file in &scenario.manifests {
            let (path, place) = (folder.join(&file.value), self.place(file.line));
            ensure!(path.exists(), "{place}: there is no file {}; paths are relative to the scenario", path.display());
            objects.extend(manifests::read(&path)?);
        }
        for file in &scenario.images {
            let path = std::path::absolute(folder.join(&file.value))?;
            available.extend(images::names_in(&path).with_context(|| self.place(file.line))?);
            archives.push(path);
        }
        archives.extend(images::check(&objects, &available)?);
        let values: Vec<_> = objects.iter().map(|manifest| &manifest.object).collect();
        let snapshot = self.from_snapshot.as_deref().map(std::path::absolute).transpose()?;
        if snapshot.is_none() {
            validate::selectors::check(scenario, &values).map_err(|problem| self.locate(problem))?;
        }
        let binary = self.binary.clone().map_or_else(quorate_binary, Ok)?;
        let upgrade_to = self.upgrade_to.as_deref().map(program).transpose()?;
        let programs = Programs { binary: program(&binary)?, upgrade_to, archives, snapshot };
        if let Some(file) = &programs.snapshot {
            let status = Command::new(&programs.binary).args(["snapshot", "status"]).arg(file).output()?;
            ensure!(status.status.success(), "--from-snapshot: {}", String::from_utf8_lossy(&status.stderr).trim());
        }
        announce(scenario, plan);
        let machines = topology.machines.iter().map(|machine| format!("{} ({})", machine.name, machine.zone));
        say(format_args!("machines: {}", machines.collect::<Vec<_>>().join(", ")));
        if self.dry_run {
            return Ok(None);
        }
        let line = scenario.topology.as_ref().map_or(1, |topology| topology.line);
        check_machine(scenario, topology, programs.snapshot.is_none()).with_context(|| self.place(line))?;
        for path in [&programs.binary].into_iter().chain(&programs.upgrade_to) {
            let version = run_words(&[&path.to_string_lossy(), "version"]);
            version.with_context(|| format!("{} does not run; name a `quorate` binary", path.display()))?;
        }
        Ok(Some(run::own(scenario, plan, run_id, Own { topology, manifests: objects, programs, keep: self.keep })))
    }

    fn run_existing(
        &self,
        scenario: &Scenario,
        kubeconfig: &Path,
        plan: &[Step],
        run_id: &str,
    ) -> Result<Option<Outcome>> {
        let runtime = Runtime::new()?;
        let (api, server) = connect(kubeconfig, self.context.as_deref(), &runtime)?;
        let apis = [api];
        let world = World::new(scenario, run_id, &apis, None);
        for name in scenario.namespace_names() {
            let found = apis[0].get(&format!("/api/v1/namespaces/{name}"));
            let is_missing = found.is_err_and(|failure| failure.code() == Some(404));
            ensure!(!is_missing, "{}: the cluster has no namespace {name:?}; check `namespaces`", self.place(1));
        }
        for (line, selector) in validate::selectors::selectors(scenario) {
            pods::matching(&world, &Target::Pods(selector.clone())).with_context(|| self.place(line))?;
        }
        let mut previews = Vec::new();
        for fault in faults(&scenario.faults) {
            let targets = existing::preview(&world, fault).with_context(|| self.place(fault.line))?;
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

fn program(path: &Path) -> Result<PathBuf> {
    let found = Some(path.to_owned()).filter(|path| path.is_file()).or_else(|| on_path(path));
    Ok(found
        .with_context(|| format!("there is no program {}; name a `quorate` binary", path.display()))?
        .canonicalize()?)
}

/// What building a topology needs from this machine.
fn check_machine(scenario: &Scenario, topology: &Topology, runs_containers: bool) -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "building a topology needs root; run this with sudo, or only check it with --dry-run"
    );
    let mut needed = vec![("ip", "iproute2"), ("nsenter", "util-linux"), ("pgrep", "procps")];
    if runs_containers && topology.machines.iter().any(|machine| machine.role == Role::Node) {
        needed.extend([("containerd", "containerd"), ("runc", "runc"), ("nft", "nftables")]);
    }
    if !testbed::exposed(scenario, topology, testbed::needs_disk).is_empty() {
        needed.extend([("mkfs.ext4", "e2fsprogs"), ("fsfreeze", "util-linux")]);
    }
    for fault in faults(&scenario.faults) {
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
    /// None without `--kubeconfig`.
    pub fn run(&self) -> Option<Result<()>> {
        self.kubeconfig.as_ref().map(|kubeconfig| {
            let runtime = Runtime::new()?;
            let (api, _server) = connect(kubeconfig, self.context.as_deref(), &runtime)?;
            let namespaces: Vec<&str> = self.namespace.iter().map(String::as_str).collect();
            let wanted = Leftovers { cordons: namespaces.is_empty(), policies: true, writes: true };
            existing::clean(&api, self.run_id.as_deref(), &namespaces, wanted)?.into_iter().for_each(say);
            Ok(())
        })
    }
}
