//! Withdraws the multi-cluster services from a cluster that has left, and revokes the hub's account there, also if the
//! cluster is unreachable at that moment.
//!
//! The Cluster and its Secret are gone by then, so only this leader's memory has a credential for the member.

use std::sync::Arc;
use std::time::Duration;

use quorate_env::Backoff;
use serde_json::{Value, json};

use super::link::Link;
use super::secret::{Origin, Stored};
use super::{Registry, account};
use crate::client::{Client, Error, Severity, record_event};
use crate::cluster::{self, API_VERSION, NAMESPACE, SECRETS};
use crate::credentials::{REVOKED_REASON, account_binding};

/// Longer than any `Retry-After` that is honoured.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long the hub keeps the credential of a cluster that has left, unless it has an account there.
const GIVE_UP_AFTER: Duration = Duration::from_secs(600);
/// The pause between later attempts to revoke an account, which go on until the leader's term ends.
const RETRY_LATE: Duration = Duration::from_secs(60);

/// The hub's ServiceAccount in the member.
pub(super) struct Account {
    pub(super) name: String,
    /// Otherwise the hub uses the given credential, and the account may never have been created.
    pub(super) is_in_use: bool,
}

/// `id` is the cluster's identity. If it joins again, under any name, its services stay.
pub(super) async fn run(members: &Registry, link: &Link, id: &str, (member, account): (&Client, Option<Account>)) {
    let mut unreported = account.as_ref().filter(|account| account.is_in_use);
    let mut must_revoke = unreported.is_some();
    let (clock, name) = (&member.env().clock, link.name.as_str());
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, member.env().random.clone());
    let deadline = members.now() + GIVE_UP_AFTER;
    let has_rejoined = || members.0.claims.lock().contains_key(id);
    while account.is_some() || !has_rejoined() {
        let is_late = members.now() >= deadline;
        let attempt = async {
            // Another cluster may answer at that address by now.
            if cluster::read_identity(member).await? != id {
                return if must_revoke {
                    Err(Error::status(409, "another cluster answers at its address"))
                } else {
                    Ok(())
                };
            }
            // After so long the member may have joined a hub of an earlier release, whose imports look the same.
            let is_long_gone = members.now() >= deadline + RETRY_LATE;
            let withdrawn = if has_rejoined() || is_long_gone {
                Ok(())
            } else {
                (members.0.withdraw)(member.clone(), members.0.hub_id.clone()).await
            };
            if let Some(account) = account.as_ref().filter(|_| withdrawn.is_ok() || is_late) {
                revoke(members, link, member, &account.name).await?;
                (must_revoke, unreported) = (false, None);
            }
            withdrawn
        };
        let outcome = clock.timeout(ATTEMPT_TIMEOUT, Box::pin(attempt)).await;
        let Err(error) = outcome.unwrap_or_else(|elapsed| Err(Error::transport(&elapsed))) else { return };
        if let Some(account) = unreported.take() {
            report_unrevoked(members, link, &account.name, &error).await;
        }
        // A credential that is refused, or that reaches another cluster, revokes nothing.
        if is_late && (!must_revoke || matches!(error.code(), Some(401 | 403 | 409))) {
            let account = account.as_ref().map(|account| account.name.as_str());
            return tracing::warn!(
                cluster = name,
                %error,
                account,
                "the cluster left while unreachable, and keeps its imports, node ports and the hub's account; \
                 join it and leave again, and delete the account's ClusterRoleBinding"
            );
        }
        tracing::info!(cluster = name, %error, "retrying to withdraw from a cluster that has left");
        clock.sleep(if is_late { RETRY_LATE } else { backoff.next_delay() }).await;
    }
}

/// `quorate federation leave` waits for the Event.
async fn revoke(members: &Registry, link: &Link, member: &Client, account: &str) -> Result<(), Error> {
    if !is_used_again(members, account).await? && account::revoke(member, account).await? {
        let message = format!("the hub has revoked its ServiceAccount {NAMESPACE}/{account} in the member");
        record_event(&members.0.hub, &subject(link), Severity::Normal, REVOKED_REASON, &message).await;
    }
    Ok(())
}

/// A Cluster that was applied again with its old Secret has the same account.
async fn is_used_again(members: &Registry, account: &str) -> Result<bool, Error> {
    let current = Arc::clone(&members.0.snapshot.borrow());
    for secret in current.values().filter_map(|member| member.cluster.spec.secret_ref.as_ref()) {
        let stored = members.0.hub.get(&SECRETS.path(NAMESPACE, &secret.name)).await?.as_ref().and_then(Stored::of);
        if stored.is_some_and(|stored| matches!(stored.origin, Origin::Account(name) if name == account)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// For a user who deleted the Cluster with kubectl. The next leader has no credential with which to go on.
async fn report_unrevoked(members: &Registry, link: &Link, account: &str, error: &Error) {
    let message = format!(
        "the hub's ServiceAccount {NAMESPACE}/{account} is not revoked, and is still a cluster-admin in the member; \
         run `kubectl delete clusterrolebinding {}` there. The hub retries only while its present leader runs: {error}",
        account_binding(account)
    );
    tracing::warn!(cluster = link.name, "{message}");
    record_event(&members.0.hub, &subject(link), Severity::Warning, "AccountNotRevoked", &message).await;
}

fn subject(link: &Link) -> Value {
    json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": {"name": link.name, "uid": link.uid}})
}
