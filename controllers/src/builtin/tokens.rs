//! A Secret that asks for the token of a service account gets one, and goes with that account.

use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ObjectReference;
use quorate_api::name::ObjectKey;
use serde_json::json;

use crate::control_loop::{Controller, Pass, PassError};
use crate::informer::{Cache, Change};
use crate::kind::Kind;
use crate::objects::{Projected, ServiceAccount, TokenSecret};
use crate::plan::{Action, Delete, Plan, Target};
use crate::settings::{Settings, Sign, Wanted};

const NAME: &str = "kubernetes.io/service-account.name";
const UID: &str = "kubernetes.io/service-account.uid";

/// Keys are Secrets.
pub(crate) struct Tokens {
    sign: Sign,
    authority: ByteString,
}

impl Tokens {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self { sign: Arc::clone(&settings.sign_token), authority: ByteString(settings.cluster_ca_pem.clone().into()) }
    }

    fn plan(&self, secret: &TokenSecret, account: Option<&ServiceAccount>) -> Result<Vec<Action>, PassError> {
        let (namespace, name) = (secret.namespace(), annotation(secret, NAME));
        let target = Target::namespaced(Kind::Secret.resource(), namespace, secret.name());
        let of_account = Target::namespaced(Kind::ServiceAccount.resource(), namespace, name);
        let delete = Action::Delete(Delete::of(target.clone(), Some(secret.uid().to_owned())));
        let Some(uid) = account.map(Projected::uid) else {
            // What is no name is no account's, and would lead elsewhere in a path.
            let may_exist = quorate_api::validate::dns1123_subdomain(name).is_empty();
            return Ok(may_exist
                .then_some(Action::ConfirmAbsent { target: of_account })
                .into_iter()
                .chain([delete])
                .collect());
        };
        let confirm = Action::ConfirmOwner { target: of_account, uid: uid.to_owned() };
        if !["", uid].contains(&annotation(secret, UID)) {
            return Ok(vec![confirm, delete]);
        }
        let has = &secret.data;
        if has.has_token && has.has_namespace && has.authority.as_ref() == Some(&self.authority) {
            return Ok(Vec::new());
        }
        let mut data = json!({"ca.crt": self.authority, "namespace": ByteString(namespace.into())});
        if !has.has_token {
            let token = (self.sign)(&Wanted { namespace, secret: secret.name(), account: name, uid })
                .map_err(PassError::new)?;
            data["token"] = json!(ByteString(token.into()));
        }
        // By the version, so that a pass over a stale cache replaces no token that somebody has read.
        let metadata = json!({"resourceVersion": secret.resource_version(), "annotations": {UID: uid}});
        Ok(vec![confirm, Action::merge(target, json!({"metadata": metadata, "data": data}))])
    }
}

fn annotation<'a>(secret: &'a TokenSecret, key: &str) -> &'a str {
    secret.annotations().get(key).map_or("", String::as_str)
}

/// Accounts no longer list a Secret that is gone.
fn unlist(cache: &Cache, namespace: &str, secret: &str) -> Vec<Action> {
    let listing =
        cache.service_accounts.select(namespace, |account| account.secrets.iter().any(|own| own.name == secret));
    let patch = json!({"secrets": [{"name": secret, "$patch": "delete"}]});
    let target = |name: &str| Target::namespaced(Kind::ServiceAccount.resource(), namespace, name);
    listing.iter().map(|account| Action::strategic(target(account.name()), patch.clone())).collect()
}

impl Controller for Tokens {
    fn name(&self) -> &'static str {
        "serviceaccount_tokens_secret"
    }

    fn account(&self) -> &'static str {
        "token-controller"
    }

    fn subject(&self, cache: &Cache, key: &ObjectKey) -> Option<ObjectReference> {
        cache.reference(Kind::TokenSecret, key)
    }

    fn wakes(&self, cache: &Cache, change: &Change) -> Vec<ObjectKey> {
        match change {
            Change::TokenSecret(delta) => vec![delta.key.clone()],
            Change::ServiceAccount(delta) => {
                let namespace = delta.key.namespace.as_deref().unwrap_or_default();
                let own = cache.token_secrets.select(namespace, |secret| annotation(secret, NAME) == delta.key.name);
                own.iter().map(|secret| secret.key()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn pass(&self, Pass { cache, .. }: Pass, key: ObjectKey) -> BoxFuture<'_, Result<Plan, PassError>> {
        let namespace = key.namespace.as_deref().unwrap_or_default();
        let actions = match cache.token_secrets.get(&key) {
            Some(secret) if secret.kind != TokenSecret::TYPE || secret.is_deleting() => Ok(Vec::new()),
            Some(secret) => {
                self.plan(&secret, cache.service_accounts.find(namespace, annotation(&secret, NAME)).as_deref())
            }
            None => Ok(unlist(&cache, namespace, &key.name)),
        };
        Box::pin(std::future::ready(actions.map(Plan::of)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn planned(data: &Value, account: Option<&str>) -> Vec<Action> {
        let tokens = Tokens { sign: Arc::new(|of| Ok(of.uid.to_owned())), authority: ByteString(b"PEM".into()) };
        let metadata = json!({"name": "s", "namespace": "a", "annotations": {NAME: "robot", UID: "u"}});
        let account: Option<ServiceAccount> = account.map(|uid| from_value(json!({"metadata": {"uid": uid}})).unwrap());
        tokens.plan(&from_value(json!({"metadata": metadata, "data": data})).unwrap(), account.as_ref()).unwrap()
    }

    #[test]
    fn filled_once_and_deleted_with_the_account() {
        let full = json!({"ca.crt": "UEVN", "namespace": "YQ==", "token": "dQ=="});
        let written = |data: Value| match planned(&data, Some("u")).pop() {
            Some(Action::Patch(patch)) => patch.body["data"].clone(),
            other => panic!("{other:?}"),
        };
        assert_eq!(written(json!({})), full);
        assert_eq!(written(json!({"token": "eA=="})), json!({"ca.crt": "UEVN", "namespace": "YQ=="}));
        assert_eq!(planned(&full, Some("u")), []);
        assert!(matches!(planned(&full, None)[..], [Action::ConfirmAbsent { .. }, Action::Delete(_)]));
        assert!(matches!(planned(&full, Some("v"))[..], [Action::ConfirmOwner { .. }, Action::Delete(_)]));
    }
}
