//! A heartbeat of the leader's own. It takes the path of a node's: the same priority level, commit and watch.

use std::time::Duration;

use http::{Method, Request, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use quorate_env::Clock;
use serde_json::{Value, json};

use super::ANSWER_LIMIT;
use super::ledger::{ANNOTATION, Ledger};
use crate::informer::{Cache, Effect, Write, parse_revision};
use crate::kind::Kind;
use crate::objects::{Lease, Projected};

const NAMESPACE: &str = "kube-node-lease";
const NAME: &str = "quorate-heartbeat-probe";
/// A tick that comes later than this has waited for a processor.
const LATE: Duration = Duration::from_millis(250);
const BUSY_LIMIT: Duration = Duration::from_secs(2);

/// A slow disk or network delays the probe as much as a node's renewal. Busy processors delay the renewal more, since it also
/// passes through a connection.
pub(super) fn limit(late: Duration) -> Duration {
    if late > LATE { BUSY_LIMIT } else { ANSWER_LIMIT }
}

/// The ledger as the last probe stored it.
pub(super) fn ledger(cache: &Cache) -> Ledger {
    let Some(lease) = cache.leases.find(NAMESPACE, NAME) else { return Ledger::default() };
    let marks = lease.annotations().get(ANNOTATION).map_or("", String::as_str);
    Ledger::inherit(marks, parse_revision(lease.resource_version()))
}

/// Renews the probe's Lease, waits until the cache shows it, and returns its revision. The error says which step failed.
pub(super) async fn run(
    client: &kube::Client,
    cache: &Cache,
    clock: &Clock,
    marks: &str,
    limit: Duration,
) -> Result<Option<u64>, String> {
    let started = clock.now();
    let lease = match clock.timeout(limit, renew(client, clock, marks)).await {
        Ok(Ok(lease)) => lease,
        // A policy that rejects this one Lease must not keep dead nodes Ready for ever.
        Ok(Err(error)) if is_refusal(&error) => {
            tracing::debug!(%error, "the heartbeat probe was refused");
            return Ok(None);
        }
        Ok(Err(error)) => return Err(format!("renewing the Lease {NAMESPACE}/{NAME}: {error}")),
        Err(elapsed) => return Err(format!("renewing the Lease {NAMESPACE}/{NAME}: {elapsed}")),
    };
    let revision = parse_revision(lease.resource_version());
    let effect = Effect::Written(revision);
    let written = Write { kind: Kind::Lease, key: lease.key(), uid: lease.uid().to_owned(), effect };
    let left = limit.saturating_sub(clock.now() - started);
    clock.timeout(left, cache.shown(&written)).await.map_err(|_elapsed| "the watch of Leases lags".to_owned())?;
    Ok(Some(revision))
}

/// Whether the API understood the request and rejected it for a reason other than load.
pub(super) fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..500).contains(&status.code) && !matches!(status.code, 408 | 429))
}

async fn renew(client: &kube::Client, clock: &Clock, marks: &str) -> Result<Lease, kube::Error> {
    let leases = Kind::Lease.resource().path(Some(NAMESPACE));
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": NAME, "annotations": {ANNOTATION: marks}},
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
