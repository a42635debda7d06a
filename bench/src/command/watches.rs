//! `watches`: many watchers of one namespace, in which ConfigMaps are created one after another.

#![expect(clippy::disallowed_methods, reason = "it measures real time")]

use std::io::BufRead;
use std::time::Instant;

use anyhow::{Context, Result};
use http::{Method, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{ServerFlags, creates, run_name};
use crate::connection::ANSWER_DEADLINE;
use crate::latency::Latencies;
use crate::report::Report;

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    /// kube-apiserver allows 100 on a connection.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    watchers: usize,
    #[arg(long, value_name = "M", default_value_t = 100)]
    objects: usize,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    // The writer does not queue behind events.
    let (pool, writer) = (flags.server.open().await?, flags.server.open().await?);
    let namespace = format!("bench-watches-{}", run_name()?);
    writer.ensure_namespace(&namespace).await?;
    let path = format!("/api/v1/namespaces/{namespace}/configmaps");
    let list: Value = serde_json::from_str(&writer.get(&path).await?.text())?;
    let version = list["metadata"]["resourceVersion"].as_str().context("a list without a version")?;
    let watch = pool.prepare(Method::GET, &format!("{path}?watch=1&resourceVersion={version}"), None)?;
    let mut watchers = JoinSet::new();
    for number in 0..flags.watchers {
        watchers.spawn(arrivals(pool.client(number).open(watch.clone()).await?, flags.objects));
    }
    let (before, started) = (flags.server.meter()?, Instant::now());
    let mut sent = Vec::new();
    for number in 0..flags.objects {
        sent.push(Instant::now());
        writer.ensure(&path, &creates::config_map(&format!("watched-{number}"))).await?;
    }
    let seen = tokio::time::timeout(ANSWER_DEADLINE, watchers.join_all()).await.context("events are missing")?;
    let seen: Vec<_> = seen.into_iter().collect::<Result<_>>()?;
    let mut report = Report::new(format!("{} watchers × {} objects", flags.watchers, flags.objects));
    report.add("first create to last delivery", started.elapsed().as_secs_f64() * 1e3, "ms");
    flags.server.add_cpu(&mut report, &before, flags.objects)?;
    let mut latencies = Latencies::default();
    for (number, sent) in sent.into_iter().enumerate() {
        let last = seen.iter().map(|(arrivals, _open)| arrivals[number]).max().context("no watchers")?;
        latencies.record(last - sent);
    }
    report.add("create to its last watcher, p50", latencies.percentile(50), "ms");
    Ok(report)
}

/// When each event came. The watch stays open: its end is not what is measured.
async fn arrivals(mut watch: Response<Incoming>, events: usize) -> Result<(Vec<Instant>, Response<Incoming>)> {
    let mut arrivals = Vec::with_capacity(events);
    while arrivals.len() < events {
        let data = watch.frame().await.context("a watch ended early")??.into_data().unwrap_or_default();
        let (mut rest, now) = (&data[..], Instant::now());
        while rest.skip_until(b'\n')? > 0 {
            if !rest.is_empty() || data.ends_with(b"\n") {
                arrivals.push(now);
            }
        }
    }
    Ok((arrivals, watch))
}
