//! When a credential is valid, by its issuer's clock. Nothing here is verified: it only schedules and warns.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde_json::Value;

use crate::client::text;
use crate::cluster::Cluster;

/// On a Cluster: the validity of the certificate that its agent received last.
pub(crate) const VALIDITY_ANNOTATION: &str = "federation.quorate.io/agent-certificate-validity";

/// In seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) from: i64,
    pub(crate) until: i64,
}

impl Validity {
    /// Of a kubeconfig's user. `None` for a password, an opaque token or one that never expires.
    pub(crate) fn of_user(user: &Value) -> Option<Self> {
        match text(user, "/client-certificate-data") {
            "" => Self::of_token(text(user, "/token")),
            certificate => Self::of_certificate(&STANDARD.decode(certificate).ok()?),
        }
    }

    pub(crate) fn of_agent(cluster: &Cluster) -> Option<Self> {
        Self::parse(cluster.metadata.annotations.get(VALIDITY_ANNOTATION)?)
    }

    pub(crate) fn of_certificate(pem: &[u8]) -> Option<Self> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let validity = certificate.validity();
        Some(Self { from: validity.not_before.timestamp(), until: validity.not_after.timestamp() })
    }

    pub(crate) fn of_token(token: &str) -> Option<Self> {
        let claims = claims(token);
        Some(Self { from: claims["iat"].as_i64().unwrap_or_default(), until: claims["exp"].as_i64()? })
    }

    /// Reads what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let second = |time: &str| time.parse().ok().map(Timestamp::as_second);
        let (from, until) = text.split_once('/')?;
        Some(Self { from: second(from)?, until: second(until)? })
    }

    pub(crate) fn seconds(self) -> i64 {
        self.until.saturating_sub(self.from)
    }

    pub(crate) fn contains(self, time: Timestamp) -> bool {
        (self.from..=self.until).contains(&time.as_second())
    }

    pub(crate) fn expiry(self) -> Timestamp {
        timestamp(self.until)
    }
}

/// An interval as in ISO 8601.
impl fmt::Display for Validity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", timestamp(self.from), self.expiry())
    }
}

fn timestamp(second: i64) -> Timestamp {
    let second = second.clamp(0, Timestamp::MAX.as_second());
    Timestamp::from_second(second).unwrap_or(Timestamp::MAX)
}

/// The claims of a JSON Web Token, or null.
pub(crate) fn claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).and_then(|payload| URL_SAFE_NO_PAD.decode(payload).ok());
    payload.and_then(|payload| serde_json::from_slice(&payload).ok()).unwrap_or_default()
}
