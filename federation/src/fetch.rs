//! How a hub reads a URL that is neither its own API nor a member's.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::HeaderValue;

/// A GET request for the check of a rollout.
#[expect(missing_debug_implementations, reason = "the URL and the header are secret")]
pub struct Get {
    pub url: String,
    /// The CAs to trust in PEM, or empty for the machine's.
    pub ca_pem: Vec<u8>,
    pub authorization: Option<HeaderValue>,
}

/// Sends the request, follows no redirect, and gives the status code and body.
pub type Fetch = Arc<dyn Fn(Get) -> BoxFuture<'static, Result<(u16, Bytes), String>> + Send + Sync>;
