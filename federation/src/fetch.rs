//! How a hub reads a URL that is neither its own API nor a member's.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderValue;

/// Reads a URL for the check of a rollout, and gives the status code and body. The second argument is the CAs to trust
/// in PEM, or empty for the machine's.
pub type Fetch = Arc<dyn Fn(String, Vec<u8>) -> BoxFuture<'static, Result<(u16, Bytes), String>> + Send + Sync>;

/// Gives a [`Fetch`] that sends this `Authorization` header, and follows no redirect.
#[doc(hidden)]
pub type FetchAs = Arc<dyn Fn(Option<HeaderValue>) -> Fetch + Send + Sync>;

/// For a client that cannot authenticate: a check with a credential fails.
pub(crate) fn anonymous(fetch: Fetch) -> FetchAs {
    Arc::new(move |authorization| match authorization {
        Some(_) => failing("this hub's HTTP client sends no credentials"),
        None => Arc::clone(&fetch),
    })
}

fn failing(message: &'static str) -> Fetch {
    Arc::new(move |_, _| Box::pin(std::future::ready(Err(message.to_owned()))))
}

pub(crate) fn without_network() -> Fetch {
    failing("this hub has no HTTP client")
}
