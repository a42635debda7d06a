//! A heartbeat of the leader's own. It takes the path of a node's: the same priority level, commit and watch.

use std::time::Duration;

use http::{Method, Request, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use quorate_env::Clock;
use serde_json::{Value, json};

use crate::cache::{Cache, Effect, Pending, parse_revision};
use crate::projection::{Lease, Projected};
use crate::resource::Kind;

const NAMESPACE: &str = "kube-node-lease";
const NAME: &str = "quorate-heartbeat-probe";
/// Nodes give up after 5 s, and their renewals also pass through a connection, which this one does not.
const LIMIT: Duration = Duration::from_secs(2);

/// Renews the probe's Lease and waits until the cache shows it. The error says which step failed.
pub(super) async fn run(client: &kube::Client, cache: &Cache, clock: &Clock) -> Result<(), String> {
    let started = clock.now();
    let lease = match clock.timeout(LIMIT, renew(client, clock)).await {
        Ok(Ok(lease)) => lease,
        // A policy that rejects this one Lease must not keep dead nodes Ready for ever.
        Ok(Err(error)) if is_refusal(&error) => {
            tracing::debug!(%error, "the heartbeat probe was refused");
            return Ok(());
        }
        Ok(Err(error)) => return Err(format!("renewing the Lease {NAMESPACE}/{NAME}: {error}")),
        Err(elapsed) => return Err(format!("renewing the Lease {NAMESPACE}/{NAME}: {elapsed}")),
    };
    let effect = Effect::Written(parse_revision(lease.resource_version()));
    let written = Pending { kind: Kind::Lease, key: lease.key(), uid: lease.uid().to_owned(), effect };
    let left = LIMIT.saturating_sub(clock.now() - started);
    clock.timeout(left, cache.shown(&written)).await.map_err(|_elapsed| "the watch of Leases lags".to_owned())
}

/// Whether the API understood the request and rejected it for a reason other than load.
pub(super) fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..500).contains(&status.code) && !matches!(status.code, 408 | 429))
}

async fn renew(client: &kube::Client, clock: &Clock) -> Result<Lease, kube::Error> {
    let leases = Kind::Lease.resource().path(Some(NAMESPACE));
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": NAME},
        "spec": {"renewTime": MicroTime(clock.wall())},
    });
    match send(client, Method::PATCH, format!("{leases}/{NAME}"), &lease).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => send(client, Method::POST, leases, &lease).await,
        other => other,
    }
}

async fn send(client: &kube::Client, method: Method, path: String, body: &Value) -> Result<Lease, kube::Error> {
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, content_type);
    client.request(request.body(body.to_string().into_bytes()).map_err(kube::Error::HttpError)?).await
}
