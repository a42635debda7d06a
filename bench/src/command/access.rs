//! `access`: what authentication and RBAC take of a request, by the server's own histograms of both.

use anyhow::{Context, Result, ensure};
use http::Method;
use serde_json::{Value, json};

use super::{LoadFlags, ServerFlags, add_outcome, pods};
use crate::connection::{ANSWER_DEADLINE, Pool};
use crate::kubeconfig::Target;
use crate::load::{Source, drive};
use crate::report::Report;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const NAMESPACE: &str = "bench-access";
const NAMESPACES: usize = 100;
/// What is reported, of which histogram and result.
const STAGES: [(&str, &str, &str); 2] =
    [("authentication of a cached token", "authentication", "success"), ("RBAC decision", "authorization", "allowed")];

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    load: LoadFlags,
    /// Half of them cluster-wide; each names a user of its own and a group of the caller, and does not allow its request.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    bindings: usize,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let admin = flags.server.open().await?;
    let (pod, token) = caller(&admin).await?;
    bind(&admin, flags.bindings).await?;
    let pool = Pool::open(&Target::bearing(&flags.server.kubeconfig, &token)?, flags.server.connections).await?;
    let request = pool.prepare(Method::GET, &pod, None)?;
    let sources = (0..flags.load.clients.max(1)).map(|_| {
        let request = request.clone();
        Box::new(move || Some(request.clone())) as Source
    });
    let before = admin.get("/metrics").await?.text();
    let outcome = drive(&pool, sources.collect(), flags.load.duration()).await?;
    let after = admin.get("/metrics").await?.text();
    let mut report = Report::new(format!("GET by a pod's token, {} bindings", flags.bindings));
    add_outcome(&mut report, &outcome)?;
    for (what, stage, result) in STAGES {
        let grown = |part: &str| -> Result<f64> {
            let series = format!("{stage}_duration_seconds_{part}{{result=\"{result}\"}} ");
            Ok(sample(&after, &series)? - sample(&before, &series)?)
        };
        report.add(what, grown("sum")? / grown("count")? * 1e6, "µs");
    }
    Ok(report)
}

fn sample(metrics: &str, series: &str) -> Result<f64> {
    Ok(metrics.lines().find_map(|line| line.strip_prefix(series)).with_context(|| format!("no {series}"))?.parse()?)
}

/// The path of a pod, and a token of it that may read it.
async fn caller(admin: &Pool) -> Result<(String, String)> {
    let (collection, mut pod) = (pods::collection(admin, NAMESPACE).await?, pods::pod(0));
    pod["metadata"]["name"] = "caller".into();
    admin.ensure(&collection, &pod).await?;
    let reader = binding("reader", "system:aggregate-to-view");
    admin.ensure(&format!("{RBAC}/namespaces/{NAMESPACE}/rolebindings"), &reader).await?;
    let wish = json!({"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "caller"}}});
    let path = format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default/token");
    let answer = admin.client(0).send(admin.prepare(Method::POST, &path, Some(&wish))?).await?;
    let answer: Value = serde_json::from_str(&answer.text())?;
    let token = answer["status"]["token"].as_str().with_context(|| format!("no token: {answer}"))?;
    Ok((format!("{collection}/caller"), token.to_owned()))
}

async fn bind(admin: &Pool, bindings: usize) -> Result<()> {
    let mut sources = Vec::new();
    for first in 0..NAMESPACES {
        let namespace = format!("{NAMESPACE}-{first}");
        admin.ensure_namespace(&namespace).await?;
        let paths = [format!("{RBAC}/clusterrolebindings"), format!("{RBAC}/namespaces/{namespace}/rolebindings")];
        let creates = (first..bindings).step_by(NAMESPACES).zip(paths.iter().cycle()).map(|(number, path)| {
            admin.prepare(Method::POST, path, Some(&binding(&format!("bench-{number}"), "system:basic-user")))
        });
        let mut creates = creates.collect::<Result<Vec<_>>>()?;
        sources.push(Box::new(move || creates.pop()) as Source);
    }
    let outcome = drive(admin, sources, ANSWER_DEADLINE * 10).await?;
    ensure!(outcome.latencies.count() == bindings, "not all bindings were made: {:?}", outcome.first_error);
    Ok(())
}

fn binding(name: &str, role: &str) -> Value {
    let subjects = json!([{"kind": "User", "name": name}, {"kind": "Group", "name": "system:serviceaccounts"}]);
    json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": subjects})
}
