//! The Secret with a member's kubeconfig: where its credential comes from, and how a new token is stored in it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::client::text;
use crate::cluster::{KUBECONFIG_KEY, NAMESPACE};
use crate::credentials::validity::{Validity, claims};
use crate::credentials::{self, EXCHANGE_ANNOTATION};
use crate::object::{self, Meta};

/// Names the ServiceAccount in the member whose token the hub has stored, and renews.
const ACCOUNT_ANNOTATION: &str = "federation.quorate.io/account";
/// An older token of that account. A member whose clock was wrong, or has been set back, refuses its newest one.
const SPARE_KEY: &str = "spare-token";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The user's, and never replaced.
    Kept,
    /// The user's, to be exchanged for an account.
    ToExchange,
    Account(String),
}

#[derive(PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) name: String,
    pub(super) resource_version: String,
    pub(super) origin: Origin,
    pub(super) validity: Option<Validity>,
    kubeconfig: String,
    /// Null if the kubeconfig is not acceptable; connecting says why.
    minified: Value,
    spare: Option<String>,
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Stored").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Stored {
    /// `None` if the Secret has no kubeconfig.
    pub(super) fn of(secret: &Value) -> Option<Self> {
        let (meta, data): (_, BTreeMap<String, String>) = (Meta::of(secret).ok()?, object::data(secret).ok()?);
        let value = |key: &str| String::from_utf8(STANDARD.decode(data.get(key)?).ok()?).ok();
        let kubeconfig = value(KUBECONFIG_KEY)?;
        let minified = credentials::minify(&kubeconfig, None).unwrap_or_default();
        let user = &minified["users"][0]["user"];
        let origin = match meta.annotations.get(ACCOUNT_ANNOTATION) {
            // The user may have put another credential in its place.
            Some(name) if claims(text(user, "/token"))["sub"] == subject(name) => Origin::Account(name.clone()),
            None if meta.annotation(EXCHANGE_ANNOTATION) == "true" => Origin::ToExchange,
            _ => Origin::Kept,
        };
        Some(Self {
            name: meta.name,
            resource_version: meta.resource_version,
            validity: Validity::of_user(user),
            spare: value(SPARE_KEY).filter(|_| matches!(origin, Origin::Account(_))),
            origin,
            kubeconfig,
            minified,
        })
    }

    pub(super) fn has_same_kubeconfig(&self, other: &Self) -> bool {
        self.kubeconfig == other.kubeconfig
    }

    pub(super) fn server(&self) -> &str {
        text(&self.minified, "/clusters/0/cluster/server").trim_end_matches('/')
    }

    /// Only then may the credential go to an address that the user has not named.
    pub(super) fn verifies_servers(&self) -> bool {
        let cluster = &self.minified["clusters"][0]["cluster"];
        cluster["certificate-authority-data"].is_string() && cluster["insecure-skip-tls-verify"] != true
    }

    pub(super) fn spare(&self) -> Option<&str> {
        self.spare.as_deref()
    }

    /// The kubeconfig for one of the member's servers, with another token if one is given.
    pub(super) fn kubeconfig(&self, server: &str, token: Option<&str>) -> String {
        if self.minified.is_null() || (server == self.server() && token.is_none()) {
            return self.kubeconfig.clone();
        }
        let mut changed = self.minified.clone();
        changed["clusters"][0]["cluster"]["server"] = json!(server);
        if let Some(token) = token {
            changed["users"][0]["user"] = json!({"token": token});
        }
        changed.to_string()
    }

    /// The merge patch that stores a new token. The spare stays while it has a quarter of that token's lifetime left.
    pub(super) fn patch(&self, account: &str, (token, new): (&str, Validity), used_spare: bool) -> Value {
        let is_lasting = |spare: &&str| {
            used_spare
                || Validity::of_token(spare).is_some_and(|old| old.until.saturating_sub(new.from) > new.seconds() / 4)
        };
        let current = text(&self.minified, "/users/0/user/token");
        let spare = self.spare().filter(is_lasting).or(matches!(self.origin, Origin::Account(_)).then_some(current));
        json!({
            "metadata": {
                "resourceVersion": self.resource_version,
                "annotations": {ACCOUNT_ANNOTATION: account, EXCHANGE_ANNOTATION: null},
            },
            "data": {
                KUBECONFIG_KEY: STANDARD.encode(self.kubeconfig(self.server(), Some(token))),
                SPARE_KEY: spare.map(|spare| STANDARD.encode(spare)),
            },
        })
    }
}

fn subject(account: &str) -> String {
    format!("system:serviceaccount:{NAMESPACE}:{account}")
}
