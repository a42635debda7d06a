//! Threads for calls that may wait for a disk, so that no async worker does.
//!
//! A call that panics leaves its thread to the next one. What a read meets is its caller's affair: the panic goes on there,
//! as if the call had been made in place. What is done for consensus ([`Pool::vital_thread`]) has no caller that could make
//! anything of it, so there the process ends, as with the other threads of the store.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use crate::fatal::AbortOnPanic;

/// So many calls may wait for a thread; further callers wait for a place.
const QUEUED_CALLS: usize = 1024;

type Job = Box<dyn FnOnce() + Send>;

/// A few threads of its own, or none: then calls run where they are made, as a simulation needs it.
#[derive(Clone, Debug)]
pub(crate) enum Pool {
    Threads(Arc<Threads>),
    /// Whether it has been closed; held while a call runs.
    Inline(Arc<RwLock<bool>>),
}

pub(crate) struct Threads {
    queue: Mutex<Queue>,
    arrived: Condvar,
    places: Arc<Semaphore>,
    running: AtomicUsize,
    ended: CancellationToken,
    /// A panic ends the process.
    is_vital: bool,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    completed: u64,
    closed: bool,
}

impl std::fmt::Debug for Threads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Threads")
    }
}

/// The pool has been closed.
#[derive(Debug)]
pub(crate) struct PoolClosed;

impl Pool {
    pub(crate) fn inline() -> Self {
        Self::Inline(Arc::default())
    }

    /// Start `count` threads. They end when the pool is closed.
    pub(crate) fn threads(name: &str, count: usize) -> std::io::Result<Self> {
        Self::start(name, count, false)
    }

    /// One thread for what consensus waits for.
    pub(crate) fn vital_thread(name: &str) -> std::io::Result<Self> {
        Self::start(name, 1, true)
    }

    fn start(name: &str, count: usize, is_vital: bool) -> std::io::Result<Self> {
        let threads = Arc::new(Threads {
            queue: Mutex::default(),
            arrived: Condvar::new(),
            places: Arc::new(Semaphore::new(QUEUED_CALLS)),
            running: AtomicUsize::new(count),
            ended: CancellationToken::new(),
            is_vital,
        });
        for number in 0..count {
            let threads = Arc::clone(&threads);
            std::thread::Builder::new().name(format!("{name}-{number}")).spawn(move || {
                threads.work();
                if threads.running.fetch_sub(1, Ordering::AcqRel) == 1 {
                    threads.ended.cancel();
                }
            })?;
        }
        Ok(Self::Threads(threads))
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PoolClosed> {
        let threads = match self {
            Self::Threads(threads) => threads,
            Self::Inline(closed) => {
                let closed = closed.read();
                return if *closed { Err(PoolClosed) } else { Ok(call()) };
            }
        };
        let place = Arc::clone(&threads.places).acquire_owned().await.map_err(|_closed| PoolClosed)?;
        let (answer, answered) = oneshot::channel();
        let is_vital = threads.is_vital;
        {
            let mut queue = threads.queue.lock();
            if queue.closed {
                return Err(PoolClosed);
            }
            queue.jobs.push_back(Box::new(move || {
                // The call's own, not its caller's, who may have gone or be slow to look.
                let _place = place;
                let outcome = catch_unwind(AssertUnwindSafe(|| {
                    let _guard = is_vital.then_some(AbortOnPanic("a thread that consensus waits for"));
                    call()
                }));
                // The caller may have gone.
                drop(answer.send(outcome));
            }));
        }
        threads.arrived.notify_one();
        match answered.await.map_err(|_closed| PoolClosed)? {
            Ok(outcome) => Ok(outcome),
            Err(panic) => resume_unwind(panic),
        }
    }

    /// The number of completed calls, if others wait for a thread.
    pub(crate) fn backlog_progress(&self) -> Option<u64> {
        let Self::Threads(threads) = self else { return None };
        let queue = threads.queue.lock();

        (!queue.jobs.is_empty()).then_some(queue.completed)
    }

    /// Refuse further calls; waiting ones are dropped. Calls that run where they are made have ended then.
    pub(crate) fn close(&self) {
        match self {
            Self::Threads(threads) => {
                let mut queue = threads.queue.lock();
                queue.closed = true;
                queue.jobs.clear();
                drop(queue);
                threads.arrived.notify_all();
            }
            Self::Inline(closed) => *closed.write() = true,
        }
    }
}

impl Pool {
    /// Resolves when no call runs any more, after [`Pool::close`].
    pub(crate) async fn ended(&self) {
        if let Self::Threads(threads) = self {
            threads.ended.cancelled().await;
        }
    }
}

impl Threads {
    fn work(&self) {
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                parking_lot::MutexGuard::unlocked(&mut queue, job);
                queue.completed += 1;
            } else if queue.closed {
                return;
            } else {
                self.arrived.wait(&mut queue);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_panic_is_its_callers_and_the_thread_goes_on() {
        for pool in [Pool::inline(), Pool::threads("test", 1).unwrap()] {
            let panicking = AssertUnwindSafe(pool.run::<()>(|| panic!("as this test wants"))).catch_unwind();
            let panic = panicking.await.unwrap_err();
            assert_eq!(panic.downcast_ref::<&str>(), Some(&"as this test wants"));
            assert_eq!(pool.run(|| 7).await.unwrap(), 7);
            pool.close();
            pool.ended().await;
        }
    }

    /// Runs in a process of its own, which it ends.
    #[tokio::test]
    async fn a_panic_that_consensus_would_wait_for_ends_the_process() {
        const IN_CHILD: &str = "QUORATE_TEST_PANIC_IN_VITAL_THREAD";
        if std::env::var_os(IN_CHILD).is_some() {
            let pool = Pool::vital_thread("test").unwrap();
            pool.run::<()>(|| panic!("as this test wants")).await.unwrap();
        }
        let name = "pool::tests::a_panic_that_consensus_would_wait_for_ends_the_process";
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args([name, "--exact", "--nocapture"])
            .env(IN_CHILD, "1")
            .output()
            .unwrap();
        assert_eq!(child.status.signal(), Some(nix::libc::SIGABRT), "{child:?}");
        let said = String::from_utf8_lossy(&child.stderr);
        assert!(said.contains("a thread that consensus waits for; this member stops"), "{said}");
    }

    #[tokio::test]
    async fn nothing_runs_in_a_closed_pool() {
        for pool in [Pool::inline(), Pool::threads("test", 1).unwrap()] {
            assert_eq!(pool.run(|| 7).await.unwrap(), 7);
            pool.close();
            pool.ended().await;
            assert!(pool.run(|| 7).await.is_err());
        }
    }
}
