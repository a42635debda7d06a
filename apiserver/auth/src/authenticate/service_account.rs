//! Service-account tokens are good while the account, and the pod, secret or node they were made for, live.

use std::sync::Arc;

use quorate_api::status::Status;
use quorate_api::time::Time;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::jws::Jws;
use quorate_apiserver_storage::{Home, Storage, stored_status};
use quorate_raft_store::Consistency;
use serde::Deserialize;
use serde_json::Value;

use super::jwt::{self, Bound, Reference};
use super::token_keys::TokenKeys;
use super::{Authenticator, Loopback, Proof, Refusal, common, legacy};
use crate::access::{AccessError, Kit, ServiceAccounts};
use crate::authorize::rule::quoted_list;

/// Clocks may differ by so much; and for so long a deleted object's tokens are good, so that a pod can end in order.
const LEEWAY_SECONDS: i64 = 60;
const EXTRA: &str = "authentication.kubernetes.io/";

#[derive(Debug)]
pub struct ServiceAccountTokens {
    pub keys: Arc<TokenKeys>,
    issuers: Vec<String>,
}

impl ServiceAccountTokens {
    pub(super) fn start(
        pki: &Pki,
        settings: &ServiceAccounts,
        storage: &Storage,
        kit: &Kit,
    ) -> Result<Self, AccessError> {
        let keys = Arc::new(TokenKeys::open(pki, settings, storage.store().status().name)?);
        kit.scope.spawn_until_cancelled("token-keys", Arc::clone(&keys).follow(storage.clone(), kit.env.clone()));
        Ok(Self { keys, issuers: settings.issuers() })
    }

    pub(super) fn issues_as(&self, issuer: &str) -> bool {
        issuer == legacy::ISSUER || self.issuers.iter().any(|own| own == issuer)
    }

    pub(super) async fn identify(
        &self,
        authenticator: &Authenticator,
        loopback: &dyn Loopback,
        token: &Jws<'_>,
        wanted: &[String],
    ) -> Result<Proof, Refusal> {
        self.keys.confirm(&authenticator.storage).await?;
        if !self.keys.accepted().any(|key| key.is_named_by(token)) {
            self.keys.can_refuse(&token.key_id)?;
            return Err(Refusal::because("invalid signature, no keys found"));
        }
        if !self.keys.accepted().any(|key| key.has_signed(token)) {
            return Err(Refusal::because("invalid signature"));
        }
        let named = token.audiences();
        let found = if named.is_empty() { authenticator.audiences() } else { &named };
        let audiences = common(found, wanted);
        if audiences.is_empty() {
            let (found, wanted) = (quoted_list(found), quoted_list(wanted));
            return Err(Refusal::because(format!(
                "token audiences {found} is invalid for the target audiences {wanted}"
            )));
        }
        // This member may be behind, so only the leader's word refuses.
        let proof = match judge(authenticator, loopback, token, Consistency::Local).await {
            Err(Refusal::Invalid(_)) => judge(authenticator, loopback, token, Consistency::Linearizable).await,
            outcome => outcome,
        };
        Ok(Proof { audiences, ..proof? })
    }
}

