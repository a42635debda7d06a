//! Handing a request to another server and its answer back: what the `proxy` subresources and aggregation share.

pub(crate) mod aggregated;
pub(crate) mod headers;

use futures::StreamExt;
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, RequestBody, request_body};
use quorate_apiserver_outbound::nodes::{Answer, Passage};
use quorate_apiserver_pki::identity::Peer;

use crate::call::Call;
use crate::respond::unreachable;
use crate::revocation::{Revalidation, Revocable, Revocation};
use crate::server::Server;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// Marks the answer of another server, which has been indented and compressed as that saw fit.
#[derive(Clone, Copy, Debug)]
pub struct Relayed;

/// The caller's request without its credentials, and yet without a URI.
pub fn request(call: &Call, upgrading: bool) -> Request<RequestBody> {
    let mut request = Request::new(take_body(call));
    *request.method_mut() = call.parts.method.clone();
    let to = request.headers_mut();
    headers::copy_request(&call.parts.headers, to, upgrading);
    let mut hops: Vec<String> =
        to.get_all(FORWARDED_FOR).iter().filter_map(|line| line.to_str().ok()).map(str::to_owned).collect();
    let peer = call.parts.extensions.get::<Peer>().and_then(|peer| peer.address);
    hops.extend(peer.map(|address| address.ip().to_canonical().to_string()));
    let hops = hops.join(", ");
    for (name, text) in [(FORWARDED_FOR, &hops), ("x-forwarded-uri", &call.info.path), ("audit-id", &call.audit_id)] {
        if let Some(value) = HeaderValue::from_str(text).ok().filter(|value| !value.is_empty()) {
            to.insert(name, value);
        }
    }
    request
}

/// An answer that does not switch protocols. Only one that does ever joins the two connections: after a refused upgrade
/// whatever the client sends is a new request to us.
pub fn response(call: &Call, answer: Response<Incoming>) -> Result<Response<Body>, Status> {
    let (head, body) = answer.into_parts();
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return Err(unreachable("the backend switched protocols unasked"));
    }
    let is_endless = call.info.action.verb() == Some(Verb::Watch) && !head.headers.contains_key(CONTENT_LENGTH);
    let mut response = Response::new(if is_endless {
        Body::boxed(StreamBody::new(BodyStream::new(body).take_until(call.server.closing().clone().cancelled_owned())))
    } else {
        Body::boxed(body)
    });
    *response.status_mut() = head.status;
    headers::copy_answer(&head.headers, response.headers_mut());
    response.extensions_mut().insert(Relayed);
    Ok(response)
}

/// Joins the client's connection with that of the server that has agreed to switch protocols.
pub fn switched(server: &Server, client: OnUpgrade, answer: Answer) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().clone_from(answer.response.headers());
    response.extensions_mut().insert(Relayed);
    server.nodes().splice(client, answer, Passage::Plain);
    response
}

/// The body of a proxied request, which its client can go on sending without reading the response.
fn take_body(call: &Call) -> RequestBody {
    let body = call.take_body();
    let Some(revalidation) = call.parts.extensions.get::<Revalidation>() else { return body };
    request_body(Revocable { body, revocation: Revocation::new(revalidation.clone()), is_watch: false })
}
