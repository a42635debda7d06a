//! What a member adds to a node's probe of `/readyz`, so that the probes of all nodes together have a bounded cost and
//! no node polls for the list of members.

use std::sync::atomic::Ordering;

use http::{HeaderName, HeaderValue, Response, StatusCode};
use quorate_api::quorate::routes::LINEAGE_HEADER;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::{health, respond};
use serde_json::Value;

/// The time until the node's next probe.
const PAUSE: HeaderName = HeaderName::from_static("quorate-probe-milliseconds");
/// Equal while `GET /quorate/v1/members` would give the same answer.
const MEMBERS: HeaderName = HeaderName::from_static("quorate-members-digest");
/// See [`tag`].
const TAG: HeaderName = HeaderName::from_static("quorate-probe-tag");
/// For each open connection, so a member gets about 33 probes a second at most.
const PAUSE_MILLISECONDS_EACH: u64 = 30;
const TAG_DIGITS: usize = 16;

pub(crate) fn advise(call: &Call, response: Response<Body>) -> Response<Body> {
    let mut response = check_lineage(call, response);
    if call.identity.node_name().is_none() {
        return response;
    }
    let (connections, members) = state(&call.server);
    let headers = response.headers_mut();
    headers.insert(PAUSE, (connections * PAUSE_MILLISECONDS_EACH).into());
    for (name, text) in [(TAG, tag_of(connections, &members)), (MEMBERS, members)] {
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.insert(name, value);
        }
    }
    response
}

/// Turns away a client that has reached the cluster which replaced this one.
fn check_lineage(call: &Call, mut response: Response<Body>) -> Response<Body> {
    let Some(known) = call.parts.headers.get(LINEAGE_HEADER) else { return response };
    let store = call.server.storage().store();
    if let Err(cluster) = store.expect_not_replaced(known.to_str().unwrap_or_default()) {
        return respond::text(StatusCode::GONE, format!("this cluster was replaced by cluster {cluster}\n"));
    }

    if let Some(Ok(own)) = store.lineage_token().map(HeaderValue::try_from) {
        response.headers_mut().insert(LINEAGE_HEADER, own);
    }
    response
}

/// Equal while a probe would tell a node nothing new. `None` unless the member is ready.
pub(crate) fn tag(call: &Call) -> Option<String> {
    let (connections, members) = health::is_ready(call).then(|| state(&call.server))?;
    Some(tag_of(connections, &members))
}

fn state(server: &Server) -> (u64, String) {
    (server.connections().load(Ordering::Relaxed), digest(&super::known_members(server)))
}

/// Nodes spread their return by the pause, so the tag changes whenever that has grown by two fifths.
fn tag_of(connections: u64, members_digest: &str) -> String {
    format!("{members_digest:.TAG_DIGITS$}-{}", connections.saturating_pow(2).max(1).ilog2())
}

fn digest(members: &Value) -> String {
    quorate_apiserver_pki::digest(members.to_string().as_bytes())
}

pub(super) fn with_digest(mut response: Response<Body>, members: &Value) -> Response<Body> {
    if let Ok(digest) = HeaderValue::try_from(digest(members)) {
        response.headers_mut().insert(MEMBERS, digest);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_follows_the_members_and_a_clearly_different_crowd() {
        assert_eq!(tag_of(10_000, "a"), tag_of(10_100, "a"));
        assert_ne!(tag_of(10_000, "a"), tag_of(10_000, "b"));
        assert!((1..50_000).all(|crowd| tag_of(crowd, "a") != tag_of(crowd * 3 / 2 + 1, "a")));
    }
}
