//! The uplink logs an outage of the API once. The requests that fail meanwhile are not worth a warning each.

use std::time::Duration;

use kube::runtime::utils::{Backoff, ResetTimerBackoff};
use kube::runtime::watcher;
use quorate_env::Random;
use quorate_reflector::client::typed;

const WATCH_RETRY_INITIAL: Duration = Duration::from_millis(800);
const WATCH_RETRY_MAX: Duration = Duration::from_secs(30);
/// A watch that has not failed for this long starts over with the initial delay.
const WATCH_RETRY_RESET: Duration = Duration::from_mins(2);
const WRITE_RETRY_INITIAL: Duration = Duration::from_millis(500);
const WRITE_RETRY_MAX: Duration = Duration::from_secs(4);

/// Opening a watch costs a member more than half an hour of its bookmarks.
const MIN_WATCH: Duration = Duration::from_mins(30);

/// It lasts up to twice [`MIN_WATCH`], so that nodes which have connected together do not renew their watches together.
pub fn long_watch() -> watcher::Config {
    let life = Random::from_os().jitter(MIN_WATCH, 1.0);
    watcher::Config::default().timeout(u32::try_from(life.as_secs()).unwrap_or(u32::MAX))
}

/// The delays of kube's default back-off. That one seeds its jitter from the machine's clock, which no simulation can repeat.
pub fn watch_backoff() -> impl Backoff {
    ResetTimerBackoff::new(WatchBackoff { next: WATCH_RETRY_INITIAL, random: Random::from_os() }, WATCH_RETRY_RESET)
}

struct WatchBackoff {
    next: Duration,
    random: Random,
}

impl Iterator for WatchBackoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let delay = self.next;
        self.next = (delay * 2).min(WATCH_RETRY_MAX);
        Some(self.random.jitter(delay, 1.0))
    }
}

impl Backoff for WatchBackoff {
    fn reset(&mut self) {
        self.next = WATCH_RETRY_INITIAL;
    }
}

/// The delay before a write is tried again after so many failures in a row. It doubles, and up to as much again is added at
/// random, so that the nodes that an overloaded member has turned away do not return together.
pub fn write_delay(failures: u32, random: &Random) -> Duration {
    random.jitter(WRITE_RETRY_INITIAL.saturating_mul(2_u32.saturating_pow(failures)).min(WRITE_RETRY_MAX), 1.0)
}

/// The caller's `own` delay, or the Retry-After of a 429 if that is longer. Of the latter only `most` counts: the node's
/// Lease must not expire while it waits.
pub fn lease_delay(error: &kube::Error, own: Duration, most: Duration, random: &Random) -> Duration {
    typed::backoff(error, own, random).min(most).max(own)
}

/// Whether the member has shed the request.
pub fn is_shed(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == http::StatusCode::TOO_MANY_REQUESTS.as_u16())
}

/// Whether no member has answered, or one that is cut off from its quorum.
pub fn explains(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == http::StatusCode::SERVICE_UNAVAILABLE.as_u16(),
        kube::Error::Service(_) | kube::Error::HyperError(_) | kube::Error::ReadEvents(_) => true,
        _ => false,
    }
}

pub fn is_forbidden_watch(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchStartFailed};
    matches!(error, InitialListFailed(kube::Error::Api(status)) | WatchStartFailed(kube::Error::Api(status)) if status.is_forbidden())
}

pub(crate) fn explains_watch(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchFailed, WatchStartFailed};
    matches!(error, InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) if explains(error))
}
