//! `scale`: what simulated nodes cost a member while they are idle, and pods from their creation until all are Running.

mod endpoints;
mod outage;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::pods::{CLIENTS, collection};
use super::{ServerFlags, run_name};
use crate::connection::{ANSWER_DEADLINE, Pool};
use crate::latency::Latencies;
use crate::load::{Source, count, drive};
use crate::process;
use crate::report::Report;
use crate::watch::Watch;

const PODS_IN_NAMESPACE: usize = 10_000;
const DEADLINE: Duration = Duration::from_secs(3600);
/// Between the last node's start and the measurement of the idle cluster.
const SETTLE: Duration = Duration::from_secs(15);
/// An idle time longer than this is also judged by its busiest part, which an average would hide.
const IDLE_PART: Duration = Duration::from_mins(10);
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    /// Begin once this many nodes are Ready and have no taint.
    #[arg(long, value_name = "N")]
    nodes: usize,
    #[arg(long, value_name = "N", default_value_t = 0)]
    pods: usize,
    /// How long the idle cluster is measured. Nodes renew their watches and statuses 30 to 60 minutes after their start.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    idle: u64,
    /// The process of the simulated nodes, whose CPU and memory are reported apart from the server's.
    #[arg(long, value_name = "PID")]
    simulator_pid: u32,
    /// Its log in JSON, if its nodes are connected. With it, endpoint changes are timed.
    #[arg(long, value_name = "FILE")]
    simulator_log: Option<PathBuf>,
    /// The server has just been restarted: time the return of the connected nodes first.
    #[arg(long, requires = "simulator_log")]
    restarted: bool,
    /// Kill this process at the end, and time the next leader's first binding. The kubeconfig must name a follower.
    #[arg(long, value_name = "PID")]
    kill_leader: Option<u32>,
}

