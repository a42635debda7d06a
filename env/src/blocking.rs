//! Work that blocks its thread, files above all, off the workers of the runtime.

use std::cell::Cell;

use tokio::sync::Semaphore;

/// Threads of this process that such work may have at the same time; more of it waits for its turn.
pub const THREADS_MAX: usize = 64;

static TURNS: Semaphore = Semaphore::const_new(THREADS_MAX);

thread_local! {
    static INLINE: Cell<bool> = const { Cell::new(false) };
}

/// From now on [`blocking`] does this thread's work on the spot. For a simulation, whose trace must not depend on when
/// another thread finishes.
pub fn run_inline() {
    INLINE.set(true);
}

/// The outcome of `work`, done on a thread where it may block. A panic in it goes on in the caller. Work that was begun
/// is done to its end, also when nobody waits for it any more.
#[expect(clippy::disallowed_methods, reason = "this is the seam that the ban points to")]
pub async fn blocking<T, F>(work: F) -> T
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    if INLINE.get() {
        return work();
    }
    let turn = TURNS.acquire().await;
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    match done.await {
        Ok(outcome) => outcome,
        Err(failed) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is going, and this task with it.
            Err(_cancelled) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::Scope;

    #[tokio::test]
    async fn work_has_its_turn_and_no_more_of_it_than_the_bound_at_once() {
        let (now, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (scope, gate) = (Scope::root("root"), Arc::new(std::sync::Barrier::new(THREADS_MAX)));
        for _ in 0..2 * THREADS_MAX {
            let (now, most, gate) = (now.clone(), most.clone(), gate.clone());
            scope.spawn("work", async move {
                blocking(move || {
                    most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    gate.wait();
                    now.fetch_sub(1, Ordering::SeqCst);
                })
                .await;
            });
        }
        assert_eq!(scope.close(Duration::from_secs(60)).await, Vec::<String>::new());
        assert_eq!(most.load(Ordering::SeqCst), THREADS_MAX);
    }

    #[tokio::test]
    async fn a_panic_in_the_work_is_its_callers() {
        let part = Scope::root("root");
        part.spawn("work", async { blocking::<(), _>(|| panic!("as this test wants")).await });
        assert_eq!(part.failed().await, "root/work has panicked: as this test wants");
    }
}
