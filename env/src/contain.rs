//! Keeps a panic with the key that caused it, so that one object stops no work on another.
//!
//! A loop wraps its work on one key in [`contain`], and retries the key after [`retry_delay`]. A loop without a queue of
//! its own gets both from a [`Quarantine`]. A panic outside the work on any key restarts that loop alone: [`restarting`],
//! or [`crate::Scope::supervise`] for a component that has tasks. Every panic is logged, and counted by
//! [`crate::scope::panics`], by which the simulations fail.
//!
//! The work may have stopped halfway through a change of shared state, and no lock of ours stays poisoned. So the caller
//! either contains only work that reads, or discards or freezes what the work could change.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;

use crate::Clock;
use crate::clock::Instant;

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(5);
/// A key that has not panicked for this long after its release starts over with the shortest delay.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);

pub(crate) static PANICS: AtomicU64 = AtomicU64::new(0);

/// The work has panicked. The text is for the object's owner, and omits the panic's message, which may quote other objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a bug in Quorate stopped the work on this object, which is retried; the leader's log has the panic")]
pub struct Panic;

impl Panic {
    /// The reason of the event that reports it.
    pub const REASON: &'static str = "InternalError";
}

/// Counts a caught panic, and returns its message.
pub(crate) fn count(payload: &(dyn Any + Send)) -> &str {
    PANICS.fetch_add(1, Ordering::Relaxed);

    let text = payload.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

fn report(component: &str, key: &dyn Debug, payload: &(dyn Any + Send)) -> Panic {
    let panic = count(payload);
    tracing::error!(component, ?key, panic, "contained a panic");
    Panic
}

/// Runs `component`'s work on `key`.
pub fn contain<T>(component: &str, key: &impl Debug, work: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| report(component, key, &*payload))
}

/// As [`contain`], for a future.
pub async fn contain_async<F: Future>(component: &str, key: &impl Debug, work: F) -> Result<F::Output, Panic> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|payload| report(component, key, &*payload))
}

/// How long a key rests after a panic that follows so many earlier ones.
pub fn retry_delay(earlier: u32) -> Duration {
    RETRY_FIRST.saturating_mul(2_u32.saturating_pow(earlier)).min(RETRY_MAX)
}

/// Runs a loop to its end, and starts it again after each panic.
pub async fn restarting<F: Future<Output = ()>>(component: &str, clock: &Clock, start: impl Fn() -> F) {
    let mut earlier = 0;
    while contain_async(component, &(), Box::pin(start())).await.is_err() {
        clock.sleep(retry_delay(earlier)).await;
        earlier = earlier.saturating_add(1);
    }
}

/// The keys whose work has panicked. Each is held until [`Quarantine::release_due`] returns it, so that its owner can
/// repair what the panic has left before any other work on that key.
#[derive(Debug)]
pub struct Quarantine<K> {
    component: &'static str,
    clock: Clock,
    keys: Mutex<BTreeMap<K, Hold>>,
}

#[derive(Debug)]
struct Hold {
    panics: u32,
    until: Instant,
    is_released: bool,
}

impl<K: Ord + Clone + Debug> Quarantine<K> {
    pub fn new(component: &'static str, clock: &Clock) -> Self {
        Self { component, clock: clock.clone(), keys: Mutex::default() }
    }

    /// Runs the work on a key. `Ok(None)` if the key is held, and `Err` if it is held from now on.
    pub fn run<T>(&self, key: &K, work: impl FnOnce() -> T) -> Result<Option<T>, Panic> {
        if self.holds(key) {
            return Ok(None);
        }
        contain(self.component, key, work).map(Some).inspect_err(|_| self.hold(key))
    }

    /// As [`Self::run`], for a future.
    pub async fn run_async<F: Future>(&self, key: &K, work: F) -> Result<Option<F::Output>, Panic> {
        if self.holds(key) {
            return Ok(None);
        }
        contain_async(self.component, key, work).await.map(Some).inspect_err(|_| self.hold(key))
    }

    /// Holds a key whose panic was contained further up.
    pub fn hold(&self, key: &K) {
        let mut keys = self.keys.lock();
        let earlier = keys.get(key).map_or(0, |hold| hold.panics);
        let until = self.clock.now() + retry_delay(earlier);

        keys.insert(key.clone(), Hold { panics: earlier.saturating_add(1), until, is_released: false });
    }

    pub fn holds(&self, key: &K) -> bool {
        self.held_until(key).is_some()
    }

    /// When the key is due for its release, if it is held.
    pub fn held_until(&self, key: &K) -> Option<Instant> {
        self.keys.lock().get(key).filter(|hold| !hold.is_released).map(|hold| hold.until)
    }

    pub fn holds_any(&self) -> bool {
        self.next_due().is_some()
    }

    fn next_due(&self) -> Option<Instant> {
        self.keys.lock().values().filter(|hold| !hold.is_released).map(|hold| hold.until).min()
    }

    /// Resolves when one of the keys that are held now is due.
    pub async fn due(&self) {
        match self.next_due() {
            Some(due) => self.clock.sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// Releases the keys whose delay has passed, and returns them.
    pub fn release_due(&self) -> Vec<K> {
        let now = self.clock.now();
        let mut keys = self.keys.lock();
        keys.retain(|_, hold| !hold.is_released || now < hold.until + FORGOTTEN_AFTER);

        let mut released = Vec::new();
        for (key, hold) in keys.iter_mut().filter(|(_, hold)| !hold.is_released && hold.until <= now) {
            (hold.is_released, hold.until) = (true, now);
            released.push(key.clone());
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    fn broken() -> u8 {
        panic!("as this test wants")
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_that_panics_is_held_for_ever_longer_and_alone() {
        let clock = Clock::real();
        let quarantine = Quarantine::new("test", &clock);
        let before = crate::scope::panics();

        let mut delays = Vec::new();
        for _ in 0..10 {
            let began = clock.now();
            assert_eq!(quarantine.run(&"bad", broken), Err(Panic));
            assert_eq!(quarantine.run_async(&"bad", async { broken() }).await, Ok(None));
            assert_eq!(quarantine.run(&"good", || 1), Ok(Some(1)));
            assert!(quarantine.release_due().is_empty());

            quarantine.due().await;
            assert_eq!(quarantine.release_due(), ["bad"]);
            delays.push((clock.now() - began).as_secs());
        }
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300]);
        assert!(crate::scope::panics() >= before + 10);

        clock.sleep(FORGOTTEN_AFTER).await;
        assert!(quarantine.release_due().is_empty());
        assert!(quarantine.keys.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_is_restarted_after_a_panic_but_not_after_its_end() {
        let clock = Clock::real();
        let starts = AtomicU32::new(0);
        let began = clock.now();

        let start = || async { assert!(starts.fetch_add(1, Ordering::Relaxed) >= 2, "as this test wants") };
        restarting("test", &clock, start).await;
        assert_eq!((starts.into_inner(), (clock.now() - began).as_secs()), (3, 3));
    }
}
