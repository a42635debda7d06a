//! A signed token in its compact form (RFC 7515), taken apart and not yet believed.
//!
//! This is all that reads a stranger's token before its signature is checked. The fuzz target `token` compiles this very
//! file, so it uses nothing else of the crate.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

/// Longer ones are refused unread; one with some hundreds of groups has a quarter of it.
pub const MAX_TOKEN_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub struct Jws<'a> {
    pub whole: &'a str,
    /// What the signature is of.
    pub signed: &'a str,
    pub(crate) signature: Vec<u8>,
    pub algorithm: String,
    /// Empty where the token names no key.
    pub key_id: String,
    pub claims: Map<String, Value>,
}

impl<'a> Jws<'a> {
    pub fn parse(whole: &'a str) -> Option<Self> {
        let object =
            |part: &str| serde_json::from_slice::<Map<String, Value>>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let (signed, signature) = whole.rsplit_once('.').filter(|_| whole.len() <= MAX_TOKEN_BYTES)?;
        let (header, claims) = signed.split_once('.')?;
        // No extension is understood, so none may be critical. Keys that a header brings or points to are never looked at.
        let header = object(header).filter(|header| !header.contains_key("crit"))?;
        Some(Self {
            whole,
            signed,
            signature: URL_SAFE_NO_PAD.decode(signature).ok()?,
            algorithm: header.get("alg")?.as_str()?.to_owned(),
            key_id: header.get("kid").map_or(Some(""), Value::as_str)?.to_owned(),
            claims: object(claims)?,
        })
    }

    /// A claim that is a string; empty if it is not.
    pub fn text(&self, claim: &str) -> &str {
        self.claims.get(claim).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn issuer(&self) -> &str {
        self.text("iss")
    }

    pub fn audiences(&self) -> Vec<String> {
        self.claims.get("aud").and_then(strings).unwrap_or_default()
    }
}

/// A list of strings, for which issuers also write one string or null.
pub fn strings(claim: &Value) -> Option<Vec<String>> {
    match claim {
        Value::Null => Some(Vec::new()),
        Value::String(one) => Some(vec![one.clone()]),
        other => other.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect(),
    }
}