async fn judge(
    authenticator: &Authenticator,
    loopback: &dyn Loopback,
    token: &Jws<'_>,
    consistency: Consistency,
) -> Result<Proof, Refusal> {
    if token.issuer() == legacy::ISSUER {
        return legacy::judge(authenticator, loopback, token, consistency).await;
    }
    let now = authenticator.kit.env.clock.wall().as_second();
    let bound = in_force(token, now).map_err(Refusal::because)?;
    let (namespace, account) = (bound.namespace.as_str(), &bound.serviceaccount);
    let Reference { name, uid } = account;
    match life(authenticator, "serviceaccounts", namespace, account, consistency).await? {
        Life::Alive => Ok(()),
        Life::Gone => Err(format!("serviceaccounts {name:?} not found")),
        Life::Deleted => Err(format!("service account {namespace}/{name} has been deleted")),
        Life::Replaced(by) => Err(format!("service account UID ({by}) does not match claim ({uid})")),
    }
    .map_err(Refusal::because)?;
    // A pod's token names its node, and does not depend on it.
    let node = bound.node.as_ref().filter(|_| bound.pod.is_none());
    for (kind, namespace, object) in
        [("secret", namespace, bound.secret.as_ref()), ("pod", namespace, bound.pod.as_ref()), ("node", "", node)]
    {
        let Some(object) = object else { continue };
        require_alive(kind, object, life(authenticator, &format!("{kind}s"), namespace, object, consistency).await?)?;
    }
    let mut proof = Proof { identity: identity(&bound, token.text("jti")), ..Proof::default() };
    if let Some(overdue) = bound.warnafter.map(|due| now.saturating_sub(due)).filter(|seconds| *seconds > 0) {
        let note = format!("subject: {}, seconds after warning threshold: {overdue}", proof.identity.user);
        proof.annotations.push(("authentication.k8s.io/stale-token", note));
        authenticator.kit.metrics.stale_tokens.inc();
    }
    Ok(proof)
}

/// What the token is bound to, if its time has come and is not over.
fn in_force(token: &Jws<'_>, now: i64) -> Result<Bound, &'static str> {
    let time = |claim: &str| token.claims.get(claim).and_then(Value::as_i64);
    if time("nbf") > Some(now + LEEWAY_SECONDS) {
        return Err("service account token is not valid yet");
    }
    if time("exp") < Some(now - LEEWAY_SECONDS) {
        return Err("service account token has expired");
    }
    if time("iat") > Some(now + LEEWAY_SECONDS) {
        return Err("service account token is issued in the future");
    }
    let bound = token.claims.get(jwt::PRIVATE).and_then(|claims| Bound::deserialize(claims).ok());
    bound.ok_or("service account token claims could not be validated")
}

fn require_alive(kind: &str, Reference { uid, .. }: &Reference, life: Life) -> Result<(), Refusal> {
    match life {
        Life::Alive => Ok(()),
        Life::Gone | Life::Deleted => Err(Refusal::because("service account token has been invalidated")),
        Life::Replaced(by) => {
            Err(Refusal::because(format!("{kind} UID ({by}) does not match service account {kind} ref claim ({uid})")))
        }
    }
}

enum Life {
    Alive,
    Gone,
    /// For longer than the leeway.
    Deleted,
    /// By an object of its name with this uid.
    Replaced(String),
}

async fn life(
    authenticator: &Authenticator,
    plural: &str,
    namespace: &str,
    object: &Reference,
    consistency: Consistency,
) -> Result<Life, Status> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        uid: String,
        deletion_timestamp: Option<Time>,
    }
    let found = authenticator.storage.get(&Home::new("", plural), namespace, &object.name, consistency).await?;
    let Some(stored) = found else { return Ok(Life::Gone) };
    let Metadata { uid, deletion_timestamp } = stored.metadata_as().map_err(stored_status)?;
    let long_ago = authenticator.kit.env.clock.wall().as_second() - LEEWAY_SECONDS;
    Ok(match deletion_timestamp {
        _ if uid != object.uid => Life::Replaced(uid),
        Some(deleted) if deleted.timestamp().as_second() < long_ago => Life::Deleted,
        _ => Life::Alive,
    })
}

fn identity(bound: &Bound, id: &str) -> Identity {
    let account = &bound.serviceaccount;
    let mut identity = Identity::service_account(&bound.namespace, &account.name);
    identity.uid.clone_from(&account.uid);
    let mut extra = |key: &str, value: &str| {
        if !value.is_empty() {
            identity.extra.insert(format!("{EXTRA}{key}"), vec![value.to_owned()]);
        }
    };
    if !id.is_empty() {
        extra("credential-id", &format!("JTI={id}"));
    }
    if let Some(pod) = &bound.pod {
        extra("pod-name", &pod.name);
        extra("pod-uid", &pod.uid);
    }
    if let Some(node) = &bound.node {
        extra("node-name", &node.name);
        extra("node-uid", &node.uid);
    }
    identity
}
