//! The path of every request. [`filter`] is the ordered list of filters; [`handle`] is what surrounds it.
//!
//! Before the filters: request id, request info, panics become 500, deadline. After them: a `Status` for every refusal,
//! the audit event, warnings and headers, indentation, compression, metrics, the slow log, and the rest of the body.

mod deleted_nodes;
mod filters;
mod gate;
mod memory;
mod new_nodes;
mod observe;
mod revalidate;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body as _;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use quorate_api::query::Query;
use quorate_api::resource::Verb;
use quorate_api::route::{Action, RequestInfo};
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, RequestBody, Unread};
use tracing::Instrument;

use crate::call::routes::Routes;
use crate::call::{AUDIT_ID, Call};
use crate::memory::offload;
use crate::request::stages::Stage;
use crate::request::{Lasting, deadline, is_long_running};
use crate::serve::Seen;
use crate::server::Server;
use crate::{compress, pretty, respond, router};
use filters::Rejection;
use observe::Observation;

/// The filter chain. Each step passes the request on or rejects it.
async fn filter(call: &mut Call, deadline: Duration) -> Result<Response<Body>, Rejection> {
    gate::has_settings(call)?;
    gate::caught_up(call).await?;
    let presented = revalidate::presented(call);
    filters::authenticate(call).await?;
    call.audit.open(&call.head()).await?;
    deleted_nodes::refuse(call).await?;
    gate::admit_for_recovery(call).await;
    gate::can_judge(call).await?;
    filters::impersonate(call).await?;
    call.memory.open(&call.identity, &call.info, &call.parts)?;
    let seat = filters::take_seat(call, deadline).await?;
    let is_watch = call.info.action == Action::Resource(Verb::Watch);
    let (account, unseat) = (call.memory.clone(), filters::offer_unseat(call));
    let rest = async {
        filters::authorize(call).await?;
        revalidate::start(call, presented);
        call.server
            .fairness()
            .admit_event(&call.head())
            .inspect_err(|_shed| call.server.metrics().shed_events.inc())?;
        new_nodes::admit_node(call).await?;
        Ok(router::dispatch(call).await?)
    };
    // On the heap: in one piece with all steps around it, it is too deep a type for the compiler.
    let rest = offload::poll(move || account.work_bytes(), rest.boxed());
    filters::run_in_seat(seat, is_watch, unseat, rest.boxed()).await
}

pub(crate) async fn handle(server: Server, routes: Arc<Routes>, request: Request<RequestBody>) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let info = request_info(&parts, &query);
    let alias_hint = routes.rewrite(&info, &mut parts);
    let info = if alias_hint.is_some() { request_info(&parts, &query) } else { info };
    // Streams are passed on as they are, whoever asks, and so are documents for programs.
    let is_pretty = !is_long_running(&info) && !info.path.starts_with("/openapi") && pretty::is_wanted(&parts, &query);
    let is_head = parts.method == Method::HEAD;
    let may_compress = !is_head && !is_long_running(&info) && compress::is_wanted(&parts.headers);
    let accept = parts.headers.get(http::header::ACCEPT).cloned();
    // The client sends such a body only when it is asked for.
    let waits_for_us = parts.headers.contains_key(EXPECT);
    let clock = server.env().clock.clone();
    let unread = Unread::new(body);
    let mut call = Call::new(server, routes, info, query, parts, unread.clone());
    let observation = Observation::begin(&call);
    let span = observation.span();
    let guarded = AssertUnwindSafe(within_deadline(&mut call)).catch_unwind().instrument(span);
    let result = guarded.await.unwrap_or_else(|panic| Err(panicked(panic.as_ref(), &call)));
    if let Some(status) = result.as_ref().err().filter(|status| status.code == 403) {
        call.log_refusal(403, &status.message);
        if let Some(hint) = alias_hint {
            call.warnings.add(hint);
        }
    }
    let response = revalidate::enforce(&mut call, result.unwrap_or_else(|status| respond::status(&status)));
    let response = memory::settle(&call, response, is_pretty);
    if let Some(seen) = call.parts.extensions.get::<Arc<Seen>>() {
        seen.note_answer(call.parts.version, response.status());
    }
    let mut response = call.audit.close(&call.head(), response).await;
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
    let response = memory::hold(&call, response);
    let response = observation.end(&call.identity, if is_head { without_body(response) } else { response });
    if !waits_for_us && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        unread.discard(&clock).await;
    }
    response
}

async fn within_deadline(call: &mut Call) -> Result<Response<Body>, Status> {
    const MESSAGE: &str = "request did not complete within requested timeout - context deadline exceeded";
    let server = call.server.clone();
    let most = server.settings().request_timeout;
    if is_long_running(&call.info) {
        return filter(call, most).await.or_else(Rejection::into_result);
    }
    let limit = deadline::of(&call.query, most)?;
    let Ok(result) = server.env().clock.timeout(limit, filter(call, limit)).await else {
        call.stages.pass(Stage::Terminated);
        return Err(Status::timeout(MESSAGE, 0));
    };
    result.or_else(Rejection::into_result)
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

fn finish(response: &mut Response<Body>, call: &mut Call) {
    let is_stream = is_long_running(&call.info) || call.routes.path(&call.info).is_some_and(|route| route.is_stream);
    let is_stream = is_stream || response.extensions().get::<Lasting>().is_some();
    if !is_stream || call.stages.passed(Stage::Authorized).is_none() {
        response.extensions_mut().insert(deadline::ReadWithin(call.server.settings().request_timeout));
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
