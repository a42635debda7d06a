//! Charges a response to the memory budget until its client has read it.

use http::Response;
use http::header::CONTENT_ENCODING;
use http_body::Body as _;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::identity::Peer;

use crate::call::Call;
use crate::memory::{Charged, metered};
use crate::request::is_read;
use crate::{pretty, respond};

/// Releases the request's work and charges its response. One that does not fit is replaced by a 429, unless it reports a
/// change that was made.
pub(super) fn settle(call: &Call, response: Response<Body>, is_pretty: bool) -> Response<Body> {
    let length = response.body().size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let own = if response.extensions().get::<Charged>().is_some() { 0 } else { length.unwrap_or(0) };
    let code = response.status();
    let bytes = own + if is_pretty && code.is_success() { pretty::buffered(length) } else { 0 };
    let may_be_replaced = (is_read(&call.info) && code.is_success()) || code.is_client_error();
    if may_be_replaced && let Err(refusal) = call.memory.cover(bytes) {
        call.memory.settle(0);
        return respond::status(&refusal);
    }
    call.memory.settle(bytes);
    response
}

/// Keeps the request's account open for as long as any byte of the response is in memory.
pub(super) fn hold(call: &Call, response: Response<Body>) -> Response<Body> {
    let account = call.memory.clone();
    if call.parts.extensions.get::<Peer>().is_none() {
        return response.map(|body| body.holding(account));
    }
    // Compression copies the slices, and their charges end with them.
    let is_charged =
        response.extensions().get::<Charged>().is_some() && !response.headers().contains_key(CONTENT_ENCODING);
    let charges_frames = !is_charged && response.body().size_hint().exact().is_none();
    response.map(|body| metered(body, account, charges_frames))
}
