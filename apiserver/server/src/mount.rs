//! Subresources that the binary serves itself, on the leader.
//!
//! A request for one passes the whole filter chain first. A member that does not lead then forwards it to the leader as
//! a front proxy, so the leader authorizes the same user again.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::{BodyStream, StreamBody};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::Client;
use quorate_apiserver_outbound::body::{Body, BoxError, RequestBody};
use quorate_apiserver_outbound::nodes::Answer;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_pki::renew::Renewed;
use quorate_apiserver_pki::{Pki, PkiError};
use rustls::sign::CertifiedKey;

use crate::aggregate::proxy::identity_headers;
use crate::call::Call;
use crate::relay::{self, Relayed};
use crate::server::Server;

/// Marks a forwarded request, so that members that disagree about the leader do not pass it around.
const FORWARDED: &str = "x-quorate-forwarded";

/// Serves an authorized request. The request has no credentials; an upgrade is in its extensions.
pub type Handler = Box<
    dyn Fn(Identity, &RequestInfo, Request<RequestBody>) -> BoxFuture<'static, Result<Response<RequestBody>, Status>>
        + Send
        + Sync,
>;

/// Requests that are served as if they had been sent to a path below the mount.
#[derive(Clone, Copy, Debug)]
struct Alias {
    prefix: fn(&RequestInfo, &HeaderMap) -> Option<String>,
    refusal_hint: &'static str,
}

/// Every subresource of one custom resource, except `status` and `scale`.
pub struct Mount {
    group: &'static str,
    resource: &'static str,
    handler: Handler,
    alias: Option<Alias>,
    pki: Arc<Pki>,
    certificate: Arc<Renewed<CertifiedKey>>,
    /// The address and client of the last leader that a request was forwarded to.
    leader: Mutex<Option<(String, Client)>>,
}

impl std::fmt::Debug for Mount {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Mount").field("resource", &self.resource).finish_non_exhaustive()
    }
}

impl Mount {
    pub fn new(
        group: &'static str,
        resource: &'static str,
        pki: &Arc<Pki>,
        handler: Handler,
    ) -> Result<Self, PkiError> {
        let certificate = Arc::new(pki.front_proxy_client()?);
        Ok(Self { group, resource, handler, alias: None, pki: Arc::clone(pki), certificate, leader: Mutex::default() })
    }

    /// Puts what `prefix` returns before the path of a request, ahead of the filter chain, so that it is authorized and
    /// audited under the longer path. A caller who is refused that path gets `refusal_hint` as a warning.
    #[must_use]
    pub fn with_alias(
        self,
        prefix: fn(&RequestInfo, &HeaderMap) -> Option<String>,
        refusal_hint: &'static str,
    ) -> Self {
        Self { alias: Some(Alias { prefix, refusal_hint }), ..self }
    }

    /// Returns the alias's hint if it has rewritten the path.
    pub(crate) fn rewrite(&self, info: &RequestInfo, parts: &mut http::request::Parts) -> Option<&'static str> {
        let alias = self.alias?;
        let (prefix, mut uri) = ((alias.prefix)(info, &parts.headers)?, parts.uri.clone().into_parts());
        uri.path_and_query = Some(format!("{prefix}{}", uri.path_and_query?).parse().ok()?);
        parts.uri = Uri::from_parts(uri).ok()?;
        Some(alias.refusal_hint)
    }

    pub fn serves(&self, info: &RequestInfo) -> bool {
        !matches!(info.subresource.as_str(), "" | "status" | "scale")
            && info.group == self.group
            && info.resource == self.resource
            // A right granted in one namespace must not reach a cluster-scoped object.
            && info.namespace.is_empty()
    }

    pub(crate) async fn handle(&self, call: &mut Call) -> Result<Response<Body>, Status> {
        let server = call.server.clone();
        let upgrade = call.parts.extensions.remove::<OnUpgrade>();
        let mut request = relay::request(call, upgrade.is_some());
        let was_forwarded = request.headers_mut().remove(FORWARDED).is_some();
        let (ended, status) = (term_ends(&server), server.storage().store().status());
        let leader = status.members.iter().find(|member| Some(member.id) == status.leader);
        let mut response = match leader {
            Some(leader) if leader.id == status.member => {
                request.uri_mut().clone_from(&call.parts.uri);
                if let Some(upgrade) = upgrade {
                    request.extensions_mut().insert(upgrade);
                }
                (self.handler)(call.identity.clone(), &call.info, request).await?.map(Body::boxed)
            }
            Some(leader) if !was_forwarded => {
                let client = self.client(&server, &leader.api_address)?;
                tokio::select! {
                    response = forward(call, &client, request, upgrade) => response?,
                    () = term_ends(&server) => return Err(no_leader()),
                }
            }
            _ => return Err(no_leader()),
        };
        response.extensions_mut().insert(Relayed);
        if http_body::Body::size_hint(response.body()).exact().is_some() {
            return Ok(response);
        }
        Ok(response.map(|body| until(body, ended)))
    }

    fn client(&self, server: &Server, address: &str) -> Result<Client, Status> {
        let mut leader = self.leader.lock();
        if let Some((_, client)) = leader.as_ref().filter(|(known, _)| known == address) {
            return Ok(client.clone());
        }
        let client = server.outbound().member(address, self.pki.cluster().pem(), Arc::clone(&self.certificate));
        Ok(leader.insert((address.to_owned(), client.map_err(relay::unreachable)?)).1.clone())
    }
}

async fn forward(
    call: &mut Call,
    leader: &Client,
    mut request: Request<RequestBody>,
    upgrade: Option<OnUpgrade>,
) -> Result<Response<Body>, Status> {
    let slot = upgrade.as_ref().map(|_| call.server.nodes().slot(&call.identity.user, None)).transpose()?;
    request.headers_mut().extend(identity_headers(&call.identity)?);
    request.headers_mut().insert(FORWARDED, HeaderValue::from_static("true"));
    let path = call.parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let answer = leader.send(path, request).await.map_err(relay::unreachable)?;
    match upgrade.zip(slot) {
        Some((client, slot)) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
            Ok(relay::switched(&call.server, client, Answer { response: answer, slot }))
        }
        _ => relay::response(call, answer),
    }
}

/// Resolves when the Raft term changes or this member shuts down.
fn term_ends(server: &Server) -> BoxFuture<'static, ()> {
    let (mut leadership, closing) = (server.storage().store().leadership(), server.closing().clone());
    let term = leadership.borrow().term;
    Box::pin(async move {
        closing.run_until_cancelled(async { drop(leadership.wait_for(|now| now.term != term).await) }).await;
    })
}

/// Breaks a streamed response off when `ended` resolves.
fn until(body: Body, ended: BoxFuture<'static, ()>) -> Body {
    let frames = stream::unfold(Some((BodyStream::new(body), ended)), |state| async move {
        let (mut frames, mut ended) = state?;
        let frame = tokio::select! {
            frame = frames.next() => frame?,
            () = &mut ended => return Some((Err(BoxError::from("the leader has changed")), None)),
        };
        Some((frame, Some((frames, ended))))
    });
    Body::boxed(StreamBody::new(frames))
}

fn no_leader() -> Status {
    Status::service_unavailable("the cluster is changing its leader; try again")
}
