//! The path of every request, read from top to bottom:
//!
//! request id → request info → panics become 500 → deadline → caught up? → authenticate → audit → impersonate → fairness →
//! authorize → verb → `Status` for every refusal → warnings and headers → indented, compressed → rest of the body → metrics
//! and the slow log.

pub(crate) mod deadline;
pub(crate) mod gate;
pub(crate) mod observe;
pub(crate) mod stages;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body as _;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use quorate_api::resource::Verb;
use quorate_api::status::Status;
use tracing::Instrument;

use crate::authenticate::impersonate::impersonate;
use crate::authorize::{Detail, Opinion, message};
use crate::backup::SNAPSHOT_PATH;
use crate::body::{Body, RequestBody, Unread};
use crate::call::Call;
use crate::fairness::Starting;
use crate::fence::Fence;
use crate::identity::Identity;
use crate::query::Query;
use crate::route::{Action, PathMethod, RequestInfo};
use crate::serve::Seen;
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
    let info = request_info(&parts, &query);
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
    let mut call = Call::new(server, info, query, parts, unread.clone(), audit_id);
    let observation = Observation::begin(&call);
    let span = observation.span();
    let guarded = AssertUnwindSafe(within_deadline(&mut call)).catch_unwind().instrument(span);
    let result = guarded.await.unwrap_or_else(|panic| Err(panicked(panic.as_ref(), &call)));
    if let Some(status) = result.as_ref().err().filter(|status| status.code == 403) {
        call.log_refusal(403, &status.message);
    }
    let response = result.unwrap_or_else(|status| respond::status(&status));
    if let Some(seen) = call.parts.extensions.get::<Arc<Seen>>() {
        seen.note_answer(call.parts.version, response.status());
    }
    let mut response = call.audit.close(&call, response).await;
    respond::negotiate_status(&mut response, accept.as_ref());
    finish(&mut response, &mut call);
    let is_own = response.extensions().get::<crate::relay::Relayed>().is_none();
    let is_long = may_compress && is_own && compress::is_worth_it(&response);
    if is_pretty && is_own {
        response = pretty::indented(response);
    }
    if is_long {
        response = compress::compressed(response, call.server.encodings());
    }
    let response = observation.end(&call.identity, if is_head { without_body(response) } else { response });
    if !waits_for_us && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        unread.discard(&clock).await;
    }
    response
}

/// A path means what it spells when it is unescaped. Aggregated servers read it so: were `a%2Fexec` a name here, they would
/// serve a subresource that nobody was authorized for.
fn request_info(parts: &http::request::Parts, query: &Query) -> RequestInfo {
    const STAY_ESCAPED: &AsciiSet =
        &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'`');
    let path = parts.uri.path();
    if !path.contains('%') {
        return RequestInfo::parse(&parts.method, path, query);
    }
    let plain: Vec<u8> = percent_decode_str(path).collect();
    let info = RequestInfo::parse(&parts.method, &percent_encode(&plain, STAY_ESCAPED).to_string(), query);
    // That of a resource may be passed on by a proxy.
    if info.is_resource { info } else { RequestInfo { path: String::from_utf8_lossy(&plain).into_owned(), ..info } }
}

/// What HEAD is answered with: all that GET would say about its body, and no body.
fn without_body(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        parts.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    Response::from_parts(parts, Body::empty())
}

async fn within_deadline(call: &mut Call) -> Result<Response<Body>, Status> {
    const MESSAGE: &str = "request did not complete within requested timeout - context deadline exceeded";
    let server = call.server.clone();
    let most = server.config().request_timeout;
    if is_long_running(&call.info) {
        return authenticated(call, most).await;
    }
    let limit = deadline::of(&call.query, most)?;
    server.env().clock.timeout(limit, authenticated(call, limit)).await.unwrap_or_else(|_elapsed| {
        call.stages.pass(Stage::Terminated);
        Err(Status::timeout(MESSAGE, 0))
    })
}

async fn authenticated(call: &mut Call, deadline: Duration) -> Result<Response<Body>, Status> {
    gate::caught_up(call).await?;
    if let Some(trusted) = call.parts.extensions.get::<Trusted>() {
        call.identity = trusted.identity.clone();
        call.fence.clone_from(&trusted.fence);
    } else {
        let server = call.server.clone();
        call.identity = server.authenticator().authenticate(call).await?;
    }
    call.stages.pass(Stage::Authenticated);
    call.audit.open(call).await?;
    gate::admit_for_recovery(call).await;
    gate::can_judge(call).await?;
    if let Some((assumed, mode)) = impersonate(call).await? {
        tracing::debug!(by = call.identity.user, as_user = assumed.user, "impersonation");
        call.audit.impersonates(call, &assumed, mode.constraint());
        call.identity = assumed;
    }
    seated(call, deadline).await
}

