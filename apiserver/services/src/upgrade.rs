//! `/quorate/v1/upgrade`: the route by which `quorate upgrade` and nodes reach a member's binary. This file decides who
//! may use it; what it does is the binary's business.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode};
use quorate_api::query::Query;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::attributes::Attributes;
use quorate_apiserver_server::call::Call;
use quorate_apiserver_server::respond;
use quorate_apiserver_server::verb::not_allowed;
use quorate_apiserver_storage::unavailable;

#[derive(Debug)]
pub struct Request {
    /// The node that has sent a GET. `None` for a POST, which only a user with all rights may send.
    pub node: Option<String>,
    pub query: Query,
    pub body: Bytes,
}

pub type Answer = BoxFuture<'static, Result<Vec<u8>, Status>>;

pub struct Handler(Box<dyn Fn(Request) -> Answer + Send + Sync>);

impl Handler {
    pub fn new(handle: impl Fn(Request) -> Answer + Send + Sync + 'static) -> Self {
        Self(Box::new(handle))
    }
}

impl std::fmt::Debug for Handler {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Handler").finish_non_exhaustive()
    }
}

pub(crate) async fn handle(handler: Option<&Handler>, call: &mut Call) -> Result<Response<Body>, Status> {
    let node = call.identity.node_name().filter(|_| call.parts.method == Method::GET).map(str::to_owned);
    let mut body = Bytes::new();
    if node.is_none() {
        if call.parts.method != Method::POST {
            return Err(not_allowed());
        }
        call.require(&Attributes::resource(&call.identity, "*", "*", "*")).await?;
        body = call.read_body().await?;
    }
    let handler = handler.ok_or_else(|| unavailable(&"this member takes no upgrades, or is starting"))?;
    let answer = (handler.0)(Request { node, query: call.query.clone(), body }).await?;
    Ok(respond::bytes(StatusCode::OK, "application/octet-stream", answer))
}
