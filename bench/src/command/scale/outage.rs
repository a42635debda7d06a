//! What follows a member's death: the first binding of the next leader, and the return of all connected nodes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::de::IgnoredAny;
use serde_json::json;

use crate::command::overload::signal;
use crate::command::pods::collection;
use crate::connection::{ANSWER_DEADLINE, Pool};
use crate::latency::Latencies;
use crate::report::Report;
use crate::watch::Watch;

const RETRY: Duration = Duration::from_millis(10);
const METRICS_PERIOD: Duration = Duration::from_secs(1);
const PROBE_PERIOD: Duration = Duration::from_millis(100);

/// `pool` is connected to a follower.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn time_first_binding(pool: &Pool, leader: u32, report: &mut Report) -> Result<()> {
    let path = collection(pool, "bench-takeover").await?;
    let mut bound = Watch::open(pool, format!("{path}?watch=true&fieldSelector=spec.nodeName!%3D")).await?;
    let spec = json!({"containers": [{"name": "web", "image": "web:1"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first"}, "spec": spec});
    let killed = Instant::now();
    signal("-KILL", &[leader])?;
    while let Err(error) = pool.ensure(&path, &pod).await {
        ensure!(killed.elapsed() < ANSWER_DEADLINE, "{error}");
        tokio::time::sleep(RETRY).await;
    }
    while bound.next::<IgnoredAny, IgnoredAny>(ANSWER_DEADLINE).await?.is_empty() {}
    report.add("leader killed to first binding", killed.elapsed().as_secs_f64(), "s");
    Ok(())
}

/// Waits until each of `nodes` watches its pods again.
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn await_watches(pool: &Pool, nodes: usize) -> Result<()> {
    let started = Instant::now();
    let is_of_pods = |line: &&str| line.starts_with("apiserver_longrunning_requests{") && line.contains("\"pods\"");

    loop {
        let metrics = pool.get("/metrics").await?.text();
        let counts =
            metrics.lines().filter(is_of_pods).filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
        let open: usize = counts.sum();
        // The member's own few watches count too, so the last nodes may be missed.
        if open >= nodes {
            return Ok(());
        }

        ensure!(started.elapsed() < ANSWER_DEADLINE * 5, "only {open} of {nodes} nodes watch their pods");
        tokio::time::sleep(METRICS_PERIOD).await;
    }
}

/// An administrator's reads, until the future is dropped.
#[expect(clippy::disallowed_methods, reason = "it waits for a real server")]
pub(super) async fn probe(pool: &Pool, latencies: &mut Latencies) -> Result<()> {
    loop {
        let answer = pool.get("/api/v1/namespaces/default").await?;
        ensure!(answer.status.is_success(), "an administrator's read: {}: {}", answer.status, answer.text());
        latencies.record(answer.elapsed);
        tokio::time::sleep(PROBE_PERIOD).await;
    }
}
