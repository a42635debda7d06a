//! Responses: one place that turns values and `Status` into HTTP.

use std::fmt::Display;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::hex;
use serde_json::Value;
use sha2::{Digest, Sha512};

use crate::negotiate::{Encoding, JSON};

/// A response with a body of a known type.
pub fn bytes(code: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::full(body));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A JSON document.
pub fn json(code: StatusCode, value: &Value) -> Response<Body> {
    bytes(code, JSON, value.to_string())
}

/// An object of the API that names its kind.
pub fn object(code: StatusCode, encoding: Encoding, object: &Value) -> Result<Response<Body>, Status> {
    Ok(bytes(code, encoding.media_type(), encoding.encode(object)?))
}

/// With an ETag; 304 without the body if the request says that its client has that.
pub(crate) fn tagged(request: &HeaderMap, tag: &str, mut response: Response<Body>) -> Result<Response<Body>, Status> {
    let tag = format!("\"{tag}\"");
    let known = request.get(IF_NONE_MATCH).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if known.split(',').any(|known| known.trim().trim_start_matches("W/") == tag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = Body::empty();
        response.headers_mut().remove(CONTENT_TYPE);
    }
    response.headers_mut().insert(ETAG, tag.parse().map_err(Status::internal)?);
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

pub fn text(code: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = bytes(code, "text/plain; charset=utf-8", body);
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

/// For a path that is no part of the API, where upstream's answer is no `Status`.
pub(crate) fn unknown_path() -> Response<Body> {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Any refusal, and the success without an object. A success without a code of its own is sent as 200.
pub fn status(status: &Status) -> Response<Body> {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::OK);
    let mut response = bytes(code, JSON, status.to_json());
    if let Some(seconds) = status.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response.extensions_mut().insert(status.clone());
    response
}

/// Turns an answer of [`status`] into the encoding that its caller accepts. It stays JSON if there is none: a refusal
/// must not be hidden behind another.
pub(crate) fn negotiate_status(response: &mut Response<Body>, accept: Option<&HeaderValue>) {
    let Some(status) = response.extensions_mut().remove::<Status>() else { return };
    // A success stands in the place of an object, in whatever form that was wanted.
    let encoding =
        if response.status().is_success() { Encoding::of_any_form(accept) } else { Encoding::accepted(accept) };
    let Some(encoding) = encoding.filter(|encoding| *encoding != Encoding::Json) else { return };
    match serde_json::to_value(status).map_err(Status::internal).and_then(|status| encoding.encode(&status)) {
        Ok(body) => {
            *response.body_mut() = Body::full(body);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(encoding.media_type()));
        }
        Err(error) => tracing::error!(%error, ?encoding, "writing a status"),
    }
}

pub fn unreachable(why: impl Display) -> Status {
    Status::service_unavailable(format!("error trying to reach service: {why}"))
}

/// A document's fingerprint, for ETags and hashed URLs.
pub(crate) fn hash(bytes: &[u8]) -> String {
    hex(&Sha512::digest(bytes)).to_uppercase()
}
