//! Keeps work on large objects from delaying other requests.
//!
//! Tasks are not preempted, and one step on a large object takes hundreds of milliseconds. Its thread therefore hands its other
//! tasks to a new one first. The pool of work bounds how many such threads there are.

use std::future::poll_fn;

use futures::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Work that is charged this much takes several milliseconds.
pub(super) const HEAVY_BYTES: usize = 8 << 20;

/// Runs `work`, for which `charged` bytes of work are held.
pub(crate) fn run<T>(charged: usize, work: impl FnOnce() -> T) -> T {
    if charged >= HEAVY_BYTES && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// The same for each poll of a future, by what is charged at that time.
pub(crate) async fn poll<F: Future + Unpin>(charged: impl Fn() -> usize, mut work: F) -> F::Output {
    poll_fn(|context| run(charged(), || work.poll_unpin(context))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_beside_heavy_work() {
        let (scope, (finish, finished)) = (quorate_env::Scope::root("test"), tokio::sync::oneshot::channel());
        let within = scope.clone();
        scope.spawn("heavy", async move {
            let (send, receive) = std::sync::mpsc::sync_channel(1);
            within.spawn("light", async move { send.send(()).unwrap() });
            finish.send(run(HEAVY_BYTES, || receive.recv_timeout(std::time::Duration::from_secs(60)))).unwrap();
        });
        assert_eq!(finished.await.unwrap(), Ok(()));
    }
}
