//! `pods`: a number of pods that nobody schedules, created by many clients at once.

use std::time::Duration;

use anyhow::{Result, bail};
use http::Method;
use serde_json::{Value, json};

use super::{ServerFlags, add_outcome};
use crate::connection::{Call, Pool};
use crate::load::{MAX_PREPARED, Source, drive};
use crate::report::Report;

pub(super) const CLIENTS: usize = 64;
pub(super) const DEADLINE: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pods: usize,
    /// Each batch has a namespace of its own; the first is the one that `list-pods` lists.
    #[arg(long, value_name = "K", default_value_t = 1)]
    batch: usize,
}

pub(super) async fn run(flags: &Flags) -> Result<Report> {
    let pool = flags.server.open().await?;
    let path = collection(&pool, &namespace(flags.pods, flags.batch)).await?;
    let sources = creates(&pool, &path, flags.pods)?;
    let before = flags.server.meter()?;
    let outcome = drive(&pool, sources, DEADLINE).await?;
    if outcome.latencies.count() != flags.pods {
        bail!("{} pods of {}: {}", outcome.latencies.count(), flags.pods, outcome.first_error.unwrap_or_default());
    }
    let mut report = Report::new(format!("pod creates, {CLIENTS} clients"));
    add_outcome(&mut report, &outcome)?;
    flags.server.add_cpu(&mut report, &before, flags.pods)?;
    Ok(report)
}

/// One for each number: what an earlier run left is neither counted nor created again.
pub(super) fn namespace(pods: usize, batch: usize) -> String {
    format!("bench-pods-{pods}-{batch}")
}

/// Makes a namespace ready for pods; returns their path.
pub(super) async fn collection(pool: &Pool, namespace: &str) -> Result<String> {
    pool.ensure_namespace(namespace).await?;
    // Admission wants it, and no controller may run here that creates it.
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
    pool.ensure(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), &account).await?;
    Ok(format!("/api/v1/namespaces/{namespace}/pods"))
}

pub(super) fn creates(pool: &Pool, path: &str, pods: usize) -> Result<Vec<Source>> {
    if pods > MAX_PREPARED {
        bail!("at most {MAX_PREPARED} pods");
    }
    let share = |client| {
        let requests =
            (client..pods).step_by(CLIENTS).map(|number| pool.prepare(Method::POST, path, Some(&pod(number))));
        let mut requests = requests.collect::<Result<Vec<Call>>>()?.into_iter();
        Ok(Box::new(move || requests.next()) as Source)
    };
    (0..CLIENTS).map(share).collect()
}

/// A pod as a Deployment's would be, for a scheduler that does not exist.
pub(super) fn pod(number: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("web-7c5ddbdf54-{number:06}"),
            "labels": {"app": "web", "pod-template-hash": "7c5ddbdf54", "tier": format!("t{}", number % 10)},
            "annotations": {"example.com/checksum": format!("{number:064x}")},
        },
        "spec": {
            "schedulerName": "none",
            "automountServiceAccountToken": false,
            "containers": [{
                "name": "web",
                "image": "registry.example.com/web:1.25.3",
                "ports": [{"name": "http", "containerPort": 80}],
                "env": [{"name": "MODE", "value": "production"}, {"name": "NUMBER", "value": number.to_string()}],
                "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
                "readinessProbe": {"httpGet": {"path": "/healthz", "port": 80}, "periodSeconds": 5},
                "volumeMounts": [{"name": "cache", "mountPath": "/var/cache/web"}],
            }],
            "volumes": [{"name": "cache", "emptyDir": {}}],
        },
    })
}
