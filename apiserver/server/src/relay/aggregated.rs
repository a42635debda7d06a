//! An authorized request is handed to an aggregated server. That knows us by the front proxy's certificate, and so
//! believes the headers in which we name the user.

use std::time::Duration;

use http::header::LOCATION;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_outbound::nodes::Answer;

use crate::aggregate::ApiService;
use crate::aggregate::front_proxy::identity_headers;
use crate::aggregate::probe::Finding;
use crate::call::Call;
use crate::{relay, respond};

/// Until the head of the answer, for watches and streams, which have no deadline of their own.
const ANSWER_LIMIT: Duration = Duration::from_secs(300);
/// How long a request waits for this member to find what the leader has found.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(2);

pub(crate) async fn handle(call: &mut Call, api: &ApiService) -> Result<Response<Body>, Status> {
    let unavailable = || Ok(respond::text(StatusCode::SERVICE_UNAVAILABLE, "service unavailable\n"));
    let is_well = |finding: &Option<Finding>| finding.as_ref().is_some_and(|finding| finding.clients.is_some());
    let Some(remote) = &api.remote else { return unavailable() };
    let (server, mut finding) = (call.server.clone(), remote.finding.clone());
    let clock = &server.env().clock;
    if api.told.holds() && clock.timeout(AGREEMENT_LIMIT, finding.wait_for(is_well)).await.is_err() {
        return unavailable();
    }
    let Some(clients) = api.finding().and_then(|finding| finding.clients) else { return unavailable() };
    let upgrade = call.parts.extensions.remove::<OnUpgrade>();
    let slot = upgrade.as_ref().map(|_| server.nodes().slot(&call.identity.user, None)).transpose()?;
    let client = if upgrade.is_some() { clients.upgrading } else { clients.usual };
    let mut request = relay::request(call, upgrade.is_some());
    request.headers_mut().extend(identity_headers(&call.identity)?);
    let path = call.parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let answer = tokio::select! {
        answer = clock.timeout(ANSWER_LIMIT, client.send(path, request)) => answer,
        // Requests to a server that hangs give their seats back as soon as that is known.
        _ended = async { finding.wait_for(|finding| !is_well(finding)).await.is_err() } => return unavailable(),
    };
    let answer = answer.map_err(respond::unreachable)?.map_err(respond::unreachable)?;
    if is_redirection(answer.status(), answer.headers(), &call.info.path) {
        const REFUSAL: &str = "the backend attempted to redirect this request, which is not permitted";
        return Ok(respond::text(StatusCode::BAD_GATEWAY, REFUSAL));
    }
    match upgrade.zip(slot) {
        Some((client, slot)) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
            Ok(relay::switched(&server, client, Answer { response: answer, slot }))
        }
        _ => relay::response(call, answer),
    }
}

/// Clients would take their credentials along. Only another query of the same path is harmless: so a document of OpenAPI
/// leads to its present hash.
fn is_redirection(code: StatusCode, headers: &HeaderMap, path: &str) -> bool {
    let is_elsewhere = |location: &HeaderValue| !location.as_bytes().starts_with(format!("{path}?").as_bytes());
    code.is_redirection() && headers.get_all(LOCATION).iter().any(is_elsewhere)
}
