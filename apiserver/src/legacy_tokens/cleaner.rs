//! Token Secrets that an account lists, as it does those that old clusters generated, are marked invalid after a year
//! without use, and deleted after one more.
//!
//! It starts and ends with the controllers, but lives here: their cache does not know which Secrets a pod refers to.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_auth::authenticate::legacy::{INVALID_SINCE, LAST_USED, TRACKING, living};
use quorate_apiserver_auth::authorize::node::references::{self, Reference};
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_registry::display::{field, items_at, text_at};
use quorate_apiserver_server::loopback::{Client, Place};
use quorate_apiserver_server::server::Server;
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::{Home, stored_status};
use quorate_env::Scope;
use quorate_raft_store::Consistency;
use serde_json::json;

const ACCOUNT: &str = "legacy-service-account-token-cleaner";
const DAY: Duration = Duration::from_hours(24);
const GRACE: Duration = Duration::from_hours(365 * 24);

#[derive(Clone, Copy, Debug)]
enum Step {
    Invalidate,
    Delete,
}

/// Looks now and once a day, as a task of `scope`.
pub fn start(server: &Server, fence: &Fence, scope: &Scope) {
    let client = Client::new(server.in_process(Identity::controller(ACCOUNT), Some(fence.clone())));
    let (server, client) = (server.clone(), client.as_manager("kube-controller-manager"));
    scope.spawn_lasting_until_cancelled(ACCOUNT, async move {
        loop {
            if let Err(status) = sweep(&server, &client).await {
                tracing::warn!(%status, "unused token Secrets are looked for again tomorrow");
            }
            server.env().clock.sleep(DAY).await;
        }
    });
}

async fn sweep(server: &Server, client: &Client) -> Result<(), Status> {
    let now = server.env().clock.wall();
    let tracking = living(server.storage(), "configmaps", "kube-system", TRACKING, Consistency::Linearizable).await?;
    if tracking.and_then(|map| is_long_past(text_at(&map, "/data/since"), now)) != Some(true) {
        return Ok(());
    }
    let (mut in_use, mut outcome) = ((String::new(), BTreeSet::new()), Ok(()));
    for account in server.storage().all(&Home::new("", "serviceaccounts"), "").await?.0 {
        let account = account.object().map_err(stored_status)?;
        let namespace = account.namespace().unwrap_or_default();
        for listed in items_at(&account, "/secrets") {
            let name = field(listed, "name");
            let Some(secret) = living(server.storage(), "secrets", namespace, name, Consistency::Local).await? else {
                continue;
            };
            let Some(step) = plan(&secret, &account, now) else { continue };
            if in_use.0 != namespace {
                in_use = (namespace.to_owned(), used_by_pods(server, namespace).await?);
            }
            if !in_use.1.contains(&Reference::Secret(name.into())) {
                tracing::info!(namespace, secret = name, ?step, "a token has not been used for a year");
                outcome = outcome.and(run(client, step, &secret, now).await);
            }
        }
    }
    outcome
}

/// None for what is no date.
fn is_long_past(day: &str, now: Timestamp) -> Option<bool> {
    format!("{day}T00:00:00Z").parse::<Timestamp>().ok().map(|start| start <= now - GRACE - DAY)
}

fn plan(secret: &Object, account: &Object, now: Timestamp) -> Option<Step> {
    let uid = secret.annotation("kubernetes.io/service-account.uid").filter(|uid| !uid.is_empty());
    let is_its_token = text_at(secret, "/type") == "kubernetes.io/service-account-token"
        && secret.annotation("kubernetes.io/service-account.name") == Some(account.name())
        && (uid.is_none() || uid == account.uid());
    let is_unused = secret.creation_timestamp()?.timestamp() < now - GRACE
        && secret.label(LAST_USED).is_none_or(|day| is_long_past(day, now) == Some(true));
    match secret.label(INVALID_SINCE).and_then(|day| is_long_past(day, now)) {
        _ if !(is_its_token && is_unused) => None,
        None => Some(Step::Invalidate),
        Some(is_due) => is_due.then_some(Step::Delete),
    }
}

async fn used_by_pods(server: &Server, namespace: &str) -> Result<BTreeSet<Reference>, Status> {
    let mut used = BTreeSet::new();
    for pod in server.storage().all(&Home::new("", "pods"), namespace).await?.0 {
        used.extend(references::all(pod.body()).map_err(Status::internal)?);
    }
    Ok(used)
}

/// By the version, so that a use in the meantime saves the token.
async fn run(client: &Client, step: Step, secret: &Object, now: Timestamp) -> Result<(), Status> {
    let (place, version) = (Place::of(&secret.to_value())?, secret.resource_version());
    match step {
        Step::Invalidate => {
            let metadata =
                json!({"resourceVersion": version, "labels": {INVALID_SINCE: now.strftime("%F").to_string()}});
            client.merge(&place.path(), &json!({"metadata": metadata})).await
        }
        Step::Delete => client.delete_if(&place, json!({"resourceVersion": version})).await,
    }
}
