//! Unmodified clients of the Kubernetes API, on three members, also while members are killed. Most are
//! led by the scripts of `tests/clients/scripts`; `tests/clients/tried.tsv` sums them up.
//!
//! `make cluster-tests FILTER=NAME` runs the tests whose name contains NAME: with `FLAGS=--peers`
//! those of the programs that `tests/peers/build` compiles, on one member and on three, else those that come as packages.
//! With `FLAGS=--long`, those run on one member instead. `QUORATE_KEEP=1` keeps the logs.

mod kube_rs;
mod sub_commands;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_demo::cluster::{Cluster, Runtime};
use quorate_demo::scenario::Scenario;
use quorate_demo::tools::{Client, Tools};
use quorate_lab::interrupt;
use quorate_lab::lab::{Lab, leftovers};
use quorate_tests::etcd::python;
use quorate_tests::peer;
use quorate_tests::runner::Runner;
use quorate_tests::script::{Script, shell};

/// A number of members, and its part of a test's name.
type Size = (usize, &'static str);

const ONE_MEMBER: Size = (1, "one member");
const THREE_MEMBERS: Size = (3, "three members");
const KUBECTL_SCRIPTS: [&str; 9] = [
    "kubectl/discovery",
    "kubectl/create",
    "kubectl/apply",
    "kubectl/workloads",
    "kubectl/custom",
    "kubectl/streams",
    "kubectl/identity",
    "kubectl/refusals",
    "kubectl/failover",
];
const OPERATOR_SCRIPTS: [&str; 3] = ["operators/envtest", "operators/sets", "operators/jobset"];

enum Body {
    /// Its name, and where its programs beside kubectl come from.
    Script(&'static str, fn() -> Result<Vec<PathBuf>>),
    /// A script that needs three nodes, and no further programs.
    OnThreeNodes(&'static str),
    Code(Scenario),
}

/// Tests that share a cluster with one node.
struct Suite {
    runtime: Runtime,
    flags: &'static [&'static str],
    tests: Vec<(String, Body)>,
}

fn kubectl_tests(title: &str) -> Vec<(String, Body)> {
    let test = |script: &'static str| {
        (script.replace("kubectl/", &format!("{title} ")), Body::Script(script, || Ok(Vec::new())))
    };
    KUBECTL_SCRIPTS.map(test).into()
}

fn packaged() -> Vec<Suite> {
    let mut tests = kubectl_tests("kubectl");
    tests.extend([
        ("helm 3".into(), Body::Script("helm", || Ok(vec![folder(&Client::Helm3.program()?)?]))),
        ("helm 4".into(), Body::Script("helm", || Ok(vec![folder(&Client::Helm4.program()?)?]))),
        ("helm 3 with CRDs".into(), Body::Script("helm-crds", || Ok(vec![folder(&Client::Helm3.program()?)?]))),
        ("helm 4 with CRDs".into(), Body::Script("helm-crds", || Ok(vec![folder(&Client::Helm4.program()?)?]))),
        ("preemption".into(), Body::Script("preemption", || Ok(Vec::new()))),
        ("Python".into(), Body::Script("python", || Ok(vec![python::clients()?.join("python/bin")]))),
        ("kube-rs".into(), Body::Code(kube_rs::verbs_and_streams)),
        ("kube-rs failover".into(), Body::Code(kube_rs::failover)),
    ]);
    let scripts = ["batch", "custom-budget", "device-claims", "gangs"]
        .map(|name| (format!("scheduling: {name}"), Body::Script(name, || Ok(Vec::new()))));
    let mut scheduling = Vec::from(scripts);
    scheduling.extend(
        ["preemption-budget", "quota-pools", "rescheduler"]
            .map(|script| (format!("scheduling: {script}"), Body::OnThreeNodes(script))),
    );
    vec![
        Suite { runtime: Runtime::Containerd, flags: &[], tests },
        Suite { runtime: Runtime::Simulated, flags: &[], tests: scheduling },
    ]
}

fn compiled() -> Vec<Suite> {
    let mut tests = kubectl_tests("kubectl 1.37");
    tests.push(("client-go".into(), Body::Script("client-go", || Ok(vec![peer::programs(&["client-go"])?]))));
    tests.extend([
        (
            "sample-apiserver".into(),
            Body::Script("sample-apiserver", || Ok(vec![addons()?, peer::programs(&["etcd"])?])),
        ),
        ("metrics-server".into(), Body::Script("metrics-server", || Ok(vec![addons()?]))),
        ("kubelet".into(), Body::Script("kubelet", || Ok(vec![peer::programs(&["kubelet"])?]))),
        ("rsyslog ships logs".into(), Body::Script("node/rsyslog", || built("logs/fetch"))),
        ("fabric8".into(), Body::Script("fabric8", || built("fabric8/fetch"))),
        ("rotation of the authorities".into(), Body::Script("rotation", || Ok(Vec::new()))),
    ]);
    let roles = Body::Script("default-roles", || Ok(vec![peer::programs(&["kube-apiserver", "etcd"])?]));
    let race = Body::Script("four-schedulers", || Ok(vec![peer::programs(&["kube-scheduler"])?]));
    let parts =
        Body::Script("control-plane", || Ok(vec![peer::programs(&["kube-controller-manager", "kube-scheduler"])?]));
    vec![
        Suite { runtime: Runtime::Containerd, flags: &[], tests },
        Suite {
            runtime: Runtime::Simulated,
            flags: &["--without", "scheduler,controllers"],
            tests: vec![
                ("default roles grant what upstream's do".into(), roles),
                ("kube-controller-manager and kube-scheduler".into(), parts),
            ],
        },
        Suite {
            runtime: Runtime::Containerd,
            flags: &["--load-balancer", "nodes"],
            tests: vec![
                ("Traefik serves an Ingress".into(), Body::Script("network/traefik", || built("ingress/fetch"))),
                (
                    "secrets-store-csi-driver".into(),
                    Body::Script("node/secrets-store", || built("secrets-store/build")),
                ),
                ("JobSet runs Jobs".into(), Body::Script("operators/jobset-jobs", operators)),
                ("Kueue admits Jobs".into(), Body::Script("operators/kueue", || built("kueue/build"))),
            ],
        },
        Suite {
            runtime: Runtime::Simulated,
            flags: &[],
            tests: vec![
                ("four schedulers race".into(), race),
                (
                    "two schedulers race for devices".into(),
                    Body::Script("device-race", || Ok(vec![peer::programs(&["kube-scheduler"])?])),
                ),
                (
                    "a pool reclaims for another scheduler".into(),
                    Body::Script("quota-other-scheduler", || Ok(vec![peer::programs(&["kube-scheduler"])?])),
                ),
                ("60 gangs arrive interleaved".into(), Body::Script("gang-stream", || Ok(Vec::new()))),
            ],
        },
        // As envtest has it: an API server and its store.
        Suite {
            runtime: Runtime::Simulated,
            flags: &["--without", "scheduler,controllers"],
            tests: OPERATOR_SCRIPTS.map(|script| (script.replace('/', ": "), Body::Script(script, operators))).into(),
        },
    ]
}

fn addons() -> Result<PathBuf> {
    let build = std::process::Command::new(quorate_demo::tools::repository().join("tests/peers/addons/build"));
    Ok(quorate_lab::process::run(build)?.trim().into())
}

/// The folder that this script below `tests/peers` fills and prints.
fn built(script: &str) -> Result<Vec<PathBuf>> {
    let build = std::process::Command::new(quorate_demo::tools::repository().join("tests/peers").join(script));
    Ok(vec![quorate_lab::process::run(build)?.trim().into()])
}

fn operators() -> Result<Vec<PathBuf>> {
    built("operators/build")
}

fn main() -> ExitCode {
    let mut runner = Runner::new("api-clients");
    if let Err(error) = test_all(&mut runner) {
        runner.fail("clients are there, and clusters start and end", &error);
    }
    runner.conclude()
}

fn with_peers() -> bool {
    std::env::args().any(|word| word == "--peers")
}

fn sizes(suite: &Suite) -> &'static [Size] {
    let is_long = std::env::args().any(|word| word == "--long");
    // The number of members makes no difference to the scheduler.
    let is_scheduling = suite.tests.iter().all(|(name, _)| name.starts_with("scheduling: "));

    match (with_peers(), is_long) {
        (true, _) => &[ONE_MEMBER, THREE_MEMBERS],
        (false, false) => &[THREE_MEMBERS],
        (false, true) if is_scheduling => &[],
        (false, true) => &[ONE_MEMBER],
    }
}

