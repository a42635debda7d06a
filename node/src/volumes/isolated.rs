//! File-system calls that may never return, because they reach a volume whose disk or server is dead.
//!
//! They do not use [`quorate_env::blocking`]: its threads serve the whole agent, and one dead server would take them all.
//! Calls with the same key run one at a time, so retries pile up no threads and never overlap a call that was abandoned.

use std::io::{Error, ErrorKind};
use std::time::Duration;

use quorate_env::{Clock, KeyedSemaphore};
use tokio::sync::{Semaphore, oneshot};

/// For a call that takes no time on a healthy file system.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Several for each volume of a full node.
const THREADS_MAX: usize = 4096;

static KEYS: KeyedSemaphore<1> = KeyedSemaphore::new();
static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

/// Runs `work` on a thread of its own. Dropping the future abandons the thread.
pub(super) async fn run<T: Send + 'static>(key: &str, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let held = (KEYS.acquire(key).await, THREADS.acquire().await);
    let (done, outcome) = oneshot::channel();
    std::thread::Builder::new().name("volume".to_owned()).spawn(move || {
        let _abandoned = done.send(work());
        drop(held);
    })?;
    outcome.await.map_err(|_| Error::other("the call panicked"))
}

/// [`run`], abandoned after `limit`.
pub(super) async fn within<T: Send + 'static>(
    (clock, limit): (&Clock, Duration),
    key: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    clock.timeout(limit, run(key, work)).await.unwrap_or_else(|_| {
        let message = format!("the file system did not answer within {} s; check its disk or server", limit.as_secs());
        Err(Error::new(ErrorKind::TimedOut, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_that_hangs_blocks_only_later_calls_with_its_key() {
        let (clock, (release, hang)) = (Clock::real(), std::sync::mpsc::channel::<()>());
        let short = (&clock, Duration::from_millis(10));
        let hung = within(short, "dead", move || hang.recv()).await;
        assert_eq!(hung.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(within(short, "dead", || ()).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(run("healthy", || 1).await.unwrap(), 1);
        drop(release);
        assert_eq!(run("dead", || 2).await.unwrap(), 2);
    }
}
