//! What ends an open stream when its credentials or its rights end. `chain/deleted_nodes.rs` and `chain/revalidate.rs`
//! attach it to a request.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use quorate_apiserver_outbound::body::BoxError;
use quorate_apiserver_registry::core::node::revocation;
use quorate_env::{Clock, Scope};
use quorate_raft_store::{Change, Consistency, Store};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

/// The period grows by this for each stream, so a member makes 100 checks a second at most until [`PERIOD_MAX`].
const PERIOD_EACH: Duration = Duration::from_millis(10);
const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_mins(5);
/// Before the revocations are watched again, after their watch could not start or has ended.
const RETRY: Duration = Duration::from_secs(1);
pub(crate) const REVOKED: &str = "the credentials or the rights of this stream are no longer valid";

/// Among a stream's extensions: cancelled when the certificates of its node are revoked, or by its revalidation.
#[derive(Clone, Debug, Default)]
pub struct Revoked(pub CancellationToken);

/// One entry for each node that has started a watch since its last deletion.
#[derive(Debug, Default)]
pub(crate) struct NodeWatches(Mutex<BTreeMap<String, Revoked>>);

impl NodeWatches {
    pub(crate) fn start(store: &Store, clock: &Clock, scope: &Scope) -> Arc<Self> {
        let watches = Arc::new(Self::default());
        let (this, store, clock) = (Arc::clone(&watches), store.clone(), clock.clone());
        scope.spawn_until_cancelled("node-revocations", async move {
            loop {
                this.follow(&store).await;
                clock.sleep(RETRY).await;
            }
        });
        watches
    }

    pub(crate) fn of(&self, node: &str) -> Revoked {
        self.0.lock().entry(node.to_owned()).or_default().clone()
    }

    async fn follow(&self, store: &Store) {
        let range = revocation::revoked_range();
        let prefix = range.start.clone();
        let Ok((_, revision)) = store.get(prefix.clone(), Consistency::Local).await else { return };
        let Ok(mut watcher) = store.watch(range, revision) else { return };
        // Revocations until now were missed. Every client resumes its watch, and is checked again.
        for revoked in std::mem::take(&mut *self.0.lock()).into_values() {
            revoked.0.cancel();
        }
        while let Ok(batch) = watcher.next().await {
            for event in batch.events.iter().filter(|event| matches!(event.change, Change::Put(_))) {
                let node = String::from_utf8_lossy(event.key.get(prefix.len()..).unwrap_or_default());
                if let Some(revoked) = self.0.lock().remove(&*node) {
                    revoked.0.cancel();
                }
            }
        }
    }
}

/// Counts a member's revalidated streams: each task holds a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStreams(Arc<()>);

impl OpenStreams {
    pub(crate) fn period(&self) -> Duration {
        let count = u32::try_from(Arc::strong_count(&self.0) - 1).unwrap_or(u32::MAX);
        (PERIOD_EACH * count).clamp(PERIOD_MIN, PERIOD_MAX)
    }
}

/// Keeps a stream's task running. The request holds it first, then the response's body or the upgraded socket.
#[derive(Clone, Debug)]
pub(crate) struct Revalidation {
    pub(crate) revoked: CancellationToken,
    pub(crate) _task: Arc<DropGuard>,
}

/// Wakes the reader of a stream when that is revoked.
pub(crate) struct Revocation {
    revoked: Pin<Box<WaitForCancellationFutureOwned>>,
    _revalidation: Revalidation,
}

impl Revocation {
    pub(crate) fn new(revalidation: Revalidation) -> Self {
        Self { revoked: Box::pin(revalidation.revoked.clone().cancelled_owned()), _revalidation: revalidation }
    }

    pub(crate) fn poll_is_revoked(&mut self, context: &mut Context<'_>) -> bool {
        self.revoked.poll_unpin(context).is_ready()
    }
}

pub(crate) struct Revocable<B> {
    pub(crate) body: B,
    pub(crate) revocation: Revocation,
    /// A watch just ends, and its client resumes it. Anything else fails, so that a part is not taken for the whole.
    pub(crate) is_watch: bool,
}

impl<B: http_body::Body<Data = Bytes, Error = BoxError> + Unpin> http_body::Body for Revocable<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.revocation.poll_is_revoked(context) {
            return Poll::Ready((!self.is_watch).then(|| Err(REVOKED.into())));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
