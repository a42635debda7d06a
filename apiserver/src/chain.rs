//! The path of every request, read from top to bottom:
//!
//! request id → request info → panics become 500 → deadline → caught up? → authenticate → impersonate → room? →
//! authorize → verb → `Status` for every refusal → warnings and headers → indented, compressed → rest of the body → metrics
//! and the slow log.

mod deadline;
pub(crate) mod gate;
pub(crate) mod observe;
pub(crate) mod stages;

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body as _;
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use tracing::Instrument;

use crate::attributes::Decision;
use crate::authenticate::impersonate::impersonate;
use crate::authorize::message;
use crate::body::{Body, RequestBody, Unread};
use crate::call::Call;
use crate::fence::Fence;
use crate::identity::Identity;
use crate::query::Query;
use crate::route::{Action, PathMethod, RequestInfo};
use crate::server::Server;
use crate::{compress, pretty, respond, verb};
use observe::Observation;
use stages::Stage;

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// Longer ids from callers are replaced by one of our own.
const MAX_AUDIT_ID_BYTES: usize = 64;

/// What only in-process callers can put into a request.
#[derive(Clone, Debug)]
pub(crate) struct Trusted {
    pub(crate) identity: Identity,
    pub(crate) fence: Option<Fence>,
}

pub(crate) async fn handle(server: Server, request: Request<RequestBody>) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let info = RequestInfo::parse(&parts.method, parts.uri.path(), &query);
    let audit_id = audit_id(&server, &parts);
    // Streams are passed on as they are, whoever asks, and so are documents for programs.
    let is_pretty = !is_long_running(&info) && !info.path.starts_with("/openapi") && pretty::is_wanted(&parts, &query);
    let is_head = parts.method == Method::HEAD;
    let may_compress = !is_head && !is_long_running(&info) && compress::is_wanted(&parts.headers);
    let accept = parts.headers.get(http::header::ACCEPT).cloned();
    // The client sends such a body only when it is asked for.
    let waits_for_us = parts.headers.contains_key(EXPECT);
    let clock = server.env().clock.clone();
    let unread = Unread::new(body);
    let call = Call::new(server, info, query, parts, unread.clone(), audit_id.clone());
    let observation = Observation::begin(&call);
    let span = observation.span();
    let guarded = AssertUnwindSafe(within_deadline(call)).catch_unwind().instrument(span);
    let (result, warnings) = match guarded.await {
        Ok(answer) => answer,
        Err(panic) => (Err(panicked(panic.as_ref(), &audit_id)), Vec::new()),
    };
    let mut response = result.unwrap_or_else(|status| respond::status(&status));
    respond::negotiate_status(&mut response, accept.as_ref());
    finish(&mut response, &audit_id, &warnings);
    let is_long = may_compress && compress::is_worth_it(&response);
    if is_pretty {
        response = pretty::indented(response);
    }
    if is_long {
        response = compress::compressed(response);
    }
    let response = observation.end(if is_head { without_body(response) } else { response });
    if !waits_for_us && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        unread.discard(&clock).await;
    }
    response
}

/// What HEAD is answered with: all that GET would say about its body, and no body.
fn without_body(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        parts.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    Response::from_parts(parts, Body::empty())
}

type Answer = (Result<Response<Body>, Status>, Vec<String>);

async fn within_deadline(mut call: Call) -> Answer {
    let server = call.server.clone();
    if is_long_running(&call.info) {
        let result = authenticated(&mut call).await;
        let warnings = call.warnings.take();
        return (result, warnings);
    }
    let limit = match deadline::of(&call.query) {
        Ok(limit) => limit,
        Err(status) => return (Err(status), Vec::new()),
    };
    let worked = async {
        let result = authenticated(&mut call).await;
        (result, call.warnings.take())
    };
    server.env().clock.timeout(limit, worked).await.unwrap_or_else(|_elapsed| {
        const MESSAGE: &str = "request did not complete within requested timeout - context deadline exceeded";
        (Err(Status::timeout(MESSAGE, 0)), Vec::new())
    })
}

async fn authenticated(call: &mut Call) -> Result<Response<Body>, Status> {
    gate::caught_up(call).await?;
    if let Some(trusted) = call.parts.extensions.get::<Trusted>() {
        call.identity = trusted.identity.clone();
        call.fence.clone_from(&trusted.fence);
    } else {
        let found = call.server.authenticator().authenticate(&call.parts).await?;
        call.identity = found.unwrap_or_else(Identity::anonymous);
    }
    call.stages.pass(Stage::Authenticated);
    gate::can_judge(call).await?;
    let authorizer = call.server.authorizer();
    if let Some(assumed) = impersonate(&call.parts.headers, &call.identity, authorizer).await? {
        tracing::debug!(by = call.identity.user, as_user = assumed.user, "impersonation");
        call.identity = assumed;
    }
    let place = call.server.turnstile().enter(call).await?;
    let attributes = call.attributes();
    if let Decision::Deny { reason } = authorizer.authorize(&attributes).await {
        return Err(message::forbidden(&attributes, &reason));
    }
    call.stages.pass(Stage::Authorized);
    // On the heap: in one piece with all stages around it, it is too deep a type for the compiler.
    let response = verb::dispatch(call).boxed().await?;
    Ok(response.map(|body| body.holding(place)))
}

/// Requests that change nothing.
pub(crate) fn is_read(info: &RequestInfo) -> bool {
    matches!(
        info.action,
        Action::Resource(Verb::Get | Verb::List | Verb::Watch) | Action::Path(PathMethod::Get | PathMethod::Head)
    )
}

/// Requests that live as long as their client wants.
pub(crate) fn is_long_running(info: &RequestInfo) -> bool {
    info.action == Action::Resource(Verb::Watch)
        || matches!(info.subresource.as_str(), "attach" | "exec" | "proxy" | "log" | "portforward")
}

fn audit_id(server: &Server, parts: &http::request::Parts) -> String {
    let given = parts.headers.get(&AUDIT_ID).and_then(|value| value.to_str().ok());
    match given {
        Some(id) if !id.is_empty() && id.len() <= MAX_AUDIT_ID_BYTES => id.to_owned(),
        _ => server.env().random.uuid().to_string(),
    }
}

fn finish(response: &mut Response<Body>, audit_id: &str, warnings: &[String]) {
    let headers = response.headers_mut();
    if let Ok(id) = HeaderValue::from_str(audit_id) {
        headers.insert(AUDIT_ID, id);
    }
    if !headers.contains_key(http::header::CACHE_CONTROL) {
        headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    }
    for warning in warnings {
        let quoted = warning.replace('\\', "\\\\").replace('"', "\\\"");
        let clean: String = quoted.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{clean}\"").as_bytes()) {
            headers.append(http::header::WARNING, value);
        }
    }
}

fn panicked(panic: &(dyn std::any::Any + Send), audit_id: &str) -> Status {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    tracing::error!(audit_id, panic = text, "a request panicked");
    Status::internal("This request caused apiserver to panic. Look in the logs for details.")
}
