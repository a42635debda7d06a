//! The balancer logs an outage of the API once. The requests that fail meanwhile are not worth a warning each.

use kube::runtime::watcher;

/// Whether no member has answered, or one that is cut off from its quorum.
pub(crate) fn explains(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == http::StatusCode::SERVICE_UNAVAILABLE.as_u16(),
        kube::Error::Service(_) | kube::Error::HyperError(_) | kube::Error::ReadEvents(_) => true,
        _ => false,
    }
}

pub(crate) fn explains_watch(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchFailed, WatchStartFailed};
    matches!(error, InitialListFailed(error) | WatchStartFailed(error) | WatchFailed(error) if explains(error))
}
