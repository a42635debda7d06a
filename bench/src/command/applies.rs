//! `applies`: server-side apply of Deployments, one for each client, of which each request changes the image.

use anyhow::Result;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use serde_json::json;

use super::{LoadFlags, ServerFlags, add_outcome, pods, run_name};
use crate::connection::{Call, Pool};
use crate::load::{Source, drive};
use crate::report::Report;

const NAMESPACE: &str = "bench-applies";

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    load: LoadFlags,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let pool = flags.server.open().await?;
    pool.ensure_namespace(NAMESPACE).await?;
    let (run, clients) = (run_name()?, flags.load.clients.max(1));
    let mut sources: Vec<Source> = Vec::new();
    for client in 0..clients {
        let name = format!("web-{run}-{client}");
        let mut requests = [apply(&pool, &name, "web:1")?, apply(&pool, &name, "web:2")?].into_iter().cycle();
        sources.push(Box::new(move || requests.next()));
    }
    let before = flags.server.meter()?;
    let outcome = drive(&pool, sources, flags.load.duration()).await?;
    let mut report = Report::new(format!("server-side applies of a Deployment, {clients} clients"));
    add_outcome(&mut report, &outcome)?;
    flags.server.add_cpu(&mut report, &before, outcome.latencies.count())?;
    Ok(report)
}

fn apply(pool: &Pool, name: &str, image: &str) -> Result<Call> {
    let mut spec = pods::pod(0)["spec"].take();
    spec["containers"][0]["image"] = image.into();
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let object = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template},
    });
    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{name}?fieldManager=bench");
    let mut request = pool.prepare(Method::PATCH, &path, Some(&object))?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/apply-patch+yaml"));
    Ok(request)
}
