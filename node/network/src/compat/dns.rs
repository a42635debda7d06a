//! The DNS server with an IPv4 address only, and its parts as a handler for hickory's server.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;

use hickory_proto::op::{Header, HeaderCounts, Message, Metadata, ResponseCode};
use hickory_server::net::runtime::Time;
use hickory_server::net::xfer::Protocol;
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo};
use hickory_server::zone_handler::MessageResponseBuilder;
use quorate_env::{Env, Scope};
use tokio::sync::Semaphore;

use crate::catalog::SharedCatalog;
use crate::dns::forwarder::Client;
use crate::dns::handler::Responder;
use crate::dns::machine::Machine;
use crate::dns::upstream::{MAX_RELAYED, Resolvers, Transport, UpstreamError};
use crate::dns::zone::Zone;
use crate::dns::{DnsError, Settings, Sources, listen};

#[deprecated(note = "it cannot carry an IPv6 address; `run_agent` serves DNS")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The cluster DNS address.
    pub address: Ipv4Addr,
    /// For example `cluster.local`.
    pub domain: String,
    /// Resolvers for all other names; those of the machine's `/etc/resolv.conf` when empty.
    pub upstreams: Vec<SocketAddr>,
}

impl From<&Config> for Settings {
    fn from(config: &Config) -> Self {
        Self { address: config.address.into(), domain: config.domain.clone(), upstreams: config.upstreams.clone() }
    }
}

/// Listen on the address, which must belong to this node, and serve until the scope ends.
#[deprecated(note = "`run_agent` serves DNS")]
pub async fn start(config: &Config, catalog: SharedCatalog, env: &Env, scope: &Scope) -> Result<SocketAddr, DnsError> {
    listen(&config.into(), catalog, Sources::default(), env, scope).await
}

/// The resolvers of the machine, without ourselves.
pub async fn of_machine(own: Ipv4Addr) -> Vec<SocketAddr> {
    Machine::read(own.into()).await.resolvers
}

/// A fixed list of resolvers.
#[derive(Debug)]
pub struct Upstream {
    addresses: Vec<SocketAddr>,
    resolvers: Resolvers,
    slots: Semaphore,
    env: Env,
}

impl Upstream {
    pub fn new(resolvers: Vec<SocketAddr>, env: Env) -> Self {
        Self { addresses: resolvers, resolvers: Resolvers::new(env.clone()), slots: Semaphore::new(MAX_RELAYED), env }
    }

    /// Sends `question`, a whole message, and returns the first answer.
    pub async fn relay(&self, question: &[u8], transport: Transport) -> Result<Message, UpstreamError> {
        let _slot = self.slots.try_acquire().map_err(|_full| UpstreamError::Busy)?;
        Ok(self.resolvers.ask(&self.addresses, question, transport).await?.message)
    }
}

#[derive(Debug)]
pub struct Handler(Responder);

impl Handler {
    pub fn new(zone: Zone, catalog: SharedCatalog, upstream: Upstream) -> Self {
        let machine = Machine { resolvers: upstream.addresses, searches: Vec::new() };
        Self(Responder::new(zone, catalog, machine, &upstream.env))
    }

    async fn respond(&self, request: &Request, mut sender: impl ResponseHandler) -> Option<ResponseInfo> {
        let transport = if request.protocol() == Protocol::Udp { Transport::Udp } else { Transport::Tcp };
        let encoded = self.0.respond(request.as_slice(), Client { address: request.src().ip(), transport }).await?;
        let reply = Message::from_vec(&encoded).ok()?;

        let builder = MessageResponseBuilder::new(&request.queries, reply.edns.as_ref());
        let response = builder.build(reply.metadata, &reply.answers, &reply.authorities, [], &reply.additionals);
        sender.send_response(response).await.ok()
    }
}

impl RequestHandler for Handler {
    fn handle_request<'handler, 'request, 'answer, R, T>(
        &'handler self,
        request: &'request Request,
        client: R,
    ) -> Pin<Box<dyn Future<Output = ResponseInfo> + Send + 'answer>>
    where
        R: ResponseHandler + 'answer,
        T: Time + 'answer,
        'handler: 'answer,
        'request: 'answer,
        Self: 'answer,
    {
        Box::pin(async move { self.respond(request, client).await.unwrap_or_else(|| unanswered(request)) })
    }
}

/// For the server's own log only.
fn unanswered(request: &Request) -> ResponseInfo {
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = ResponseCode::ServFail;
    Header { metadata, counts: HeaderCounts::default() }.into()
}
