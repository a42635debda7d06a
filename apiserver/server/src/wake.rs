//! Keeps a future out of the polls that other parts of its task cause.

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Polls `rare` only when it has been woken itself, so that the task's other turns take none of its locks.
pub(crate) async fn when_woken(rare: impl Future<Output = ()>) {
    FuturesUnordered::from_iter([rare]).next().await;
}
