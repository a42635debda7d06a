//! The deadline of an answer that is not read.
//!
//! hyper does not poll a body while its client takes nothing, so a body cannot end itself. The task around it can: that of
//! the stream in HTTP/2, which is then reset, and that of the connection in HTTP/1.1, which is then closed.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_env::Clock;
use quorate_env::clock::Instant;

tokio::task_local! {
    static DUE: Cell<Option<Instant>>;
}

/// Sets or clears the deadline of the [`until_due`] that is being polled.
pub(super) fn set(due: Option<Instant>) {
    DUE.with(|own| own.set(due));
}

/// Runs `work`, and drops it at the deadline that it has last [`set`].
pub(super) async fn until_due(clock: Clock, mut work: impl Future<Output = ()> + Unpin) {
    // Most answers leave without waiting, and never need one.
    let mut timer: Option<(Instant, BoxFuture<'_, ()>)> = None;
    let watched = poll_fn(|context| {
        if work.poll_unpin(context).is_ready() {
            return Poll::Ready(());
        }
        let Some(due) = DUE.with(Cell::get) else { return Poll::Pending };
        timer.take_if(|(own, _)| *own != due);
        let (_, sleep) = timer.get_or_insert_with(|| (due, clock.sleep_until(due).boxed()));
        sleep.poll_unpin(context).map(|()| tracing::debug!("a client that does not read its answer is left"))
    });
    DUE.scope(Cell::new(None), watched).await;
}
