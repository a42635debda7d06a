//! `get`: quorum reads of one ConfigMap or pod.

use anyhow::Result;
use http::Method;

use super::{LoadFlags, ServerFlags, add_outcome, creates, pods};
use crate::load::{Source, drive};
use crate::report::Report;

const NAMESPACE: &str = "bench-get";
const NAME: &str = "read";

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    load: LoadFlags,
    /// In place of a ConfigMap.
    #[arg(long)]
    pod: bool,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let pool = flags.server.open().await?;
    let pods = pods::collection(&pool, NAMESPACE).await?;
    let (kind, collection, mut object) = if flags.pod {
        ("pod", pods, pods::pod(0))
    } else {
        ("ConfigMap", format!("/api/v1/namespaces/{NAMESPACE}/configmaps"), creates::config_map(NAME))
    };
    object["metadata"]["name"] = NAME.into();
    pool.ensure(&collection, &object).await?;
    let request = pool.prepare(Method::GET, &format!("{collection}/{NAME}"), None)?;
    let clients = flags.load.clients.max(1);
    let sources = (0..clients).map(|_| {
        let request = request.clone();
        Box::new(move || Some(request.clone())) as Source
    });
    let before = flags.server.meter()?;
    let outcome = drive(&pool, sources.collect(), flags.load.duration()).await?;
    let mut report = Report::new(format!("GET of a {kind}, {clients} clients"));
    add_outcome(&mut report, &outcome)?;
    flags.server.add_cpu(&mut report, &before, outcome.latencies.count())?;
    Ok(report)
}
