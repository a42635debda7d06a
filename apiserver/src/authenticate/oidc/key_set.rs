//! The keys that an issuer publishes, fetched when a token needs them: no start waits for an issuer.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::access::Kit;
use crate::authenticate::jws::Jws;
use crate::authenticate::keys::PublicKey;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Anybody can name an unknown key; the issuer is asked at most so often.
const REST: Duration = Duration::from_secs(1);
/// A key that its issuer has withdrawn is believed for so long, or while the issuer cannot be asked.
const FRESH: Duration = Duration::from_mins(10);
const MAX_DOCUMENT_BYTES: usize = 1 << 20;
/// A token that names no key is tried with each.
const MAX_KEYS: usize = 128;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) issuer: String,
    pub(super) discovery: String,
    /// In PEM; empty for those of the system.
    pub(super) authority: String,
}

impl Origin {
    pub(super) fn of(issuer: &str, authority: &str) -> Self {
        let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        Self { issuer: issuer.to_owned(), discovery, authority: authority.to_owned() }
    }
}

#[derive(Debug)]
pub(super) struct KeySet {
    pub(super) origin: Origin,
    keys: ArcSwap<Vec<PublicKey>>,
    /// Held while the issuer is asked.
    last: Mutex<Attempt>,
    kit: Kit,
}

#[derive(Debug, Default)]
struct Attempt {
    ended: Option<Instant>,
    failure: Option<String>,
}

impl KeySet {
    pub(super) fn new(origin: Origin, kit: &Kit) -> Result<Self, String> {
        kit.outbound.url(&origin.discovery, origin.authority.as_bytes()).map_err(|why| why.to_string())?;
        Ok(Self { origin, keys: ArcSwap::default(), last: Mutex::default(), kit: kit.clone() })
    }

    pub(super) async fn verify(&self, token: &Jws<'_>) -> Result<(), String> {
        let is_signed = || self.keys.load().iter().any(|key| key.has_signed(token));
        // Tokens of known keys do not wait for somebody else's question.
        if let Ok(mut last) = self.last.try_lock() {
            self.refresh(&mut last, FRESH).await;
        }
        if is_signed() {
            return Ok(());
        }
        let failure = {
            let mut last = self.last.lock().await;
            self.refresh(&mut last, REST).await;
            last.failure.clone()
        };
        if is_signed() {
            Ok(())
        } else {
            Err(failure.unwrap_or_else(|| "failed to verify id token signature".to_owned()))
        }
    }

    async fn refresh(&self, last: &mut Attempt, after: Duration) {
        let clock = &self.kit.env.clock;
        if last.ended.is_none_or(|ended| ended + after <= clock.now()) {
            let outcome = self.published().await.map(|keys| self.keys.store(Arc::new(keys)));
            let failure = outcome.err().map(|why| format!("fetching keys {why}"));
            if failure.is_some() && failure != last.failure {
                tracing::warn!(issuer = self.origin.issuer, failure, "the issuer's keys stay as they were");
            }
            *last = Attempt { ended: Some(clock.now()), failure };
        }
    }

    async fn published(&self) -> Result<Vec<PublicKey>, String> {
        let json = |body: Bytes| serde_json::from_slice::<Value>(&body).map_err(|why| why.to_string());
        let discovery = json(self.fetch(&self.origin.discovery, None).await?)?;
        if discovery["issuer"] != self.origin.issuer {
            return Err(format!("{} is about the issuer {}", self.origin.discovery, discovery["issuer"]));
        }
        let set = json(self.fetch(discovery["jwks_uri"].as_str().unwrap_or_default(), None).await?)?;
        let keys = set["keys"].as_array().ok_or("jwks_uri leads to no set of keys")?;
        Ok(keys.iter().filter_map(PublicKey::from_jwk).take(MAX_KEYS).collect())
    }

    /// A document from a server that the issuer's authority vouches for.
    pub(super) async fn fetch(&self, url: &str, bearer: Option<&str>) -> Result<Bytes, String> {
        if !url.starts_with("https://") {
            return Err(format!("{url:?} is no https URL"));
        }
        let client = self.kit.outbound.url_bearing(url, self.origin.authority.as_bytes(), bearer);
        let client = client.map_err(|why| why.to_string())?.bounded(MAX_DOCUMENT_BYTES);
        let reply = client.get(TIMEOUT).await.map_err(|why| why.to_string())?;
        if reply.code.is_success() { Ok(reply.body) } else { Err(format!("{url} answers {}", reply.code)) }
    }
}
