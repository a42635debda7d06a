//! The condition `CredentialValid` of a Cluster: whether the hub will still reach the member tomorrow. Pure.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::secret::Origin;
use crate::cluster::NAMESPACE;
use crate::credentials::validity::Validity;

/// How long before its expiry a credential that is not renewed is reported.
const WARN_SECONDS: i64 = 30 * 24 * 3600;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outlook {
    pub(super) holds: bool,
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// The Cluster's `status.credential`.
    pub(super) status: Value,
}

impl Outlook {
    /// `refusal` is what the member says if it refuses the credential now.
    pub(super) fn unless_refused(self, refusal: Option<&str>) -> Self {
        match refusal.filter(|_| self.holds) {
            Some(message) => Self { holds: false, reason: "Refused", message: message.to_owned(), ..self },
            None => self,
        }
    }
}

/// `failure` says why the last exchange or renewal failed.
pub(super) fn of_kubeconfig(
    cluster: &str,
    (origin, validity): (&Origin, Option<Validity>),
    failure: Option<&str>,
    now: Timestamp,
) -> Outlook {
    let join =
        format!("run `quorate federation join {cluster} --member-kubeconfig FILE` with an administrator's kubeconfig");
    let expires =
        validity.map_or("does not say when it expires".to_owned(), |it| format!("expires at {}", it.expiry()));
    let (holds, reason, message) = match (origin, failure) {
        (Origin::Account(name), None) => {
            (true, "Renewed", format!("the hub uses the ServiceAccount {NAMESPACE}/{name}, and renews its token"))
        }
        (Origin::Account(_), Some(why)) => {
            (false, "RenewalFailed", format!("the hub's token {expires}, and cannot be renewed: {why}; {join}"))
        }
        (Origin::ToExchange, None) => (true, "Exchanging", "the hub has yet to create its account".to_owned()),
        (Origin::ToExchange, Some(why)) => {
            (false, "ExchangeFailed", format!("the hub has failed to get an account of its own: {why}; {join}"))
        }
        (Origin::Kept, _) => {
            let kept = format!("the hub cannot renew the given credential, which {expires}");
            match urgency(validity, now) {
                Some(reason) => (false, reason, format!("{kept}; {join}")),
                None => (true, "Kept", kept),
            }
        }
    };
    let mut status = expiry_field(validity);
    if let Origin::Account(name) = origin {
        status["serviceAccount"] = json!(name);
    }
    Outlook { holds, reason, message, status }
}

/// An agent that has been away for long, or cannot store a new key, has not rotated its certificate.
pub(super) fn of_agent(cluster: &str, validity: Validity, now: Timestamp) -> Outlook {
    let status = expiry_field(Some(validity));
    let Some(reason) = urgency(Some(validity), now) else {
        return Outlook {
            holds: true,
            reason: "Renewed",
            message: "the agent rotates its certificate".to_owned(),
            status,
        };
    };
    let message = format!(
        "the agent has not rotated its certificate, which expires at {}; read its log, \
         or restart it with a token from `quorate federation token {cluster}`",
        validity.expiry()
    );
    Outlook { holds: false, reason, message, status }
}

fn urgency(validity: Option<Validity>, now: Timestamp) -> Option<&'static str> {
    match validity?.until.saturating_sub(now.as_second()) {
        ..0 => Some("Expired"),
        0..WARN_SECONDS => Some("Expiring"),
        _ => None,
    }
}

/// Null if it is unknown: server-side apply would turn an empty map into a null, which the schema refuses.
fn expiry_field(validity: Option<Validity>) -> Value {
    validity.map_or(Value::Null, |validity| json!({"expirationTimestamp": validity.expiry().to_string()}))
}
