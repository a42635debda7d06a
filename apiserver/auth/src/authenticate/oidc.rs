//! Tokens of an OpenID Connect issuer: signed by a key that it publishes, in their time, made out to this cluster.

mod key_set;
mod mapping;

use std::sync::Arc;

use jiff::Timestamp;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::jws::Jws;
use serde::Deserialize;
use serde_json::Value;

use super::common;
use crate::access::{Kit, require};
use crate::authorize::rule::quoted_list;
use key_set::{KeySet, Origin};
use mapping::Mapping;

/// An issuer's clock may be so far ahead.
const AHEAD_SECONDS: f64 = 60.0;

/// An item of `jwt`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Written {
    issuer: WrittenIssuer,
    claim_validation_rules: Vec<mapping::WrittenRule>,
    claim_mappings: mapping::Written,
    user_validation_rules: Vec<mapping::WrittenRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct WrittenIssuer {
    url: String,
    #[serde(rename = "discoveryURL")]
    discovery_url: String,
    certificate_authority: String,
    audiences: Vec<String>,
    audience_match_policy: String,
}

#[derive(Debug)]
pub(super) struct Issuer {
    keys: Arc<KeySet>,
    audiences: Vec<String>,
    algorithms: Vec<String>,
    mapping: Mapping,
    kit: Kit,
}

impl Issuer {
    /// Keys that were fetched `before` are kept: a change of the file locks nobody out while the issuer is away.
    pub(super) fn new(written: Written, algorithms: &[String], before: &[Self], kit: &Kit) -> Result<Self, String> {
        let WrittenIssuer { url, discovery_url, certificate_authority, audiences, audience_match_policy } =
            written.issuer;
        plain_https(&url, "issuer.url")?;
        let mut origin = Origin::of(&url, &certificate_authority);
        if !discovery_url.is_empty() {
            plain_https(&discovery_url, "issuer.discoveryURL")?;
            origin.discovery = discovery_url;
        }
        require(!audiences.is_empty() && !audiences.contains(&String::new()), "issuer.audiences", "Required value")?;
        let is_clear =
            audience_match_policy == "MatchAny" || (audience_match_policy.is_empty() && audiences.len() == 1);
        require(is_clear, "issuer.audienceMatchPolicy", "must be MatchAny, which a single audience need not say")?;
        let keys = match before.iter().find(|old| old.keys.origin == origin) {
            Some(old) => Arc::clone(&old.keys),
            None => Arc::new(KeySet::new(origin, kit).map_err(|why| format!("issuer: {why}"))?),
        };
        let mapping =
            Mapping::new(written.claim_mappings, written.claim_validation_rules, written.user_validation_rules)?;
        Ok(Self { keys, audiences, algorithms: algorithms.to_vec(), mapping, kit: kit.clone() })
    }

    pub(super) fn url(&self) -> &str {
        &self.keys.origin.issuer
    }

    pub(super) async fn identify(&self, token: Jws<'_>) -> Result<Identity, String> {
        self.verify(&token, &self.keys).await.map_err(|why| format!("verify token: {why}"))?;
        let mut claims = Value::Object(token.claims);
        if let Some(name) = self.mapping.groups_claim().filter(|name| claims.get(name).is_none()) {
            let found = self.distributed(&claims, name).await;
            claims[name] = found.map_err(|why| format!("could not expand distributed claims: {why}"))?;
        }
        self.mapping.apply(&claims)
    }

    async fn verify(&self, token: &Jws<'_>, keys: &Arc<KeySet>) -> Result<(), String> {
        let now = self.kit.env.clock.wall().duration_since(Timestamp::UNIX_EPOCH).as_secs_f64();
        time(token, "iat")?;
        if !time(token, "exp")?.is_some_and(|end| end >= now) {
            return Err("oidc: token is expired".to_owned());
        }
        if time(token, "nbf")?.is_some_and(|begin| begin > now + AHEAD_SECONDS) {
            return Err("oidc: current time before the nbf (not before) time".to_owned());
        }
        if !self.algorithms.contains(&token.algorithm) {
            let (expected, got) = (quoted_list(&self.algorithms), &token.algorithm);
            return Err(format!("oidc: id token signed with unsupported algorithm, expected {expected} got {got:?}"));
        }
        keys.verify(token).await.map_err(|why| format!("failed to verify signature: {why}"))?;
        if common(&self.audiences, &token.audiences()).is_empty() {
            let expected = match &self.audiences[..] {
                [one] => format!("{one:?}"),
                many => format!("in {}", quoted_list(many)),
            };
            return Err(format!("oidc: expected audience {expected} got {}", quoted_list(&token.audiences())));
        }
        Ok(())
    }

    /// A claim too long for the token, which says where another token with it is had; null if it says nothing.
    async fn distributed(&self, claims: &Value, name: &str) -> Result<Value, String> {
        let Some(source) = claims["_claim_names"][name].as_str() else { return Ok(Value::Null) };
        let source = claims["_claim_sources"].get(source).ok_or("the token lacks the source that it names")?;
        let Some(endpoint) = source["endpoint"].as_str() else { return Ok(Value::Null) };
        let body = self.keys.fetch(endpoint, source["access_token"].as_str()).await?;
        let text = String::from_utf8_lossy(&body);
        let mut token = Jws::parse(text.trim()).ok_or("the source answers no token")?;
        if token.issuer() == self.url() {
            self.verify(&token, &self.keys).await?;
        } else {
            let keys = KeySet::new(Origin::of(token.issuer(), &self.keys.origin.authority), &self.kit)?;
            self.verify(&token, &Arc::new(keys)).await?;
        }
        token.claims.remove(name).ok_or_else(|| format!("the source's token lacks the claim {name}"))
    }
}

/// Some issuers write the seconds as a text. What cannot be read must not count as absent, or as for ever.
fn time(token: &Jws<'_>, claim: &str) -> Result<Option<f64>, String> {
    let Some(written) = token.claims.get(claim).filter(|written| !written.is_null()) else { return Ok(None) };
    let seconds = written.as_f64().or_else(|| serde_json::from_str(written.as_str()?).ok());
    seconds.map(Some).ok_or_else(|| format!("oidc: failed to unmarshal claims: {claim} is not a number"))
}

fn plain_https(url: &str, field: &str) -> Result<(), String> {
    let host = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    let is_plain = host.is_some_and(|host| !host.contains('@')) && !url.contains(['?', '#']);
    require(is_plain, field, "must be an https URL without user, query and fragment")
}