/// A watch holds its seats for its initial events, any other request until its answer is sent; streams of pods need none.
async fn seated(call: &mut Call, deadline: Duration) -> Result<Response<Body>, Status> {
    let is_watch = call.info.action == Action::Resource(Verb::Watch);
    if is_long_running(&call.info) && !is_watch {
        return authorized(call).boxed().await;
    }
    call.stages.pass(Stage::Queued);
    let server = call.server.clone();
    let mut seat = match server.fairness().enter(call, deadline).await {
        Ok(seat) => seat,
        Err(too_many) => {
            call.stages.pass(Stage::Terminated);
            return Ok(too_many.response());
        }
    };
    call.stages.pass(Stage::Seated);
    // On the heap: in one piece with all stages around it, it is too deep a type for the compiler.
    let mut response = seat.run(authorized(call).boxed()).await?;
    if let Some(starting) = response.extensions_mut().remove::<Starting>() {
        starting.keep(seat);
        return Ok(response);
    }
    Ok(if is_watch { response } else { response.map(|body| body.holding(seat)) })
}

async fn authorized(call: &mut Call) -> Result<Response<Body>, Status> {
    let attributes = call.attributes();
    let (clock, metrics) = (&call.server.env().clock, call.server.access_metrics());
    let detail = if call.audit.is_on() { Detail::Explained } else { Detail::Bare };
    let began = clock.now();
    let verdict = call.server.authorizer().judge(&attributes, detail).await;
    let (time, is_allowed) = (clock.now() - began, verdict.opinion == Opinion::Allow);
    match (verdict.opinion, verdict.error()) {
        (Opinion::Allow, _) => metrics.allowed.took(time),
        (Opinion::Deny, None) => metrics.denied.took(time),
        (Opinion::None, None) => metrics.no_opinion.took(time),
        (_, Some(error)) => {
            metrics.undecided.took(time);
            return Ok(undecided(call, &error));
        }
    }
    call.audit.authorized(is_allowed, &verdict.reason);
    if !is_allowed {
        return Err(message::forbidden(&attributes, &verdict.reason));
    }
    call.stages.pass(Stage::Authorized);
    verb::dispatch(call).await
}

/// No 403: a webhook that could not be asked might have allowed it, and the client may try again.
fn undecided(call: &Call, error: &str) -> Response<Body> {
    call.audit.annotate("authorization.k8s.io/reason", "internal error");
    call.log_refusal(500, error);
    let target = call.parts.uri.path_and_query().map_or("", |target| target.as_str());
    respond::text(
        StatusCode::INTERNAL_SERVER_ERROR,
        message::escaped(&format!("Internal Server Error: {target:?}: {error}\n")),
    )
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

fn finish(response: &mut Response<Body>, call: &mut Call) {
    // A snapshot takes as long as the store is large.
    let is_stream = is_long_running(&call.info) || call.info.path == SNAPSHOT_PATH;
    if !is_stream || call.stages.passed(Stage::Authorized).is_none() {
        response.extensions_mut().insert(deadline::ReadWithin(call.server.config().request_timeout));
    }
    let is_refusal = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST);
    let headers = response.headers_mut();
    // Upstream's filters mark their refusals so; its handlers do not.
    if is_refusal
        && call.stages.passed(Stage::Authenticated).is_some()
        && call.stages.passed(Stage::Authorized).is_none()
    {
        headers.insert(http::header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    if let Some(class) = &call.class {
        class.tell(headers);
    }
    if let Ok(id) = HeaderValue::from_str(&call.audit_id) {
        headers.insert(AUDIT_ID, id);
    }
    if !headers.contains_key(http::header::CACHE_CONTROL) {
        headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    }
    for warning in call.warnings.take() {
        let quoted = warning.replace('\\', "\\\\").replace('"', "\\\"");
        let clean: String = quoted.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{clean}\"").as_bytes()) {
            headers.append(http::header::WARNING, value);
        }
    }
}

fn panicked(panic: &(dyn std::any::Any + Send), call: &Call) -> Status {
    call.audit.panicked();
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    tracing::error!(audit_id = call.audit_id, panic = text, "a request panicked");
    Status::internal("This request caused apiserver to panic. Look in the logs for details.")
}
