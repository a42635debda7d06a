//! Subresources that the binary serves itself, on the leader.
//!
//! A request for one passes the whole filter chain first. A member that does not lead then forwards it to the leader as
//! a front proxy, so the leader authorizes the same user again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::{HeaderValue, Request, Response, StatusCode};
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
use quorate_apiserver_server::aggregate::front_proxy::identity_headers;
use quorate_apiserver_server::call::routes::{Alias, ResourceRoute};
use quorate_apiserver_server::call::{Call, routes};
use quorate_apiserver_server::relay::Relayed;
use quorate_apiserver_server::server::Server;
use quorate_apiserver_server::{relay, respond};
use rustls::sign::CertifiedKey;

/// Marks a forwarded request, so that members that disagree about the leader do not pass it around.
const FORWARDED: &str = "x-quorate-forwarded";
/// A hub withdraws its services through the tunnel of a cluster that has just left, and so has lost its rights.
const TUNNEL_GRACE: Duration = Duration::from_secs(15);

/// Serves an authorized request. The request has no credentials; an upgrade is in its extensions.
pub type Handler = Box<
    dyn Fn(Identity, &RequestInfo, Request<RequestBody>) -> BoxFuture<'static, Result<Response<RequestBody>, Status>>
        + Send
        + Sync,
>;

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

    /// Requests that `alias` rewrites are served as if they had been sent to a path below the mount.
    #[must_use]
    pub fn with_alias(self, alias: Alias) -> Self {
        Self { alias: Some(alias), ..self }
    }

    pub(crate) fn route(self) -> ResourceRoute {
        let Self { group, resource, alias, .. } = self;
        let serves = move |info: &RequestInfo| {
            !matches!(info.subresource.as_str(), "" | "status" | "scale")
                && info.group == group
                && info.resource == resource
                // A right granted in one namespace must not reach a cluster-scoped object.
                && info.namespace.is_empty()
        };

        let handler = routes::Handler::with_state(self, |mount, call| Box::pin(mount.handle(call)));
        let grace = |info: &RequestInfo| (info.subresource == "tunnel").then_some(TUNNEL_GRACE);
        ResourceRoute { alias, grace, ..ResourceRoute::new(serves, handler) }
    }

    async fn handle(&self, call: &mut Call) -> Result<Response<Body>, Status> {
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
        Ok(leader.insert((address.to_owned(), client.map_err(respond::unreachable)?)).1.clone())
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
    let answer = leader.send(path, request).await.map_err(respond::unreachable)?;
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
