//! The uplink logs an outage of the API once. The requests that fail meanwhile are not worth a warning each.

use std::time::Duration;

use quorate_env::{Env, Random};
use quorate_reflector::client::typed;
use quorate_reflector::{Retry, Watch};

const WATCH_RETRY_INITIAL: Duration = Duration::from_millis(800);
/// The wide jitter keeps the nodes of a failed member from returning together. Lists do not back off further, because a
/// node starts no pod until it has them.
pub const WATCH_RETRY: Retry = Retry {
    list_max: WATCH_RETRY_INITIAL,
    jitter: 1.0,
    ..Retry::between(WATCH_RETRY_INITIAL, Duration::from_secs(30))
};
const WRITE_RETRY_INITIAL: Duration = Duration::from_millis(500);
const WRITE_RETRY_MAX: Duration = Duration::from_secs(4);

/// Opening a watch costs a member more than half an hour of its bookmarks.
const MIN_WATCH: Duration = Duration::from_mins(30);

/// A watch with [`WATCH_RETRY`] whose requests last up to twice [`MIN_WATCH`], so that nodes which have connected
/// together do not renew their watches together.
pub fn long_watch(watch: Watch, env: &Env) -> Watch {
    watch.retry(WATCH_RETRY).timeout(env.random.jitter(MIN_WATCH, 1.0))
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
