//! Which headers pass a proxy.

use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL,
    TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};

/// About one connection, not about the message.
const HOP_BY_HOP: [HeaderName; 9] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
/// How this server knows its callers; what is proxied must not be able to act as them.
const IDENTITY_PREFIXES: [&str; 2] = ["impersonate-", "x-remote-"];
/// A browser, which can set no header, names its token as a protocol.
const BEARER_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

pub(crate) fn copy_request(from: &HeaderMap, to: &mut HeaderMap, upgrading: bool) {
    copy(from, to, |name| {
        let identity =
            *name == AUTHORIZATION || IDENTITY_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
        // The body knows its own length.
        !identity && *name != HOST && *name != CONTENT_LENGTH && *name != SEC_WEBSOCKET_PROTOCOL
    });
    let lines = from.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|line| line.to_str().ok());
    let protocols = lines.flat_map(|line| line.split(',')).map(str::trim);
    let protocols: Vec<&str> = protocols.filter(|name| !name.starts_with(BEARER_PROTOCOL)).collect();
    if let Some(line) = HeaderValue::from_str(&protocols.join(", ")).ok().filter(|line| !line.is_empty()) {
        to.insert(SEC_WEBSOCKET_PROTOCOL, line);
    }
    if upgrading && let Some(protocol) = from.get(UPGRADE) {
        to.insert(UPGRADE, protocol.clone());
        to.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }
}

pub(crate) fn copy_answer(from: &HeaderMap, to: &mut HeaderMap) {
    copy(from, to, |_| true);
}

fn copy(from: &HeaderMap, to: &mut HeaderMap, keep: impl Fn(&HeaderName) -> bool) {
    let lines = from.get_all(CONNECTION).iter().filter_map(|line| line.to_str().ok());
    let named: Vec<String> =
        lines.flat_map(|line| line.split(',')).map(|name| name.trim().to_ascii_lowercase()).collect();
    for (name, value) in from {
        let hop = HOP_BY_HOP.contains(name) || named.iter().any(|own| own == name.as_str());
        if !hop && keep(name) {
            to.append(name.clone(), value.clone());
        }
    }
}
