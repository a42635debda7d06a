//! What becomes of a pod whose worker panics: its tasks are ended and a new worker takes over, so that other pods never
//! notice.

use std::time::Duration;

use quorate_env::{Backoff, Env, Scope};
use tokio::sync::oneshot;

/// Between a failure and the next start; it grows while they go on failing.
const RESTART_INITIAL: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(60);
/// One that has worked for so long is not the same failure again.
const STEADY: Duration = Duration::from_secs(600);
/// Given to the tasks of one that has failed to end.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

/// Run what `begin` makes, in a part of its own each time, until it ends by itself. `tell` hears why another is begun.
pub(super) async fn keep<F>(name: &str, scope: &Scope, env: &Env, begin: impl Fn(Scope) -> F, tell: impl Fn(&str))
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut backoff = Backoff::new(RESTART_INITIAL, RESTART_MAX, env.random.clone());
    loop {
        let (part, began) = (scope.part(name), env.clock.now());
        let (done, over) = oneshot::channel();
        let work = begin(part.clone());
        part.spawn_until_cancelled("worker", async move {
            work.await;
            if done.send(()).is_err() {
                tracing::debug!("nobody keeps the worker that ends");
            }
        });
        let failure = tokio::select! {
            Ok(()) = over => {
                // What it had begun has nobody to tell of its end.
                part.cancel();
                return;
            }
            failure = part.failed() => failure,
        };
        for task in part.close(CLOSE_LIMIT).await {
            tracing::warn!(task, "did not stop in time");
        }
        if env.clock.now() - began >= STEADY {
            backoff.reset();
        }
        let delay = backoff.next_delay();
        tracing::error!(failure, ?delay, "the work on a pod has failed; it is begun again");
        tell(&failure);
        env.clock.sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_panics_is_begun_again_ever_later_until_it_ends() {
        let (scope, env) = (Scope::root("pods"), Env::simulated(jiff::Timestamp::UNIX_EPOCH, 1));
        let (starts, told, origin) = (AtomicU64::new(0), Mutex::new(Vec::new()), env.clock.now());
        let begin = |part: Scope| {
            let start = starts.fetch_add(1, Ordering::SeqCst);
            async move {
                match start {
                    0 => panic!("first"),
                    // Not the worker itself, but what it has begun.
                    1..=7 => {
                        part.child("probes").spawn("probe", async { panic!("of a probe") });
                        std::future::pending::<()>().await;
                    }
                    _ => {}
                }
            }
        };
        let tell = |failure: &str| told.lock().push((env.clock.now() - origin, failure.to_owned()));
        keep("u", &scope, &env, begin, tell).await;
        let told = told.into_inner();
        let reasons: Vec<&str> = told.iter().map(|(_, failure)| failure.as_str()).collect();
        let of_probes = "pods/u/probes/probe has panicked: of a probe";
        let wanted: Vec<&str> = std::iter::once("pods/u/worker has panicked: first").chain([of_probes; 7]).collect();
        assert_eq!(reasons, wanted);
        let pauses: Vec<u64> = told.windows(2).map(|pair| pair[1].0.saturating_sub(pair[0].0).as_secs()).collect();
        assert!(pauses.is_sorted() && pauses[0] == 1 && pauses[6] >= RESTART_MAX.as_secs(), "{pauses:?}");
        assert_eq!(scope.close(Duration::from_secs(5)).await, Vec::<String>::new());
        tokio::select! {
            failure = scope.failed() => panic!("{failure}"),
            () = env.clock.sleep(Duration::from_secs(1)) => {}
        }
    }
}
