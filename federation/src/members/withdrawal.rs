//! Withdraws the multi-cluster services from a cluster that has left, and revokes the hub's account there, also if the
//! cluster is unreachable at that moment.
//!
//! The Cluster and its Secret are gone by then, so only this leader's memory has a credential for the member.

use std::time::Duration;

use quorate_env::Backoff;
use serde_json::json;

use super::link::Link;
use super::{Members, account};
use crate::cluster::{API_VERSION, NAMESPACE};
use crate::credentials::REVOKED_REASON;
use crate::rest::{Error, Rest};
use crate::{cluster, services};

/// Longer than any `Retry-After` that is honoured.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long the hub keeps the credential of a cluster that has left.
const GIVE_UP_AFTER: Duration = Duration::from_secs(600);

/// `id` is the cluster's identity. If it joins again, under any name, its services stay.
pub(super) async fn run(members: &Members, link: &Link, id: &str, (member, account): (&Rest, Option<String>)) {
    let (clock, name) = (&member.env.clock, link.name.as_str());
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, member.env.random.clone());
    let deadline = members.now() + GIVE_UP_AFTER;
    let has_rejoined = || members.0.claims.lock().contains_key(id);
    while account.is_some() || !has_rejoined() {
        let is_last = members.now() >= deadline;
        let attempt = async {
            // Another cluster may answer at that address by now.
            if cluster::identity(member).await? != id {
                return Ok(());
            }
            let withdrawn = if has_rejoined() { Ok(()) } else { services::withdraw(member).await };
            // A cluster that leaves right after joining does not serve the kinds.
            let withdrawn = withdrawn.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) });
            if let Some(account) = account.as_ref().filter(|_| withdrawn.is_ok() || is_last) {
                revoke(members, link, member, account).await?;
            }
            withdrawn
        };
        let outcome = clock.timeout(ATTEMPT_TIMEOUT, Box::pin(attempt)).await;
        let Err(error) = outcome.unwrap_or_else(|elapsed| Err(Error::transport(&elapsed))) else { return };
        if is_last {
            return tracing::warn!(
                cluster = name,
                %error,
                account,
                "the cluster left while unreachable, and keeps its imports, node ports and the hub's account; \
                 join it and leave again, and delete the account's ClusterRoleBinding"
            );
        }
        tracing::info!(cluster = name, %error, "retrying to withdraw from a cluster that has left");
        clock.sleep(backoff.next_delay()).await;
    }
}

/// `quorate federation leave` waits for the Event.
async fn revoke(members: &Members, link: &Link, member: &Rest, account: &str) -> Result<(), Error> {
    if account::revoke(member, account).await? {
        let cluster =
            json!({"apiVersion": API_VERSION, "kind": "Cluster", "metadata": {"name": link.name, "uid": link.uid}});
        let message = format!("the hub has revoked its ServiceAccount {NAMESPACE}/{account} in the member");
        members.0.hub.event(&cluster, "Normal", REVOKED_REASON, &message).await;
    }
    Ok(())
}
