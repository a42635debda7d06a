//! The server as a tower service for parts in the same process: `kube::Client::new(service, "default")` takes it.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{HeaderValue, USER_AGENT};
use http::{Request, Response};
use quorate_apiserver_outbound::body::{Body, BoxError, request_body};
use quorate_apiserver_pki::identity::{self, Identity};
use quorate_apiserver_storage::fence::Fence;

use crate::request::Trusted;
use crate::server::Server;

pub(crate) const API_SERVER_AGENT: &str = "kube-apiserver";
const NODE_AGENT: &str = "kubelet";

/// Requests pass the whole chain; only authentication is replaced by the identity given here.
#[derive(Clone, Debug)]
pub struct InProcess {
    server: Server,
    trusted: Trusted,
    /// For requests that do not say whose they are.
    agent: HeaderValue,
}

impl Server {
    /// A service for parts in the same process, acting as `identity`: no socket, no TLS. With a fence their writes
    /// commit only while this member leads in the fence's term.
    pub fn in_process(&self, identity: Identity, fence: Option<Fence>) -> InProcess {
        InProcess::new(self.clone(), identity, fence)
    }
}

impl InProcess {
    fn new(server: Server, identity: Identity, fence: Option<Fence>) -> Self {
        let agent = HeaderValue::from_str(agent(&identity));
        let agent = agent.unwrap_or_else(|_unprintable| HeaderValue::from_static(API_SERVER_AGENT));
        Self { server, trusted: Trusted { identity, fence }, agent }
    }
}

/// A part's program, as it names itself where it is a process of its own: `kube-scheduler`.
fn agent(identity: &Identity) -> &str {
    let user = &identity.user;
    match user.as_str() {
        identity::API_SERVER => API_SERVER_AGENT,
        _ if identity.node_name().is_some() => NODE_AGENT,
        _ => user.rsplit(':').next().unwrap_or(user),
    }
}

impl<B> tower::Service<Request<B>> for InProcess
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let server = self.server.clone();
        let mut request = request.map(request_body);
        request.extensions_mut().insert(self.trusted.clone());
        request.headers_mut().entry(USER_AGENT).or_insert_with(|| self.agent.clone());
        Box::pin(async move { Ok(server.handle(request).await) })
    }
}
