//! Scenarios on real clusters with real clients. One process, one cluster at a time: it lives in a network namespace
//! of its own, which the usual test harness with its threads could not enter.
//!
//! `make cluster-tests FILTER=NAME` runs the scenarios whose name contains NAME. `--shared` selects those that may run
//! beside another cluster, and `--apart` all others. Without `--include-ignored` the nodes are simulated.

use std::process::ExitCode;

use anyhow::{Result, anyhow, ensure};
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::scenario::Scenario;
use quorate_demo::tools::Tools;
use quorate_lab::interrupt;
use quorate_lab::lab::{Lab, leftovers};
use quorate_tests::runner::Runner;
use quorate_tests::scenario;

/// How the names of the scenarios begin that can share the machine, beside those of manifests and volumes.
const SHARING: [&str; 8] = [
    "a member and a witness join",
    "network: ",
    "probes, hooks",
    "resize, image volumes",
    "up with a containerd",
    "workloads: a DaemonSet",
    "workloads: job-",
    "workloads: warnings",
];

fn main() -> ExitCode {
    let mut runner = Runner::new("cluster");
    if let Err(error) = run_all(&mut runner) {
        runner.fail("the cluster starts, stops and leaves nothing behind", &error);
    }
    runner.conclude()
}

fn scenarios(runtime: Runtime) -> Vec<(&'static str, Scenario)> {
    let mut all = quorate_demo::scenario::steps(runtime);
    all.extend(scenario::manifests::scenarios(runtime));
    all.extend(scenario::volumes::scenarios(runtime));
    all.extend(scenario::workload_scripts::scenarios(runtime));
    all.extend(scenario::further(runtime));
    let is_given = |flag: &str| std::env::args().any(|word| word == flag);
    all.retain(|(name, _)| !is_given(if can_share(name, runtime) { "--apart" } else { "--shared" }));
    all
}

/// Whether a scenario neither asserts timing nor measures load.
fn can_share(name: &str, runtime: Runtime) -> bool {
    let patient = [scenario::manifests::scenarios(runtime), scenario::volumes::scenarios(runtime)].concat();
    patient.iter().any(|(other, _)| *other == name) || SHARING.iter().any(|beginning| name.starts_with(beginning))
}

fn run_all(runner: &mut Runner) -> Result<()> {
    let runtime = if runner.runs_ignored() { Runtime::Containerd } else { Runtime::Simulated };
    let rootless = if runner.runs_ignored() { Vec::new() } else { scenarios(Runtime::Simulated) };
    let mut chosen = scenarios(Runtime::Containerd);
    chosen.retain(|(name, _)| {
        let needs_root = rootless.iter().all(|(other, _)| other != name);
        runner.set_ignore_reason(needs_root.then_some("needs root"));
        runner.select(name)
    });
    if chosen.is_empty() {
        return Ok(());
    }

    let tools = Tools::prepare()?;
    if runtime == Runtime::Containerd {
        tools.images.as_ref().map_err(|reason| anyhow!("no real containers: {reason}"))?;
    }
    if chosen.iter().any(|(name, _)| name.contains(scenario::volumes::NEEDS_PYTHON)) {
        quorate_tests::etcd::python::clients()?;
    }
    scenario::workload_scripts::programs()?;
    let lab = Lab::enter(std::env::var_os("QUORATE_KEEP").is_some())?;
    interrupt::watch()?;
    let dir = lab.dir.clone();
    let mut cluster = Cluster::start_with(tools, lab, runtime, 3, &["--load-balancer", "nodes"])?;
    cluster.add_nodes(2)?;

    for (name, scenario) in chosen {
        interrupt::check()?;
        #[expect(clippy::disallowed_methods, reason = "it reports real time")]
        let started = std::time::Instant::now();
        let outcome = scenario(&mut cluster).inspect_err(|_| cluster.lab.keep_files());
        runner.record(name, outcome, started);
    }

    cluster.stop()?;
    let left = leftovers(&dir)?;
    ensure!(left.is_empty(), "left behind:\n{}", left.join("\n"));
    Ok(())
}