#[derive(Default)]
struct Nodes {
    ready: Cell<usize>,
    /// How often a node stopped being Ready.
    lost: Cell<usize>,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let (pool, nodes) = (flags.server.open().await?, Nodes::default());
    let mut report = Report::new(format!("{} nodes, {} pods", flags.nodes, flags.pods));
    tokio::select! {
        failed = follow_nodes(&pool, &nodes) => failed?,
        measured = measure(flags, &pool, &nodes, &mut report) => measured?,
    }
    report.add("times that a node became NotReady", count(nodes.lost.get()), "");
    Ok(report)
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
async fn measure(flags: &Flags, pool: &Pool, nodes: &Nodes, report: &mut Report) -> Result<()> {
    if let Some(log) = flags.simulator_log.as_ref().filter(|_| flags.restarted) {
        let mut reads = Latencies::default();
        let returned = async {
            let started = Instant::now();
            report.add("all nodes have their feed again", endpoints::change(pool, log, 0).await?.as_secs_f64(), "s");
            outage::await_watches(pool, flags.nodes).await?;
            report.add("all nodes watch their pods again", started.elapsed().as_secs_f64(), "s");
            anyhow::Ok(())
        };
        tokio::select! {
            failed = outage::probe(pool, &mut reads) => failed?,
            returned = returned => returned?,
        }
        report.add("an administrator's reads meanwhile: p99", reads.percentile(99), "ms");
    }
    let (started, mut most, mut progress) = (Instant::now(), 0, Instant::now());
    while nodes.ready.get() < flags.nodes {
        if nodes.ready.get() > most {
            (most, progress) = (nodes.ready.get(), Instant::now());
        }
        ensure!(progress.elapsed() < ANSWER_DEADLINE, "only {most} of {} nodes are Ready", flags.nodes);
        tokio::time::sleep(POLL).await;
    }
    report.add("all nodes Ready", started.elapsed().as_secs_f64(), "s");
    if flags.idle > 0 {
        measure_idle(flags, report).await?;
    }
    if let Some(log) = &flags.simulator_log {
        endpoints::time_changes(pool, log, report).await?;
    }
    if flags.pods > 0 {
        start_pods(flags, report).await?;
    }
    if let Some(leader) = flags.kill_leader {
        outage::time_first_binding(&flags.server.open().await?, leader, report).await?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
async fn measure_idle(flags: &Flags, report: &mut Report) -> Result<()> {
    tokio::time::sleep(SETTLE).await;
    let (before, idle) = (Usage::read(flags)?, Duration::from_secs(flags.idle));
    let (mut last, mut busiest) = (before, 0.0_f64);
    for _ in 0..flags.idle / IDLE_PART.as_secs() {
        tokio::time::sleep(IDLE_PART).await;
        let now = Usage::read(flags)?;
        busiest = busiest.max(now.millicores_since(&last, 0));
        last = now;
    }
    tokio::time::sleep(idle.saturating_sub(before.1.elapsed())).await;
    let titles = ["idle: member CPU", "idle: member RSS", "idle: simulator CPU", "idle: simulator RSS"];
    before.add_since(flags, titles, report)?;
    if idle > IDLE_PART {
        report.add("idle: member CPU in the busiest 10 minutes", busiest, "millicores");
    }
    Ok(())
}

/// CPU milliseconds of the member and of the simulator.
#[derive(Clone, Copy)]
struct Usage([u64; 2], Instant);

impl Usage {
    #[expect(clippy::disallowed_methods, reason = "it measures real time")]
    fn read(flags: &Flags) -> Result<Self> {
        let simulator = process::cpu_milliseconds(&[flags.simulator_pid])?;
        Ok(Self([process::cpu_milliseconds(&flags.server.pid)?, simulator], Instant::now()))
    }

    fn millicores_since(&self, before: &Self, side: usize) -> f64 {
        1000.0 * Duration::from_millis(self.0[side] - before.0[side]).div_duration_f64(self.1 - before.1)
    }

    fn add_since(&self, flags: &Flags, titles: [&'static str; 4], report: &mut Report) -> Result<()> {
        let now = Self::read(flags)?;
        for (side, pids) in [&flags.server.pid[..], &[flags.simulator_pid]].into_iter().enumerate() {
            report.add(titles[2 * side], now.millicores_since(self, side), "millicores");
            report.add(titles[2 * side + 1], count(usize::try_from(process::memory(pids)?.resident)?) / 1024.0, "MB");
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct NodeSpec {
    #[serde(default)]
    taints: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct NodeStatus {
    #[serde(default)]
    conditions: Vec<Value>,
}

/// Returns only with an error.
async fn follow_nodes(pool: &Pool, nodes: &Nodes) -> Result<()> {
    // It must outlast the run: after a long idle time, its last event is compacted.
    let path = "/api/v1/nodes?watch=true&timeoutSeconds=86400";
    let (mut watch, mut ready) = (Watch::open(pool, path.to_owned()).await?, BTreeSet::new());
    loop {
        for node in watch.next::<NodeSpec, NodeStatus>(DEADLINE).await? {
            if node.status.conditions.iter().any(|own| own["type"] == "Ready" && own["status"] == "True") {
                ready.extend(node.spec.taints.is_empty().then_some(node.metadata.name));
            } else if ready.remove(&node.metadata.name) {
                nodes.lost.set(nodes.lost.get() + 1);
            }
        }
        nodes.ready.set(ready.len());
    }
}

async fn start_pods(flags: &Flags, report: &mut Report) -> Result<()> {
    // Opened only now: servers close connections that send no request for a minute.
    let (pool, run) = (flags.server.open().await?, run_name()?);
    let mut paths = Vec::new();
    for number in 0..flags.pods.div_ceil(PODS_IN_NAMESPACE) {
        paths.push(collection(&pool, &format!("bench-scale-{run}-{number}")).await?);
    }
    let running = format!("/api/v1/pods?watch=true&fieldSelector=status.phase%3DRunning&labelSelector=run%3D{run}");
    let watch = Watch::open(&pool, running).await?;
    let sources = (0..CLIENTS).map(|client| creates(&pool, &paths, &run, client, flags.pods)).collect::<Result<_>>()?;
    let creating = async {
        let outcome = drive(&pool, sources, DEADLINE).await?;
        match &outcome.first_error {
            Some(error) => bail!("a pod was not created: {error}"),
            None => Ok(outcome),
        }
    };
    let before = Usage::read(flags)?;
    let (created, ()) = tokio::try_join!(creating, await_running(watch, flags.pods))?;
    report.add("all pods created", created.elapsed.as_secs_f64(), "s");
    report.add("all pods Running", before.1.elapsed().as_secs_f64(), "s");
    report.add("create p99", created.latencies.percentile(99), "ms");
    before.add_since(
        flags,
        ["pods: member CPU", "pods: member RSS", "pods: simulator CPU", "pods: simulator RSS"],
        report,
    )?;
    let metrics = pool.get("/metrics").await?.text();
    let shed = metrics.lines().find_map(|line| line.strip_prefix("quorate_apiserver_shed_events_total ")?.parse().ok());
    report.add("Events refused", shed.unwrap_or(0.0), "");
    Ok(())
}

fn creates(pool: &Pool, paths: &[String], run: &str, client: usize, pods: usize) -> Result<Source> {
    let container =
        json!({"name": "web", "image": "web:1", "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}}});
    let metadata = json!({"labels": {"app": "web", "run": run}});
    let spec = json!({"automountServiceAccountToken": false, "containers": [container]});
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    let heads = paths.iter().map(|path| pool.prepare(Method::POST, path, Some(&pod))).collect::<Result<Vec<_>>>()?;
    let mut numbers = (client..pods).step_by(CLIENTS);
    Ok(Box::new(move || {
        let number = numbers.next()?;
        pod["metadata"]["name"] = format!("web-{number}").into();
        Some(heads[number / PODS_IN_NAMESPACE].clone().map(|_| pod.to_string().into()))
    }))
}

pub(super) async fn await_running(mut watch: Watch<'_>, pods: usize) -> Result<()> {
    let mut running = BTreeSet::new();
    while running.len() < pods {
        let arrived = watch.next::<IgnoredAny, IgnoredAny>(ANSWER_DEADLINE * 2).await;
        let arrived = arrived.with_context(|| format!("only {} of {pods} pods are Running", running.len()))?;
        running.extend(arrived.into_iter().map(|pod| pod.metadata.name));
    }
    Ok(())
}
