//! The figures of placement. The programs in `tests/federation/bench` measure; this sets the stage.
//!
//! `FEDERATION_BENCH_DIVISOR=10` runs a tenth of each size. `FEDERATION_BENCH_SIZE=300x500` sets the clusters and
//! objects of `placement-thousand`.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_demo::federation::{API_PORT, Federation};
use quorate_demo::kubectl::Kubectl;
use quorate_demo::tools::repository;
use quorate_env::answer;
use quorate_lab::await_until::{await_true, await_until};
use quorate_lab::process::Process;

const DEADLINE: Duration = Duration::from_secs(120);
const HEALINGS: usize = 5;

/// `step` is a program and its first argument.
fn measure(federation: &Federation, step: &str, sizes: &[usize]) -> Result<()> {
    let divisor: usize = std::env::var("FEDERATION_BENCH_DIVISOR").map_or(Ok(1), |text| text.parse())?;
    let sizes = sizes.iter().map(|size| Some(size.checked_div(divisor)?.max(1).to_string()));
    let sizes = sizes.collect::<Option<Vec<_>>>().context("FEDERATION_BENCH_DIVISOR must not be 0")?.join(" ");
    Ok(answer::print(&federation.sh(&format!("python3 -B \"$TESTS/federation/bench/\"{step} {sizes}"))?)?)
}

pub(crate) fn routing(federation: &mut Federation) -> Result<()> {
    for directive in ["hub", "clusters a b c d", "join a b c"] {
        federation.direct(directive)?;
    }
    measure(federation, "placement.py latency", &[1000])?;
    measure(federation, "placement.py drift", &[100])?;
    measure(federation, "placement.py rebalance", &[1000])?;
    measure(federation, "placement.py slow_member", &[1000])?;
    federation.direct("freeze d")?;
    measure(federation, "placement.py partial_view", &[])
}

pub(crate) fn dead_nodes(federation: &mut Federation) -> Result<()> {
    for directive in ["hub", "machine a", "clusters b", "join b"] {
        federation.direct(directive)?;
    }
    measure(federation, "moves.py dead_nodes", &[3])
}

pub(crate) fn autoscaled_drain(federation: &mut Federation) -> Result<()> {
    for directive in ["hub", "clusters a b client containers", "join a b client"] {
        federation.direct(directive)?;
    }
    measure(federation, "moves.py autoscaled_drain", &[100])
}

pub(crate) fn bad_image(federation: &mut Federation) -> Result<()> {
    for directive in ["hub", "clusters a b c containers", "join a b c"] {
        federation.direct(directive)?;
    }
    federation.sh("cp \"$TESTS/../demo/web.yaml\" .")?;
    measure(federation, "rollout.py", &[5])
}

/// FED-1: the time from the end of a cut until the old cluster has neither the workload nor its pod.
pub(crate) fn healing(federation: &mut Federation) -> Result<()> {
    for directive in ["hub", "clusters a b", "join a b"] {
        federation.direct(directive)?;
    }
    federation
        .sh("kubectl create namespace shop; quorate federation place shop --divide a=9,b=1 --failover-after 2s
        kubectl -n shop create deployment web --image=nginx:1")?;
    let (a, b) = (federation.kubectl("a"), federation.kubectl("b"));
    let pods = |cluster: &Kubectl| cluster.run(&["-n", "shop", "get", "pods", "-o", "jsonpath={..metadata.uid}"]);
    let mut times = Vec::new();
    for _ in 0..HEALINGS {
        await_true("the pod in a", DEADLINE, || Ok(!pods(&a)?.is_empty() && pods(&b)?.is_empty()))?;
        federation.direct("cut hub a")?;
        let moved = await_until("the pod in b", DEADLINE, || Ok(Some(pods(&b)?).filter(|uid| !uid.is_empty())))?;
        federation.direct("heal")?;
        #[expect(clippy::disallowed_methods, reason = "it measures real time")]
        let healed = Instant::now();
        await_true("no copy in a", DEADLINE, || Ok(a.items(&["-n", "shop", "deployments,pods"])?.is_empty()))?;
        times.push(healed.elapsed());
        ensure!(pods(&b)? == moved, "healing has replaced the pod in b");
        federation.sh("kubectl wait cluster a --for=condition=Ready; quorate federation rebalance shop")?;
    }
    times.sort();
    let (median, worst) = (times[HEALINGS / 2], times[HEALINGS - 1]);
    Ok(answer::say(format_args!(
        "| a cut heals after a failover, until the old copy is gone: median, worst of {HEALINGS} | {median:.1?}, {worst:.1?} |"
    ))?)
}

pub(crate) fn scale(federation: &mut Federation) -> Result<()> {
    restart(federation, &[100, 1000])
}

pub(crate) fn thousand(federation: &mut Federation) -> Result<()> {
    let size = std::env::var("FEDERATION_BENCH_SIZE").unwrap_or_else(|_unset| "1000x1000".to_owned());
    let (clusters, objects) = size.split_once('x').context("FEDERATION_BENCH_SIZE must be CLUSTERSxOBJECTS")?;
    restart(federation, &[clusters.parse()?, objects.parse()?])
}

/// `size` is the number of simulated clusters, and of the objects in each.
fn restart(federation: &mut Federation, size: &[usize]) -> Result<()> {
    federation.direct("hub")?;
    federation.direct("machine simulated")?;
    let machine = federation.machine("simulated")?;
    let address = machine.address;
    federation.sh(&format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout simulated.key -out simulated.crt \
         -subj /CN=simulated -addext subjectAltName=IP:{address} -addext basicConstraints=CA:FALSE"
    ))?;
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", machine.namespace.display())).arg("python3");
    command.arg(repository().join("tests/federation/bench/simulated.py")).current_dir(&federation.directory);
    command.args([&address.to_string(), &API_PORT.to_string(), "simulated.crt", "simulated.key"]);
    let mut members = Process::spawn("simulated", &federation.directory, command)?;
    await_until("the simulated clusters to listen", DEADLINE, || {
        Ok(std::net::TcpStream::connect((address, API_PORT)).ok())
    })?;
    measure(federation, "placement.py fill", size)?;
    federation.direct("kill hub")?;
    federation.direct("start hub")?;
    measure(federation, "placement.py verified", size)?;
    ensure!(members.is_running(), "{}", members.log_tail());
    members.kill()
}
