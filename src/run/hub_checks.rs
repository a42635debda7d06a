//! Gives the checks of staged rollouts the API server's HTTP client.

use std::sync::Arc;
use std::time::Duration;

use quorate_apiserver::outbound::Outbound;
use quorate_apiserver::server::Server;
use quorate_env::Scope;
use quorate_federation::fetch::Fetch;

/// Longer than a check waits, so that the check's own message is reported.
const TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Replaces the client's own message, which quotes the URL and so a token in it.
const INVALID: &str = "its url or caBundle is invalid (percent-encode quotes and angle brackets in a url)";

pub(crate) fn fetch(server: &Server, scope: &Scope) -> Fetch {
    let outbound = Outbound::new(server.storage().clone(), server.env().clone(), scope);
    Arc::new(move |url, ca_pem| {
        let client = outbound.url(&url, &ca_pem);
        Box::pin(async move {
            let client = client.map_err(|_quotes_url| INVALID.to_owned())?.bounded(REPLY_BYTES_MAX);
            let reply = client.get(TIMEOUT).await.map_err(|error| error.fault.to_string())?;
            Ok((reply.code.as_u16(), reply.body))
        })
    })
}
