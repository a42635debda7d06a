//! HTTP and TCP requests, each on a new connection: from this machine, or from a node with the cluster's DNS.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use http::header;
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use kube::client::ConfigExt;
use nix::sched::{CloneFlags, setns};
use quorate_env::Clock;
use quorate_env::clock::Instant;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

use crate::spec::load::{Endpoint, Http, ID};

/// Its address in the default service range.
const CLUSTER_DNS: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 96, 0, 10), 53);
const MAX_DNS_BYTES: usize = 4096;
pub(super) const MAX_BODY_BYTES: usize = 8 << 20;

pub(super) struct Client<'a> {
    /// Where Services without a namespace are.
    namespace: &'a str,
    timeout: Duration,
    deadline: Instant,
    is_on_a_node: bool,
}

impl<'a> Client<'a> {
    pub(super) fn new(namespace: &'a str, timeout: Duration) -> Self {
        Self { namespace, timeout, deadline: Clock::real().now() + timeout, is_on_a_node: false }
    }

    /// Moves the calling thread into a node's network namespace, for good.
    pub(super) fn enter(&mut self, network: &Path) -> Result<()> {
        setns(File::open(network)?, CloneFlags::CLONE_NEWNET)?;
        self.is_on_a_node = true;
        Ok(())
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Clock::real().now()).max(Duration::from_millis(1))
    }

    fn resolve(&self, to: &Endpoint) -> Result<SocketAddr> {
        if let Ok(address) = to.host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok((address, to.port).into());
        }
        if !self.is_on_a_node {
            return (to.host.as_str(), to.port).to_socket_addrs()?.next().context("no address");
        }
        let name = match to.service(self.namespace) {
            Some((name, namespace)) => format!("{name}.{namespace}.svc.cluster.local."),
            None if to.host.split('.').count() == 2 => format!("{}.svc.cluster.local.", to.host),
            None => format!("{}.", to.host.trim_end_matches('.')),
        };
        let mut question = Message::query();
        question.add_query(Query::query(Name::from_ascii(&name)?, RecordType::A));
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(self.left()))?;
        socket.connect(CLUSTER_DNS)?;
        socket.send(&question.to_vec()?)?;
        let mut buffer = [0; MAX_DNS_BYTES];
        let length = socket.recv(&mut buffer).map_err(|error| self.explain(error))?;
        let answers = Message::from_vec(&buffer[..length])?.answers;
        let address = answers.iter().find_map(|record| record.data.ip_addr());
        Ok((address.with_context(|| format!("{name} has no address"))?, to.port).into())
    }

    fn explain(&self, error: std::io::Error) -> anyhow::Error {
        match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => anyhow!("no answer within {:?}", self.timeout),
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
