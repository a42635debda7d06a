//! HTTP and TCP requests, each on a new connection: from this machine, or from a node with the cluster's DNS.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use http::header;
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use kube::client::ConfigExt;
use quorate_env::Clock;
use quorate_env::clock::Instant;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

use super::resolver::Resolver;
use crate::spec::load::{Endpoint, Http, ID};
use crate::testbed::Machine;

const DNS_PORT: u16 = 53;
const MAX_DNS_BYTES: usize = 4096;
pub(super) const MAX_BODY_BYTES: usize = 8 << 20;

pub(super) struct Client<'a> {
    /// Where Services without a namespace are.
    namespace: &'a str,
    timeout: Duration,
    deadline: Instant,
    /// None for this machine's own.
    resolver: Option<Resolver>,
}

impl<'a> Client<'a> {
    pub(super) fn new(namespace: &'a str, timeout: Duration) -> Self {
        Self { namespace, timeout, deadline: Clock::real().now() + timeout, resolver: None }
    }

    /// Moves the calling thread into a node's network namespace, for good.
    pub(super) fn enter(&mut self, node: &Machine) -> Result<()> {
        node.enter()?;
        self.resolver = Some(Resolver::of_node(&node.disks.data_dir)?);
        Ok(())
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Clock::real().now()).max(Duration::from_millis(1))
    }

    fn resolve(&self, to: &Endpoint) -> Result<SocketAddr> {
        if let Ok(address) = to.host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok((address, to.port).into());
        }
        let Some(resolver) = &self.resolver else {
            return (to.host.as_str(), to.port).to_socket_addrs()?.next().context("no address");
        };

        let names = resolver.candidates(&to.host, self.namespace);
        for name in &names {
            if let Some(address) = self.query(resolver.cluster_dns, name).with_context(|| name.clone())? {
                return Ok((address, to.port).into());
            }
        }
        bail!("none of these has an address: {}", names.join(", "))
    }

    fn query(&self, server: IpAddr, name: &str) -> Result<Option<IpAddr>> {
        let mut question = Message::query();
        question.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(self.left()))?;
        socket.connect((server, DNS_PORT))?;
        socket.send(&question.to_vec()?)?;
        let mut buffer = [0; MAX_DNS_BYTES];
        let length = socket.recv(&mut buffer).map_err(|error| self.explain(error))?;
        let answers = Message::from_vec(&buffer[..length])?.answers;
        Ok(answers.iter().find_map(|record| record.data.ip_addr()))
    }

    fn explain(&self, error: std::io::Error) -> anyhow::Error {
        match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => timed_out("answer", self.timeout),
            _ => error.into(),
        }
    }

    pub(super) fn connect(&self, to: &Endpoint) -> Result<TcpStream> {
        let address = self.resolve(to).with_context(|| format!("resolve {}", to.host))?;
        let stream = TcpStream::connect_timeout(&address, self.left());
        stream.map_err(|error| self.explain(error)).with_context(|| format!("connect to {address}"))
    }

    /// The body of an answer with a status from 200 to 399. As for a kubelet's probe, no certificate is verified.
    pub(super) fn send(&self, http: &Http, id: &str, handle: &Handle) -> Result<String> {
        let (to, stream) = (&http.to, self.connect(&http.to)?);
        stream.set_nonblocking(true)?;
        let is_default = to.port == if http.has_tls { 443 } else { 80 };
        let host = if is_default { to.host.clone() } else { format!("{}:{}", to.host, to.port) };
        let request = http::Request::builder().method(&http.method).uri(http.path.replace(ID, id));
        let mut request =
            request.header(header::HOST, host).header(header::CONNECTION, "close").body(http.body.replace(ID, id))?;
        for (name, value) in &http.headers {
            request.headers_mut().insert(name, value.replace(ID, id).parse()?);
        }
        let work = async {
            let stream = tokio::net::TcpStream::from_std(stream)?;
            if !http.has_tls {
                return exchange(stream, request).await;
            }
            let mut config = kube::Config::new(http::Uri::default());
            (config.accept_invalid_certs, config.root_cert) = (true, Some(Vec::new()));
            let name = ServerName::try_from(to.host.trim_matches(['[', ']']).to_owned())?;
            let connector = TlsConnector::from(Arc::new(config.rustls_client_config()?));
            exchange(connector.connect(name, stream).await.context("TLS")?, request).await
        };
        let outcome = handle.block_on(Clock::real().timeout(self.left(), work));
        outcome.unwrap_or_else(|_| Err(self.explain(ErrorKind::TimedOut.into())))
    }
}

pub(super) fn timed_out(awaited: &str, timeout: Duration) -> anyhow::Error {
    std::io::Error::new(ErrorKind::TimedOut, format!("no {awaited} within {timeout:?}")).into()
}

pub(super) fn is_timeout(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::TimedOut)
}

async fn exchange(stream: impl AsyncRead + AsyncWrite + Unpin, request: http::Request<String>) -> Result<String> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let answer = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(|error| anyhow!("{error}"))?;
        ensure!((200..400).contains(&head.status.as_u16()), "HTTP {}", head.status);
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    };
    // A broken connection fails the answer, too.
    tokio::join!(answer, connection).0
}
