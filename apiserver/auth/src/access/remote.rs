//! A webhook that answers reviews: of tokens, of access, or of images.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_apiserver_outbound::{Client, Fault};
use quorate_env::{Clock, KeyedSemaphore};
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use super::{Kit, drop_nulls};

/// Strangers can cause calls; more wait for their turn, within their time.
const MAX_CALLS: usize = 256;
const MAX_REPLY_BYTES: usize = 1 << 20;
/// Between attempts, while the webhook says that it is busy or broken, or drops the connection.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];

/// Why a review has no answer.
#[derive(Debug, thiserror::Error)]
pub enum Unanswered {
    /// The webhook's failure policy applies.
    #[error("{0}")]
    Failed(String),
    /// The webhook works, and was not asked. No failure policy applies, or a client could skip it by sending many requests.
    #[error("too many calls to the webhook are waiting; try again later")]
    QueueTimeout,
}

#[derive(Debug)]
pub struct Remote {
    client: Client,
    limit: Duration,
    pauses: [Duration; 2],
    calls: Semaphore,
    tenant_shares: KeyedSemaphore<{ MAX_CALLS / 2 }>,
    last_call_failed: AtomicBool,
    clock: Clock,
}

impl Remote {
    pub fn new(kubeconfig: &Path, limit: Duration, kit: &Kit) -> Result<Self, String> {
        let client = kit.outbound.kubeconfig(kubeconfig).map_err(|why| why.to_string())?.bounded(MAX_REPLY_BYTES);
        Ok(Self {
            client,
            limit,
            pauses: PAUSES,
            calls: Semaphore::new(MAX_CALLS),
            tenant_shares: KeyedSemaphore::new(),
            last_call_failed: AtomicBool::new(false),
            clock: kit.env.clock.clone(),
        })
    }

    pub fn pausing(self, first: Duration) -> Self {
        Self { pauses: [first, first * 3 / 2], ..self }
    }

    /// The status that it gives the review. A failure has the response's status code, or 503 if there is no valid response.
    pub(crate) async fn call(&self, review: String) -> Result<Value, Status> {
        self.status_of(async {
            let _turn = self.calls.acquire().await.map_err(Status::internal)?;
            self.post(review.into()).await
        })
        .await
    }

    async fn status_of(&self, response: impl Future<Output = Result<Bytes, Status>>) -> Result<Value, Status> {
        let answer = self.clock.timeout(self.limit, response).await;
        let body = answer.map_err(|_elapsed| Status::service_unavailable("context deadline exceeded"))??;
        let mut review: Map<String, Value> = serde_json::from_slice(&body)
            .map_err(|why| Status::service_unavailable(format!("the response is not a valid review: {why}")))?;
        let mut status = review.remove("status").unwrap_or_default();
        drop_nulls(&mut status);
        match status {
            Value::Null => Ok(Value::Object(Map::new())),
            Value::Object(_) => Ok(status),
            // serde would fill a struct from a list, and read `[true]` as a yes.
            _ => Err(Status::service_unavailable("the response is not a valid review: its status is not an object")),
        }
    }

    /// The status of the review, within the tenant's share of the calls. The wait does not shorten the webhook's time.
    pub async fn ask_for(&self, tenant: &str, review: String) -> Result<Value, Unanswered> {
        let turn = async { (self.tenant_shares.acquire(tenant).await, self.calls.acquire().await) };
        let Ok(_turn) = self.clock.timeout(self.limit / 2, turn).await else {
            return Err(if self.last_call_failed.load(Ordering::Relaxed) {
                Unanswered::Failed("context deadline exceeded".to_owned())
            } else {
                Unanswered::QueueTimeout
            });
        };

        let status = self.status_of(self.post(review.into())).await;
        self.last_call_failed.store(status.is_err(), Ordering::Relaxed);
        status.map_err(|failure| Unanswered::Failed(failure.message))
    }

    async fn post(&self, review: Bytes) -> Result<Bytes, Status> {
        let query = format!("timeout={:?}", self.limit);
        let mut pauses = self.pauses.into_iter();
        loop {
            let reply = self.client.post(&query, review.clone(), self.limit).await;
            let may_pass = match &reply {
                Ok(reply) => matches!(reply.code.as_u16(), 429 | 500..=502 | 504..),
                Err(error) => matches!(error.fault, Fault::Broken(_)),
            };
            match pauses.next().filter(|_| may_pass) {
                Some(pause) => self.clock.sleep(pause).await,
                None => return reply.map_err(|why| Status::service_unavailable(why.to_string()))?.success(),
            }
        }
    }
}
