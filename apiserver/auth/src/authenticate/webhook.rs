//! Tokens that nobody here knows are shown to a webhook, as a TokenReview.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::status::Status;
use quorate_apiserver_pki::identity::Identity;
use quorate_env::Clock;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::OnceCell;

use super::{Proof, Refusal, common};
use crate::access::expiring::{self, Expiring, Key};
use crate::access::remote::Remote;
use crate::access::{AccessError, Kit, TokenWebhook};

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Webhook {
    remote: Remote,
    settings: TokenWebhook,
    /// Apart, so that a flood of bad tokens pushes no good one out.
    accepted: Expiring<Answer>,
    refused: Expiring<Answer>,
    pending: Pending,
    clock: Clock,
}

/// Reviews under way, whose outcome all share who bring the same token. If the one who asks hangs up, the next asks.
type Pending = Mutex<BTreeMap<Key, Arc<OnceCell<Result<Answer, String>>>>>;

/// The first request to end, however it does, takes the review off the list: so requests bound that.
struct Waiting<'a>(&'a Pending, Key);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    authenticated: bool,
    user: User,
    audiences: Vec<String>,
    error: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
}

impl Webhook {
    pub(super) fn new(settings: &TokenWebhook, kit: &Kit) -> Result<Self, AccessError> {
        let file = &settings.kubeconfig;
        Ok(Self {
            remote: Remote::new(file, TIMEOUT, kit).map_err(|why| AccessError::in_file(file, why))?,
            settings: settings.clone(),
            accepted: Expiring::default(),
            refused: Expiring::default(),
            pending: Pending::default(),
            clock: kit.env.clock.clone(),
        })
    }

    /// A webhook that names no audience means `implied`. One that cannot answer leaves the token [`Refusal::Unchecked`].
    pub(super) async fn identify(&self, token: &str, wanted: &[String], implied: &[String]) -> Result<Proof, Refusal> {
        let Answer { authenticated, user, audiences, error } =
            self.ask(token, wanted).await.map_err(Status::service_unavailable)?;
        let audiences = common(wanted, if audiences.is_empty() { implied } else { &audiences });
        if !authenticated || audiences.is_empty() || user.username.is_empty() {
            return Err(Refusal::Invalid(if error.is_empty() { Vec::new() } else { vec![error] }));
        }
        let identity = Identity { user: user.username, uid: user.uid, groups: user.groups, extra: user.extra };
        Ok(Proof { identity, audiences, ..Proof::default() })
    }

    async fn ask(&self, token: &str, audiences: &[String]) -> Result<Answer, String> {
        let review = json!({
            "apiVersion": format!("authentication.k8s.io/{}", self.settings.version), "kind": "TokenReview",
            "metadata": {}, "spec": {"token": token, "audiences": audiences}, "status": {"user": {}},
        })
        .to_string();
        let (key, now) = (expiring::key(&review), self.clock.now());
        if let Some(known) = self.accepted.get(&key, now).or_else(|| self.refused.get(&key, now)) {
            return Ok(known);
        }
        let outcome = Arc::clone(self.pending.lock().entry(key).or_default());
        let _waiting = Waiting(&self.pending, key);
        outcome.get_or_init(|| self.ask_anew(key, review)).await.clone()
    }

    async fn ask_anew(&self, key: Key, review: String) -> Result<Answer, String> {
        let now = self.clock.now();
        let status = match self.remote.call(review).await {
            Ok(status) => status,
            Err(failure) if matches!(failure.code, 429 | 500..) => return Err(failure.message),
            // Some webhooks refuse a token by the status code alone.
            Err(failure) => return Ok(Answer { error: failure.message, ..Answer::default() }),
        };

        let answer: Answer = serde_json::from_value(status).map_err(|why| why.to_string())?;
        if answer.error.is_empty() {
            let known = if answer.authenticated { &self.accepted } else { &self.refused };
            known.put(key, answer.clone(), now + self.settings.cache_ttl);
        }
        Ok(answer)
    }
}
