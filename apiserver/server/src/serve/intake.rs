//! Reads a connection no faster than its requests start.
//!
//! HTTP/2 spawns a task for each stream as soon as it is read. When more arrive than the processors can even refuse, these
//! tasks fill the runtime's run queue, and every heartbeat waits behind them. So the excess stays in the client's socket,
//! and a connection whose requests are being shed is read only in its turn at the [`Turnstile`].

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use tokio::sync::Notify;

use crate::fairness::Turnstile;

/// A connection is not read while so many of its requests wait for their first turn on a thread.
const UNSTARTED_MAX: usize = 4;
/// How long after its last 429 a connection takes turns.
const PACED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Intake {
    unstarted: AtomicUsize,
    reader: AtomicWaker,
    paced_until: Mutex<Option<Instant>>,
    is_exempt: AtomicBool,
    has_turn: AtomicBool,
    wants_turn: Notify,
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

    /// From now on the connection is read only while [`Self::take_turns`] runs.
    pub(super) fn pace(&self, now: Instant) {
        *self.paced_until.lock() = Some(now + PACED_FOR);
    }

    /// A connection that has carried a Lease or an administrator's request takes no turns.
    pub(super) fn exempt(&self) {
        if !self.is_exempt.swap(true, Ordering::SeqCst) {
            self.reader.wake();
        }
    }

    /// Holds the turns apart from the reader, so that a connection which stops reading keeps none.
    pub(super) async fn take_turns(&self, turnstile: &Turnstile, clock: &Clock) -> Infallible {
        loop {
            self.wants_turn.notified().await;
            let _turn = turnstile.enter(clock).await;
            self.paced_until.lock().take_if(|until| *until <= clock.now());
            self.has_turn.store(true, Ordering::SeqCst);
            self.reader.wake();
            // The requests that were just read come first.
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn poll_open(&self, context: &Context<'_>) -> Poll<()> {
        if self.try_open() {
            return Poll::Ready(());
        }
        self.reader.register(context.waker());
        if self.try_open() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn try_open(&self) -> bool {
        if self.unstarted.load(Ordering::SeqCst) >= UNSTARTED_MAX {
            return false;
        }
        let is_open = self.is_exempt.load(Ordering::SeqCst)
            || self.paced_until.lock().is_none()
            || self.has_turn.load(Ordering::SeqCst);
        if !is_open {
            self.wants_turn.notify_one();
        }
        is_open
    }

    /// Ends the turn. A read that finds nothing keeps it, so an idle connection asks for no more.
    pub(super) fn note_read(&self) {
        self.has_turn.store(false, Ordering::SeqCst);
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

    #[tokio::test]
    async fn a_connection_that_carries_a_lease_takes_no_turns() {
        let intake = Intake::default();
        let is_open = || std::future::poll_fn(|context| intake.poll_open(context)).now_or_never().is_some();
        intake.pace(Clock::real().now());
        assert!(!is_open());
        intake.exempt();
        assert!(is_open());
        intake.pace(Clock::real().now());
        assert!(is_open());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_was_shed_waits_for_its_turn_until_it_has_calmed_down() {
        let (intake, turnstile, clock) = (Intake::default(), Turnstile::default(), Clock::real());
        let open = || std::future::poll_fn(|context| intake.poll_open(context));
        let read = async {
            let others = [turnstile.enter(&clock).await, turnstile.enter(&clock).await];
            assert!(open().now_or_never().is_some());
            intake.pace(clock.now());
            assert!(clock.timeout(PACED_FOR / 2, open()).await.is_err());
            drop(others);
            open().await;
            clock.sleep(PACED_FOR).await;
            intake.note_read();
            assert!(open().now_or_never().is_none());
            open().await;
            intake.note_read();
            assert!(open().now_or_never().is_some());
        };
        tokio::select! {
            () = read => {}
            never = intake.take_turns(&turnstile, &clock) => match never {},
        }
    }
}
