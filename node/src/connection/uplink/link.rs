//! One HTTP/2 connection to one member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderName, HeaderValue, Request, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::body::Frame;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::Body;
use quorate_api::quorate::media_type::RENEWALS;
use quorate_env::Env;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::{OnceCell, Semaphore};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use super::tag::{self, Tag};
use super::{Answer, MEMBERS_DIGEST};
use crate::connection::balancer::lineage::Lineage;
use crate::connection::balancer::pool::Finding;
use crate::connection::balancer::splice::{CONNECT_DEADLINE, dial};

/// What a node of Kubernetes calls itself. The API server notes it beside every field that the node writes.
const AGENT: HeaderValue = HeaderValue::from_static("kubelet");
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
const PROBE_PAUSE: HeaderName = HeaderName::from_static("quorate-probe-milliseconds");
/// On a watch: the node notices by itself when this connection dies, so a busy member may leave out periodic bookmarks.
const PROBED: HeaderName = HeaderName::from_static("quorate-probed");
/// A member allows 1,000 streams. Further watches get a second connection, so that they never hold up a heartbeat.
const WATCHES_MAX: usize = 700;
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Room for every stream, so that watches which are not read stop no other.
const CONNECTION_WINDOW_BYTES: u32 = 1000 * STREAM_WINDOW_BYTES;

/// Where and as whom to connect.
#[derive(Clone)]
pub(super) struct Target {
    /// `host:port`.
    pub(super) member: String,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) server_name: ServerName<'static>,
}

pub(super) struct Link {
    pub(super) target: Target,
    authority: Authority,
    sender: SendRequest<Body>,
    watches: Arc<Semaphore>,
    overflow: OnceCell<SendRequest<Body>>,
    pub(super) tag: Arc<Tag>,
    /// Cancelled when it takes no new requests. Those under way may still be answered.
    pub(super) closed: CancellationToken,
    /// Cancel it to end the connection and everything on it.
    pub(super) life: CancellationToken,
    env: Env,
}

/// The answer to a probe.
pub(super) struct Health {
    pub(super) finding: Finding,
    /// An upstream API server asks for none.
    pub(super) pause: Option<Duration>,
    pub(super) members_digest: Option<HeaderValue>,
}

/// Runs a connection's tasks until the token is cancelled.
#[derive(Clone)]
struct Until(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Until {
    fn execute(&self, task: F) {
        TokioExecutor::new().execute(self.0.clone().run_until_cancelled_owned(task));
    }
}

async fn connect(
    stream: TcpStream,
    target: &Target,
    life: &CancellationToken,
    closed: CancellationToken,
) -> Result<SendRequest<Body>, Finding> {
    let handshake = async {
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(target.tls.clone()).connect(target.server_name.clone(), stream).await?;
        let mut builder = Builder::new(Until(life.clone()));
        builder.initial_stream_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        builder.handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)
    };
    let (sender, connection) = handshake.await.map_err(|error| {
        tracing::debug!(member = target.member, %error, "the handshake with a member failed");
        Finding::Silent
    })?;
    Until(life.clone()).execute(async move {
        let _closed = closed.drop_guard();
        if let Err(error) = connection.await {
            tracing::debug!(%error, "the connection to a member broke");
        }
    });
    Ok(sender)
}

pub(super) fn is_watch(request: &Request<Body>) -> bool {
    request.uri().query().is_some_and(|query| query.split('&').any(|part| part == "watch=true"))
}

impl Link {
    /// The caller bounds the wait for the handshake.
    pub(super) async fn open(
        stream: TcpStream,
        target: Target,
        life: CancellationToken,
        env: &Env,
    ) -> Result<Self, Finding> {
        let authority = target.member.parse().map_err(|_invalid| Finding::Refused)?;
        let closed = life.child_token();
        let sender = connect(stream, &target, &life, closed.clone()).await?;
        let (watches, overflow, tag) = (Arc::new(Semaphore::new(WATCHES_MAX)), OnceCell::new(), Arc::default());
        Ok(Self { target, authority, sender, watches, overflow, tag, closed, life, env: env.clone() })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    pub(super) async fn send(&self, mut request: Request<Body>) -> Result<Answer, BoxError> {
        let seat = is_watch(&request).then(|| Arc::clone(&self.watches).try_acquire_owned());
        let mut sender = match &seat {
            Some(Err(_full)) => {
                // If it breaks, both connections are replaced.
                let open = || {
                    Box::pin(async {
                        let stream = dial(&self.target.member, CONNECT_DEADLINE, &self.env.clock).await?;
                        connect(stream, &self.target, &self.life, self.closed.clone()).await
                    })
                };
                self.overflow
                    .get_or_try_init(open)
                    .await
                    .map_err(|_finding| "the member accepts no connection")?
                    .clone()
            }
            Some(Ok(_)) | None => self.sender.clone(),
        };
        if matches!(seat, Some(Ok(_))) {
            request.headers_mut().insert(PROBED, HeaderValue::from_static("true"));
        }
        // With it the logs of node and API server tell of the same request.
        let audit_id = self.env.random.uuid().to_string();
        tracing::debug!(audit_id, method = %request.method(), path = request.uri().path(), "request");
        request.headers_mut().insert(AUDIT_ID, HeaderValue::try_from(audit_id)?);
        request.headers_mut().insert(USER_AGENT, AGENT);
        let path = request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
        *request.uri_mut() =
            Uri::builder().scheme(Scheme::HTTPS).authority(self.authority.clone()).path_and_query(path).build()?;
        let answer = sender.send_request(request).await?;
        if answer.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == RENEWALS) {
            let (tag, clock) = (Arc::clone(&self.tag), self.env.clock.clone());
            let noting = move |frame: Frame<Bytes>| {
                frame.data_ref().inspect(|data| tag.note_renewal(data, clock.now()));
                frame
            };
            return Ok(answer.map(|body| body.map_frame(noting).map_err(BoxError::from).boxed()));
        }
        Ok(answer.map(|body| {
            let holding_seat = move |error| {
                let _seat = &seat;
                BoxError::from(error)
            };
            body.map_err(holding_seat).boxed()
        }))
    }

    /// The caller bounds the wait.
    pub(super) async fn probe(&self, lineage: &Lineage) -> Health {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = Uri::from_static("/readyz");
        let question = lineage.ask(request.headers_mut());
        let Ok(answer) = self.send(request).await else {
            return Health { finding: Finding::Refused, pause: None, members_digest: None };
        };
        let (head, body) = answer.into_parts();
        // A stream that is dropped unread is reset, and members count resets.
        drop(body.collect().await);
        self.tag.note_probe(head.headers.get(tag::HEADER));
        let finding = question.answered(head.status, &head.headers);
        if finding == Finding::Replaced {
            self.life.cancel();
        }
        // Another member would refuse the node's certificate too.
        let is_refused = matches!(head.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let pause = head.headers.get(PROBE_PAUSE).and_then(|value| value.to_str().ok()?.parse().ok());
        Health {
            finding: if is_refused { Finding::Well } else { finding },
            pause: pause.map(Duration::from_millis),
            members_digest: head.headers.get(MEMBERS_DIGEST).cloned(),
        }
    }
}
