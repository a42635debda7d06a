//! `jobs`: one-pod Jobs, from the first create until the last one is Complete.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{ServerFlags, run_name};
use crate::connection::{ANSWER_DEADLINE, Call, Pool};
use crate::load::{MAX_PREPARED, Source, count, drive};
use crate::ready::await_nodes;
use crate::report::Report;
use crate::watch::Watch;

const CLIENTS: usize = 16;

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_name = "N", default_value_t = 5000)]
    jobs: usize,
    /// Begin once this many nodes are Ready and have no taint.
    #[arg(long, value_name = "N", default_value_t = 1)]
    nodes: usize,
    /// An image that has `true`.
    #[arg(long, default_value = "busybox:1")]
    image: String,
}

#[expect(clippy::disallowed_methods, reason = "it measures real time")]
pub(super) async fn run(flags: &Flags) -> Result<Report> {
    ensure!((1..=MAX_PREPARED).contains(&flags.jobs), "--jobs must be between 1 and {MAX_PREPARED}");
    let pool = flags.server.open().await?;
    await_nodes(&pool, flags.nodes).await?;
    let namespace = format!("bench-jobs-{}", run_name()?);
    pool.ensure_namespace(&namespace).await?;
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
    pool.ensure(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), &account).await?;
    let path = format!("/apis/batch/v1/namespaces/{namespace}/jobs");
    let sources = sources(&pool, &path, flags)?;
    // Jobs enter this selection when they have succeeded, which spares the load generator all earlier events.
    let watch = Watch::open(&pool, format!("{path}?watch=true&fieldSelector=status.successful%3D1")).await?;

    let (before, started) = (flags.server.meter()?, Instant::now());
    let creating = async {
        let outcome = drive(&pool, sources, ANSWER_DEADLINE * 60).await?;
        outcome.first_error.map_or(Ok(outcome.elapsed), |error| Err(anyhow::anyhow!("a Job was not created: {error}")))
    };
    let (created, ()) = tokio::try_join!(creating, await_complete(watch, flags.jobs))?;
    let elapsed = started.elapsed().as_secs_f64();

    let mut report = Report::new(format!("{} one-pod Jobs to completion", flags.jobs));
    report.add("rate", count(flags.jobs) / elapsed, "/s");
    report.add("all created", created.as_secs_f64(), "s");
    report.add("all complete", elapsed, "s");
    flags.server.add_cpu(&mut report, &before, flags.jobs)?;
    Ok(report)
}

fn sources(pool: &Pool, path: &str, flags: &Flags) -> Result<Vec<Source>> {
    let pod =
        json!({"restartPolicy": "Never", "containers": [{"name": "work", "image": flags.image, "command": ["true"]}]});
    let create = |number: usize| {
        let metadata = json!({"name": format!("job-{number}")});
        let job =
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": {"spec": pod}}});
        pool.prepare(Method::POST, path, Some(&job))
    };
    let mut sources: Vec<Source> = Vec::new();
    for client in 0..CLIENTS {
        let mut requests =
            (client..flags.jobs).step_by(CLIENTS).map(&create).collect::<Result<Vec<Call>>>()?.into_iter();
        sources.push(Box::new(move || requests.next()));
    }
    Ok(sources)
}

async fn await_complete(mut watch: Watch<'_>, jobs: usize) -> Result<()> {
    let mut complete = BTreeSet::new();
    while complete.len() < jobs {
        let arrived = watch.next::<IgnoredAny, Value>(ANSWER_DEADLINE * 5).await.with_context(|| {
            format!("only {} of {jobs} Jobs completed; does the cluster have nodes that are Ready?", complete.len())
        })?;
        let done = arrived.into_iter().filter(|job| job.status["completionTime"].is_string());
        complete.extend(done.map(|job| job.metadata.name));
    }
    Ok(())
}
