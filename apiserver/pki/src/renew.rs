//! Certificates of this process, made again well before they expire: a member runs for longer than a leaf is valid.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;

use super::authority::{BACKDATE, LEAF_VALIDITY};
use super::{Pki, PkiError};

/// After a failure the old one serves on, and a new one is tried for again after this.
const RETRY: Duration = Duration::from_secs(30);

/// The times at which a leaf needs no renewal. The wall clock can leave them at either end.
#[derive(Clone, Copy, Debug)]
pub struct Fresh {
    from: Timestamp,
    until: Timestamp,
}

impl Fresh {
    /// Of a leaf that was issued at `now`: until two thirds of its life are over.
    pub fn issued(now: Timestamp) -> Self {
        Self { from: now.saturating_sub(BACKDATE).unwrap_or(Timestamp::MIN), until: later(now, LEAF_VALIDITY * 2 / 3) }
    }

    pub fn contains(&self, now: Timestamp) -> bool {
        (self.from..self.until).contains(&now)
    }
}

/// How a value that holds a new leaf is made.
type Make<T> = Box<dyn Fn(&Pki) -> Result<T, PkiError> + Send + Sync>;

/// Something made from a leaf, and again when that leaf is no longer [`Fresh`].
pub struct Renewed<T> {
    pki: Arc<Pki>,
    what: &'static str,
    make: Make<T>,
    current: Mutex<Current<T>>,
}

struct Current<T> {
    value: Arc<T>,
    fresh: Fresh,
}

impl<T> std::fmt::Debug for Renewed<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renewed").field("what", &self.what).finish_non_exhaustive()
    }
}

impl<T> Renewed<T> {
    pub fn new(
        pki: &Arc<Pki>,
        what: &'static str,
        make: impl Fn(&Pki) -> Result<T, PkiError> + Send + Sync + 'static,
    ) -> Result<Self, PkiError> {
        // Read first: if the clock is set in between, the leaf is made again.
        let fresh = Fresh::issued(pki.now());
        let current = Current { value: Arc::new(make(pki)?), fresh };
        Ok(Self { pki: Arc::clone(pki), what, make: Box::new(make), current: Mutex::new(current) })
    }

    /// The value in force now.
    pub fn get(&self) -> Arc<T> {
        let mut current = self.current.lock();
        let now = self.pki.now();
        if !current.fresh.contains(now) {
            match (self.make)(&self.pki) {
                Ok(value) => {
                    tracing::info!(what = self.what, "certificate renewed");
                    *current = Current { value: Arc::new(value), fresh: Fresh::issued(now) };
                }
                Err(error) => {
                    tracing::warn!(what = self.what, %error, "the certificate was not renewed");
                    current.fresh = Fresh { from: now, until: later(now, RETRY) };
                }
            }
        }
        Arc::clone(&current.value)
    }
}

fn later(now: Timestamp, by: Duration) -> Timestamp {
    now.saturating_add(by).unwrap_or(Timestamp::MAX)
}
