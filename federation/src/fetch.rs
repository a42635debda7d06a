//! How a hub reads a URL that is neither its own API nor a member's.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

/// Reads a URL for the check of a rollout, and gives the status code and body. The second argument is the CAs to trust
/// in PEM, or empty for the machine's.
pub type Fetch = Arc<dyn Fn(String, Vec<u8>) -> BoxFuture<'static, Result<(u16, Bytes), String>> + Send + Sync>;

pub(crate) fn without_network() -> Fetch {
    Arc::new(|_, _| Box::pin(std::future::ready(Err("this hub has no HTTP client".to_owned()))))
}
