//! Runs the streams of an HTTP/2 connection in the connection's own task.
//!
//! A task for each stream costs a spawn, and contends for the connection's lock from another thread. Here the answers of one
//! commit are also ready together, and leave in one write.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;

/// The streams that hyper has accepted since the last poll. The connection's limit of streams bounds them.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        // A stream that panics is reset, and the others go on.
        self.0.lock().push(AssertUnwindSafe(stream).catch_unwind().map(drop).boxed());
    }
}

impl Streams {
    /// Polls `connection`, which must be the only caller of this executor, and its streams until the connection ends.
    pub(crate) async fn drive<T>(&self, connection: impl Future<Output = T>) -> T {
        let (mut connection, mut running) = (std::pin::pin!(connection), FuturesUnordered::new());
        std::future::poll_fn(|context| {
            let ended = connection.as_mut().poll(context);
            running.extend(self.0.lock().drain(..));
            while running.poll_next_unpin(context) == Poll::Ready(Some(())) {}
            ended
        })
        .await
    }
}