fn kubectl() -> Result<PathBuf> {
    if with_peers() { Ok(peer::programs(&["kubectl"])?.join("kubectl")) } else { Client::Kubectl.program() }
}

fn test_all(runner: &mut Runner) -> Result<()> {
    let suites = if with_peers() { compiled() } else { packaged() };
    runner.test("no sub-command of kubectl is left out", |_| sub_commands::all_tried(&kubectl()?, &KUBECTL_SCRIPTS));
    interrupt::watch()?;
    for suite in &suites {
        for &size in sizes(suite) {
            // A lab takes the thread that enters it off the network for good, and the next suite may have to fetch.
            std::thread::scope(|scope| scope.spawn(|| test_suite(runner, suite, size)).join())
                .map_err(|_told_by_the_hook| anyhow!("a test has panicked"))??;
        }
    }
    Ok(())
}

fn test_suite(runner: &mut Runner, suite: &Suite, (members, size): Size) -> Result<()> {
    let needs_root = suite.runtime == Runtime::Containerd;
    runner.set_ignore_reason(needs_root.then_some("needs root"));
    let tests = suite.tests.iter().map(|(name, body)| (format!("{size}: {name}"), body));
    let tests: Vec<_> = tests.filter(|(name, _)| runner.select(name)).collect();
    if tests.is_empty() {
        return Ok(());
    }

    let tools = Tools::with_kubectl(kubectl()?)?;
    if needs_root {
        tools.images.as_ref().map_err(|reason| anyhow!("no real containers: {reason}"))?;
    }

    let mut chosen = Vec::new();
    for (name, body) in tests {
        let mut programs = vec![folder(&tools.kubectl)?, folder(&tools.quorate)?];
        if let Body::Script(_, fetch) = body {
            programs.extend(fetch()?);
        }
        chosen.push((name, body, programs));
    }

    let mut cluster = Cluster::start_with(tools, Lab::enter(false)?, suite.runtime, members, suite.flags)?;
    cluster.add_nodes(1)?;
    for (name, body, programs) in chosen {
        interrupt::check()?;
        runner.test(&name, |directory| {
            let outcome = match body {
                Body::Script(script, _) => shell::play(&Script::read(script)?, &mut cluster, &programs, directory),
                Body::OnThreeNodes(script) => {
                    cluster.add_nodes(3_usize.saturating_sub(cluster.nodes.len()))?;
                    shell::play(&Script::read(script)?, &mut cluster, &programs, directory)
                }
                Body::Code(scenario) => scenario(&mut cluster),
            };
            outcome.and(save_logs(&cluster, &directory.join("cluster")))
        });
    }
    let directory = cluster.lab.dir.clone();
    cluster.stop()?;
    let left = leftovers(&directory)?;
    ensure!(left.is_empty(), "left behind:\n{}", left.join("\n"));
    Ok(())
}

/// The lab's own folder is needed for the next cluster.
fn save_logs(cluster: &Cluster, directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    let members = cluster.members.iter().map(|member| &member.process);
    for process in members.chain(cluster.nodes.iter().map(|node| &node.process)) {
        std::fs::copy(&process.log, directory.join(format!("{}.log", process.name)))?;
    }
    Ok(())
}

fn folder(program: &Path) -> Result<PathBuf> {
    Ok(program.parent().context("a program without a folder")?.to_owned())
}
