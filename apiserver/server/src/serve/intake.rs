//! Reads a connection no faster than its requests start.
//!
//! HTTP/2 spawns a task for each stream as soon as it is read. When more arrive than the processors can even refuse, these
//! tasks fill the runtime's run queue, and every heartbeat waits behind them. So the excess stays in the client's socket,
//! and connections take turns.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;

/// A connection is not read while so many of its requests wait for their first turn on a thread.
const UNSTARTED_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Intake {
    unstarted: AtomicUsize,
    reader: AtomicWaker,
}

struct Unstarted(Arc<Intake>);

impl Intake {
    /// Counts the request until it is first polled, or dropped.
    pub(super) fn admit<F: Future>(self: &Arc<Self>, request: F) -> impl Future<Output = F::Output> + use<F> {
        self.unstarted.fetch_add(1, Ordering::SeqCst);
        let unstarted = Unstarted(Arc::clone(self));
        async move {
            drop(unstarted);
            request.await
        }
    }

    pub(super) fn poll_open(&self, context: &Context<'_>) -> Poll<()> {
        let is_open = || self.unstarted.load(Ordering::SeqCst) < UNSTARTED_MAX;
        if is_open() {
            return Poll::Ready(());
        }
        self.reader.register(context.waker());
        if is_open() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Unstarted {
    fn drop(&mut self) {
        if self.0.unstarted.fetch_sub(1, Ordering::SeqCst) == UNSTARTED_MAX {
            self.0.reader.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_read_again_once_a_request_has_started() {
        let intake = Arc::new(Intake::default());
        let open = || std::future::poll_fn(|context| intake.poll_open(context));
        let mut requests: Vec<_> = (0..UNSTARTED_MAX).map(|_| intake.admit(std::future::pending::<()>())).collect();
        assert!(open().now_or_never().is_none());
        tokio::select! {
            biased;
            () = open() => {}
            () = requests.remove(0) => panic!("the request never ends"),
        }
    }
}
