//! The API server as a client of its nodes: one connection for each log, exec, attach, port-forward or proxied request.
//!
//! HTTP/1.1 over TLS to port 10250: the server proves itself by the cluster's authority, we by a client certificate.
//! Workloads, which only proxying reaches, are shown no certificate.
//! A connection lives as long as the stream that it carries and ends with the server.

mod channels;
mod endpoint;
mod error;
pub mod reverse;
mod shares;
mod tls;
mod tunnel;
pub mod websocket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_apiserver_pki::{Pki, PkiError};
use quorate_env::{Env, Scope};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use crate::body::{BoxError, request_body};
pub use channels::Channel;
pub use channels::Channels;
pub use endpoint::Endpoint;
pub use error::NodeError;
use shares::{Shares, Slot};
use tls::Tls;

/// For TCP and TLS together.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// Until the head of the node's answer: the node may have to ask its runtime first.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// The same for workloads, which may be slow on purpose (long polls).
const WORKLOAD_ANSWER_LIMIT: Duration = Duration::from_secs(300);
/// Of a refusal's text; the rest is cut off.
const REFUSAL_BYTES_MAX: usize = 16 << 10;
const REFUSAL_LIMIT: Duration = Duration::from_secs(5);
/// Until both ends have switched protocols, once the node has agreed.
const SWITCH_LIMIT: Duration = Duration::from_secs(10);
/// For the last bytes and the TLS farewell of a stream that has ended.
const FAREWELL_LIMIT: Duration = Duration::from_secs(2);

/// A handle on the way to the nodes; clones share its bound.
#[derive(Clone, Debug)]
pub struct Nodes {
    tls: Option<Tls>,
    nameless: Arc<rustls::ClientConfig>,
    env: Env,
    scope: Scope,
    closing: CancellationToken,
    shares: Shares,
    tunnels: reverse::Tunnels,
    peers: Option<reverse::Peers>,
}

/// How the node's certificate is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// It must be of the cluster's authority, and have the node as its subject.
    Verified,
    /// The caller asked not to check who answers.
    Unverified,
}

/// How a connection is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// To a node's own server.
    Tls(Trust),
    /// To a workload.
    Plain,
    /// To a workload, by TLS without any identity.
    Encrypted,
}

impl Transport {
    fn answer_limit(self) -> Duration {
        match self {
            Self::Tls(_) => ANSWER_LIMIT,
            Self::Plain | Self::Encrypted => WORKLOAD_ANSWER_LIMIT,
        }
    }
}

/// How what a client sends reaches the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passage {
    /// Both speak the same: byte for byte.
    Plain,
    /// The client's end is a WebSocket, whose messages hold the bytes.
    Tunnel,
}

/// A node's answer; its place among the streams is held until both this and the connection have ended.
#[derive(Debug)]
pub struct Answer {
    pub response: Response<Incoming>,
    pub slot: Arc<Slot>,
}

/// A connection, whatever it is made of.
pub(crate) trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

impl Nodes {
    /// Streams end when `closing` is cancelled.
    pub fn new(pki: Option<&Arc<Pki>>, env: Env, scope: &Scope, closing: CancellationToken) -> Result<Self, PkiError> {
        let tls = pki.map(Tls::new).transpose()?;
        let nameless = Arc::new(quorate_apiserver_pki::tls::unverified_client()?);
        Ok(Self {
            tls,
            nameless,
            env,
            scope: scope.child("nodes"),
            closing,
            shares: Shares::default(),
            tunnels: Arc::default(),
            peers: None,
        })
    }

    /// A place among the streams; `node` is given for those to a node's own server.
    pub fn slot(&self, user: &str, node: Option<SocketAddr>) -> Result<Arc<Slot>, NodeError> {
        self.shares.take(user, node).map(Arc::new)
    }

