//! `list-pods`: unpaged quorum LISTs of pods that nobody schedules.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::memory::megabytes;
use super::{ServerFlags, pods};
use crate::connection::{ANSWER_DEADLINE, Call, Client, Pool};
use crate::load::{Caller, count, drive, drive_all};
use crate::process;
use crate::report::Report;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pods: usize,
    /// How often each client LISTs, one after another.
    #[arg(long, value_name = "K", default_value_t = 20)]
    lists: usize,
    #[arg(long, value_name = "N", default_value_t = 1)]
    clients: usize,
    /// Of all namespaces, which must have so many pods together.
    #[arg(long)]
    all: bool,
    /// In place of JSON.
    #[arg(long)]
    protobuf: bool,
}

#[derive(Deserialize)]
struct List {
    metadata: Value,
    items: Vec<IgnoredAny>,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let pool = flags.server.open().await?;
    let path = if flags.all { "/api/v1/pods".to_owned() } else { fill(&pool, flags.pods).await? };
    let mut request = pool.prepare(Method::GET, &path, None)?;
    if flags.protobuf {
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static(PROTOBUF));
    }
    let lister = |number| Lister { client: pool.client(number), request: request.clone(), left: flags.lists.max(1) };
    process::forget_peak(&flags.server.pid)?;
    let (resident, before) = (process::memory(&flags.server.pid)?.resident, flags.server.meter()?);
    let outcome = drive_all((0..flags.clients).map(lister), pods::DEADLINE).await?;
    if let Some(error) = outcome.first_error {
        bail!("LIST: {error}");
    }
    let mut report = Report::new(flags.name());
    report.add("p50", outcome.latencies.percentile(50), "ms");
    report.add("p99", outcome.latencies.percentile(99), "ms");
    flags.server.add_cpu(&mut report, &before, outcome.latencies.count())?;
    if !flags.server.pid.is_empty() {
        let growth = megabytes(process::memory(&flags.server.pid)?.peak.saturating_sub(resident))?;
        report.add("memory growth for each under way", growth / count(flags.clients), "MB");
    }
    // Afterwards, so that the first LIST is among those that are measured.
    let whole = pool.client(0).send(request).await?;
    report.add("bytes", count(whole.bytes()), "");
    if !flags.protobuf && read(&whole.body.concat())?.items.len() != flags.pods {
        bail!("the LIST does not have {} pods", flags.pods);
    }
    Ok(report)
}

impl Flags {
    fn name(&self) -> String {
        let all = if self.all { "all " } else { "" };
        let encoding = if self.protobuf { ", protobuf" } else { "" };
        let clients = if self.clients > 1 { format!(", {} at once", self.clients) } else { String::new() };
        format!("LIST of {all}{} pods{encoding}{clients}", self.pods)
    }
}

/// Keeps nothing of what it receives: to find fresh memory for it would take as long as a fast server needs to send it.
struct Lister {
    client: Client,
    request: Call,
    left: usize,
}

impl Lister {
    #[expect(clippy::disallowed_methods, reason = "it measures real time")]
    async fn list(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let mut response = self.client.open(self.request.clone()).await?;
        if response.headers().get(CONTENT_TYPE) != self.request.headers().get(ACCEPT) {
            bail!("the answer has another encoding");
        }
        let whole = async {
            while response.frame().await.transpose()?.is_some() {}
            Ok(started.elapsed())
        };
        tokio::time::timeout(ANSWER_DEADLINE, whole).await.context("no end in time")?
    }
}

impl Caller for Lister {
    async fn call(&mut self) -> Option<Result<Duration>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.list().await)
    }
}

fn read(json: &[u8]) -> Result<List> {
    serde_json::from_slice(json).context("the LIST is not a list")
}

async fn number_of_pods(pool: &Pool, path: &str) -> Result<usize> {
    let first = read(&pool.get(&format!("{path}?limit=1")).await?.body.concat())?;
    Ok(first.items.len() + usize::try_from(first.metadata["remainingItemCount"].as_u64().unwrap_or(0))?)
}

/// Creates the pods that are missing; returns their path.
async fn fill(pool: &Pool, wanted: usize) -> Result<String> {
    let path = pods::collection(pool, &pods::namespace(wanted, 1)).await?;
    if number_of_pods(pool, &path).await? == wanted {
        return Ok(path);
    }
    let outcome = drive(pool, pods::creates(pool, &path, wanted)?, pods::DEADLINE).await?;
    let present = number_of_pods(pool, &path).await?;
    if present != wanted {
        let why = outcome.first_error.unwrap_or_else(|| "no error was reported".to_owned());
        bail!("{present} pods in place of {wanted}: {why}");
    }
    Ok(path)
}