    /// Sends one request over a connection of its own. Any answer is returned, refusals too.
    pub async fn send<B>(
        &self,
        user: &str,
        endpoint: &Endpoint,
        request: Request<B>,
        transport: Transport,
    ) -> Result<Answer, NodeError>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let slot = self.slot(user, matches!(transport, Transport::Tls(_)).then(|| endpoint.address()))?;
        let connecting = self.env.clock.timeout(CONNECT_LIMIT, self.route(endpoint, transport));
        let stream = connecting.await.map_err(|_elapsed| endpoint.late("connecting", CONNECT_LIMIT))??;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|source| endpoint.broken(source))?;
        let (closing, held, address) = (self.closing.clone(), Arc::clone(&slot), endpoint.address());
        self.scope.spawn("connection", async move {
            tokio::select! {
                ended = connection.with_upgrades() => {
                    if let Err(error) = ended {
                        tracing::debug!(%address, %error, "connection to a node ended");
                    }
                }
                () = closing.cancelled() => {}
            }
            drop(held);
        });
        let limit = transport.answer_limit();
        let answering = self.env.clock.timeout(limit, sender.send_request(request.map(request_body)));
        let response = answering.await.map_err(|_elapsed| endpoint.late("answering", limit))?;
        Ok(Answer { response: response.map_err(|source| endpoint.broken(source))?, slot })
    }

    /// Succeeds if the node's own server answers at `endpoint`. No request is sent, and no reverse tunnel is used.
    pub async fn verify(&self, endpoint: &Endpoint) -> Result<(), NodeError> {
        self.connect(endpoint, Transport::Tls(Trust::Verified)).await.map(drop)
    }

    fn route<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        transport: Transport,
    ) -> BoxFuture<'a, Result<Box<dyn Wire>, NodeError>> {
        match (endpoint.tunnelled_node(), transport) {
            (Some(node), Transport::Tls(trust)) => Box::pin(self.connect_by_tunnel(node, endpoint, trust)),
            _ => Box::pin(self.connect(endpoint, transport)),
        }
    }

    async fn connect(&self, endpoint: &Endpoint, transport: Transport) -> Result<Box<dyn Wire>, NodeError> {
        if matches!(transport, Transport::Tls(_)) && self.tls.is_none() {
            return Err(NodeError::NoCertificate);
        }

        let address = endpoint.address();
        let stream = dial_tcp(address).await.map_err(|source| NodeError::Dial { address, source })?;
        self.secure(Box::new(stream), endpoint, transport).await
    }

    async fn secure(
        &self,
        stream: Box<dyn Wire>,
        endpoint: &Endpoint,
        transport: Transport,
    ) -> Result<Box<dyn Wire>, NodeError> {
        let address = endpoint.address();
        let dial = |source| NodeError::Dial { address, source };
        let config = match transport {
            Transport::Tls(trust) => self.tls.as_ref().ok_or(NodeError::NoCertificate)?.config(trust),
            Transport::Encrypted => Arc::clone(&self.nameless),
            Transport::Plain => return Ok(stream),
        };
        let connector = TlsConnector::from(config);
        let stream = connector.connect(endpoint.name(), stream).await.map_err(dial)?;
        if transport == Transport::Tls(Trust::Verified) {
            endpoint.check_subject(stream.get_ref().1.peer_certificates().unwrap_or_default())?;
        }
        Ok(Box::new(stream))
    }

    /// What a node said that did not do what was asked.
    pub async fn refusal(&self, answer: Answer) -> NodeError {
        let code = answer.response.status();
        let mut body = answer.response.into_body();
        let mut text = Vec::new();
        let reading = async {
            while let Some(Ok(frame)) = body.frame().await {
                let Ok(data) = frame.into_data() else { continue };
                let room = REFUSAL_BYTES_MAX - text.len();
                text.extend_from_slice(&data[..data.len().min(room)]);
                if text.len() == REFUSAL_BYTES_MAX {
                    return;
                }
            }
        };
        if self.env.clock.timeout(REFUSAL_LIMIT, reading).await.is_err() {
            tracing::debug!(%code, "a node's refusal did not come to its end");
        }
        NodeError::Refused { code, text: String::from_utf8_lossy(&text).trim().to_owned() }
    }

    /// Joins the client's connection with the node's, which has agreed to switch protocols, in the background.
    pub fn splice(&self, client: OnUpgrade, mut answer: Answer, passage: Passage) {
        let node = hyper::upgrade::on(&mut answer.response);
        let this = self.clone();
        self.scope.spawn("stream", async move {
            let switching = this.env.clock.timeout(SWITCH_LIMIT, async { tokio::try_join!(client, node) });
            match switching.await {
                Ok(Ok((client, node))) => {
                    let (client, node) = (TokioIo::new(client), TokioIo::new(node));
                    match passage {
                        Passage::Plain => this.relay(client, node).await,
                        Passage::Tunnel => this.tunnel(client, node).await,
                    }
                }
                Ok(Err(error)) => tracing::debug!(%error, "a stream was not taken over"),
                Err(_elapsed) => tracing::debug!("a stream was not taken over in time"),
            }
            drop(answer.slot);
        });
    }

    /// Copies both ways until either end is done: the protocols above have half-closed channels of their own, so an
    /// end of the connection is the end of the stream.
    async fn relay<C, N>(&self, client: C, node: N)
    where
        C: AsyncRead + AsyncWrite,
        N: AsyncRead + AsyncWrite,
    {
        let (mut from_client, mut to_client) = tokio::io::split(client);
        let (mut from_node, mut to_node) = tokio::io::split(node);
        let ended = tokio::select! {
            sent = tokio::io::copy(&mut from_client, &mut to_node) => sent,
            sent = tokio::io::copy(&mut from_node, &mut to_client) => sent,
            () = self.closing.cancelled() => Ok(0),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a stream broke");
        }
        let farewell = async { tokio::join!(to_client.shutdown(), to_node.shutdown()) };
        if self.env.clock.timeout(FAREWELL_LIMIT, farewell).await.is_err() {
            tracing::debug!("a stream's end was not taken");
        }
    }
}

/// With keep-alive, so that a follower of logs learns when its node is gone.
pub(crate) async fn dial_tcp(address: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_keepalive(true)?;
    socket.set_nodelay(true)?;
    socket.connect(address).await
}
