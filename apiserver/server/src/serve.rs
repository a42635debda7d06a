//! HTTPS: accepting connections, TLS, HTTP/1.1 and HTTP/2 by ALPN, and an orderly end.
//!
//! Shutdown: [`Server::begin_drain`] (unready, still serving) → [`Server::close`] (no new connections, watches end,
//! requests in flight finish) → [`Server::serve`] returns when the last connection is gone or [`CLOSE_DEADLINE`] is over.

mod coalesce;
mod intake;
mod meter;
mod shares;
mod slots;
mod streams;
mod write_timeout;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{CONNECTION, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use nix::sys::socket::{Backlog, listen, setsockopt, sockopt};
use parking_lot::Mutex;
use quorate_api::route::RequestInfo;
use quorate_api::status::Status;
use quorate_apiserver_outbound::body::{Body, request_body};
use quorate_apiserver_pki::identity::{Identity, MASTERS, Peer};
use quorate_env::Scope;
use quorate_env::fair_pool::Permit;
use quorate_net::Acceptor;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::memory::footprint::{Arrival, Footprint};
use crate::memory::{self, Budget, Limit, Rank, STREAM_WINDOW_BYTES};
use crate::request::deadline::ReadWithin;
use crate::respond;
use crate::server::Server;
use crate::wake::when_woken;
use shares::Shares;
use slots::{Slot, Slots};
use streams::Streams;

/// Connections that wait to be accepted. Beyond it the kernel drops them, and their clients try again only after a second.
const BACKLOG: i32 = 1024;
/// Streams a client may have open on one HTTP/2 connection.
const MAX_STREAMS: u32 = 1_000;
/// A client may give up so many requests at once, and keep its connection.
const RESET_STREAMS: usize = 1_000;
/// What upstream's server takes of a request's head.
const HEADER_BYTES: u32 = 1 << 20;
const MAX_HEADERS: usize = 1_000;
/// In HTTP/2 a header costs its sender one byte, and us seventy. This leaves room for all that may be impersonated.
const MAX_PACKED_HEADERS: usize = 1_200;
/// After so many requests by HTTP/2 without credentials a client is asked to leave; upstream asks after the first.
const STRANGER_REQUESTS: u32 = 32;
/// After so many it is left: a dozen bytes make a request, and its answer is kept for as long as it is not read.
const MAX_STRANGER_REQUESTS: u32 = 128;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a client to send a request's head.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long requests in flight may take to finish at shutdown.
pub const CLOSE_DEADLINE: Duration = Duration::from_secs(5);
/// After accept failed (out of file descriptors), wait before trying again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Room for every stream: else the bodies of queued requests fill it, and those that have seats never get theirs.
const CONNECTION_WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES * MAX_STREAMS;
/// What is taken from a response before its client has room for it.
const SEND_BUFFER_BYTES: usize = 128 << 10;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Its timer wakes a connection twice, even one that needs no ping. TCP's probes still find a peer that is gone.
const CROWDED_KEEP_ALIVE_INTERVAL: Duration = Duration::from_mins(5);
/// TCP's own probes of a silent connection: a peer that answers none of them is gone.
const PROBE_AFTER_SECONDS: u32 = 15;
const PROBE_EVERY_SECONDS: u32 = 15;
const PROBES: u32 = 4;

impl Server {
    /// Serves until the scope is cancelled or [`Server::close`] is called; returns when connections have ended.
    pub fn serve(&self, listener: TcpListener, tls: ServerConfig) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut tls = tls;
            tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            let acceptor = TlsAcceptor::from(Arc::new(tls));
            if let Err(error) = Backlog::new(BACKLOG).and_then(|backlog| listen(&listener, backlog)) {
                tracing::debug!(%error, "the backlog stays as it is");
            }
            let scope = self.requests().child("connections");
            let most = self.settings().max_connections as usize;
            let slots = Arc::new(Semaphore::new(most));
            let shares = Shares::of(most);
            let (authenticated, unauthenticated) = (Slots::of(most), &self.memory().unauthenticated);
            let id = Arc::as_ptr(&slots).addr();
            let mut incoming = Acceptor::new(listener, &self.env().clock, ACCEPT_PAUSE)
                .on_error(|error| tracing::warn!(%error, "accepting a connection failed"));
            loop {
                let next = async {
                    let slot = Arc::clone(&slots).acquire_owned().await;
                    unauthenticated.ready().await;
                    (slot, incoming.accept().await)
                };
                let (Ok(slot), (stream, address)) = (tokio::select! {
                    next = next => next,
                    () = self.closing().cancelled() => break,
                }) else {
                    break;
                };

                let connection = Connection { server: self.clone(), acceptor: acceptor.clone(), address };
                // The next client must find a slot, if only to be told that there is none for it.
                if slots.available_permits() == 0 {
                    unauthenticated.evict_oldest(id);
                }
                let seen = Seen::new(shares.clone(), authenticated.clone(), Footprint::new(self.memory(), id));
                scope.spawn_until_cancelled("connection", async move {
                    let server = connection.server.clone();
                    server.connections().fetch_add(1, Ordering::Relaxed);
                    connection.run(stream, seen).await;
                    server.connections().fetch_sub(1, Ordering::Relaxed);
                    drop(slot);
                });
            }
            drop(incoming);
            self.finish(&scope, &slots).await;
        })
    }

    async fn finish(&self, scope: &Scope, slots: &Arc<Semaphore>) {
        let all = self.settings().max_connections;
        let ended = self.env().clock.timeout(CLOSE_DEADLINE, slots.acquire_many(all)).await;
        if ended.is_err() {
            tracing::warn!("connections did not finish in time, closing them");
        }
        // What is left is dropped at its next await point, whatever its client does.
        scope.cancel();
    }
}

/// What has come over a connection so far; each of its requests carries it.
#[derive(Debug)]
pub(crate) struct Seen {
    request: AtomicBool,
    credentials: AtomicBool,
    intake: Arc<intake::Intake>,
    shares: Shares,
    /// In the share of the first user who has asked.
    place: OnceLock<Vec<Permit>>,
    slots: Slots,
    slot: Mutex<Option<Slot>>,
    footprint: Arc<Footprint>,
    stranger_requests: AtomicU32,
    enough: Notify,
    too_much: Notify,
}

impl Seen {
    fn new(shares: Shares, slots: Slots, footprint: Arc<Footprint>) -> Arc<Self> {
        Arc::new(Self {
            request: AtomicBool::new(false),
            credentials: AtomicBool::new(false),
            intake: Arc::default(),
            shares,
            place: OnceLock::new(),
            slots,
            slot: Mutex::default(),
            footprint,
            stranger_requests: AtomicU32::new(0),
            enough: Notify::new(),
            too_much: Notify::new(),
        })
    }

    /// Beyond a limit the connection stays an unauthenticated one, and the request is refused unless it is a health check.
    pub(crate) fn note_credentials(
        &self,
        identity: &Identity,
        info: &RequestInfo,
        budget: &Budget,
    ) -> Result<(), Status> {
        let (rank, mut slot) = (Rank::of(identity, info), self.slot.lock());
        if rank >= Rank::Lease {
            self.intake.exempt();
        }
        if let Some(slot) = slot.as_mut() {
            return if slot.serves(rank) { Ok(()) } else { Err(budget.refuse(Limit::Connections)) };
        }
        match self.admit(identity, rank, budget) {
            Ok(admitted) => *slot = Some(admitted),
            Err(_refusal) if rank == Rank::Probe => {}
            Err(refusal) => return Err(refusal),
        }
        Ok(())
    }

    fn admit(&self, identity: &Identity, rank: Rank, budget: &Budget) -> Result<Slot, Status> {
        // Anybody can send a health check, so it earns its connection no reserve.
        let rank = if rank == Rank::Probe { Rank::Ordinary } else { rank };
        let slot = self.slots.take(rank).ok_or_else(|| budget.refuse(Limit::Connections))?;
        let place = (!identity.in_group(MASTERS)).then(|| self.shares.take(identity)).transpose()?;
        self.footprint.assign(budget.payer(identity, rank))?;
        if let Some(place) = place {
            self.place.get_or_init(|| place);
        }
        self.credentials.store(true, Ordering::Relaxed);
        Ok(slot)
    }

    /// A member that is unavailable has not looked at credentials.
    pub(crate) fn note_answer(&self, version: Version, code: StatusCode) {
        let is_known = self.credentials.load(Ordering::Relaxed);
        if is_known || version != Version::HTTP_2 || code == StatusCode::SERVICE_UNAVAILABLE {
            return;
        }
        match self.stranger_requests.fetch_add(1, Ordering::Relaxed) + 1 {
            STRANGER_REQUESTS => self.enough.notify_one(),
            MAX_STRANGER_REQUESTS => self.too_much.notify_one(),
            _ => {}
        }
    }
}

type Socket = coalesce::Corked<meter::Metered<tokio_rustls::server::TlsStream<TcpStream>>>;

struct Connection {
    server: Server,
    acceptor: TlsAcceptor,
    address: SocketAddr,
}

impl Connection {
    async fn run(self, stream: TcpStream, seen: Arc<Seen>) {
        let clock = &self.server.env().clock;
        let silent =
            clock.sleep(self.server.settings().request_timeout).map(|()| !seen.request.load(Ordering::Relaxed));
        let closed = CancellationToken::new();
        let open = closed.clone().drop_guard();
        let cut_off = when_woken(async {
            tokio::select! {
                true = silent => tracing::debug!(address = %self.address, "a connection without a request is closed"),
                () = seen.footprint.evicted().cancelled() => {
                    tracing::debug!(address = %self.address, "closing a connection to free memory or a slot");
                }
                () = seen.too_much.notified() => {
                    tracing::debug!(address = %self.address, "an unauthenticated client exceeded its limit");
                }
            }
        });
        tokio::select! {
            () = write_timeout::until_due(clock.clone(), self.speak(stream, &seen, open).boxed()) => {}
            () = cut_off => {}
        }
        // One that was upgraded lives on in another task, and keeps its place: else such could take all open files.
        self.server.closing().run_until_cancelled(closed.cancelled()).await;
    }

    async fn speak(&self, stream: TcpStream, seen: &Arc<Seen>, open: DropGuard) {
        if let Err(error) = set_options(&stream) {
            tracing::debug!(address = %self.address, %error, "setting socket options");
        }
        let handshake = self.server.env().clock.timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(stream)).await;
        let stream = match handshake.unwrap_or_else(|_elapsed| Err(std::io::ErrorKind::TimedOut.into())) {
            Ok(stream) => stream,
            Err(error) => {
                self.server.metrics().handshake_errors.inc();
                tracing::debug!(address = %self.address, %error, "TLS handshake failed");
                return;
            }
        };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let mut chain = chain.iter().map(|certificate| certificate.clone().into_owned());
        let peer = Peer { address: Some(self.address), certificate: chain.next(), intermediates: chain.collect() };
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let intake = &seen.intake;
        let stream = meter::Metered::new(stream, Arc::clone(&seen.footprint), Arc::clone(intake));
        let stream = coalesce::Corked::new(stream, is_http2, open);
        let streams = Streams::new(self.server.env().clock.clone());
        let service = service_fn(|mut request: Request<Incoming>| {
            streams.expect(&request);
            request.extensions_mut().insert(peer.clone());
            intake.admit(self.begin(request, seen, stream.clone()))
        });
        let builder = builder(&self.server, streams.clone());
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream.clone()), service);
        let mut connection = std::pin::pin!(connection);
        let farewell = when_woken(async {
            tokio::select! {
                () = self.server.closing().cancelled() => {}
                () = seen.enough.notified() => {}
            }
        });
        let served = async {
            tokio::select! {
                ended = stream.drive(connection.as_mut()) => ended,
                () = farewell => {
                    connection.as_mut().graceful_shutdown();
                    stream.drive(connection).await
                }
            }
        };
        let ended = tokio::select! {
            biased;
            never = intake.take_turns(self.server.fairness().turnstile(), &self.server.env().clock) => match never {},
            ended = served => ended,
        };
        if let Err(error) = ended {
            if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
                self.server.refusals().log(Some(self.address), 400, &error.to_string(), self.server.env().clock.wall());
            }
            tracing::debug!(address = %self.address, %error, "connection ended");
        }
    }

    fn begin(
        &self,
        mut request: Request<Incoming>,
        seen: &Arc<Seen>,
        socket: Socket,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        request.extensions_mut().insert(Arc::clone(seen));
        seen.request.store(true, Ordering::Relaxed);
        let (version, clock) = (request.version(), self.server.env().clock.clone());
        let head = memory::head_bytes(request.method(), request.uri(), version, request.headers());
        let (arrival, charged) = seen.footprint.arrive(head);
        let seen = Arc::clone(seen);
        let finish = move |mut response: Response<Body>| {
            if let Some(upgraded) = response.extensions_mut().remove() {
                socket.keep(upgraded);
            }
            if let Some(revalidation) = response.extensions_mut().remove() {
                socket.fail_when_revoked(revalidation);
            }
            // HTTP/1.1 has one request at a time, and may be upgraded and outlive the task that takes its turns.
            if version == Version::HTTP_2 && response.status() == StatusCode::TOO_MANY_REQUESTS {
                seen.intake.pace(clock.now());
            }
            response
        };
        if let Err(refusal) = charged {
            return std::future::ready(Ok(finish(refused(&refusal, arrival)))).boxed();
        }
        request.extensions_mut().insert(arrival);
        answer(self.server.clone(), request).map(|answered| answered.map(finish)).boxed()
    }
}

async fn answer(server: Server, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    // In HTTP/1.1 the task still has the deadline of the answer before.
    write_timeout::set(None);
    if request.headers().len() > MAX_PACKED_HEADERS {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Ok(response);
    }
    let response = match misplaced(&request) {
        Some(why) => bad_request(why),
        None => server.handle(request.map(request_body)).await,
    };
    write_timeout::set(response.extensions().get().map(|ReadWithin(limit)| server.env().clock.now() + *limit));
    Ok(response)
}

/// A refusal that is charged to its connection until it is read.
fn refused(refusal: &Status, arrival: Arc<Arrival>) -> Response<Body> {
    respond::status(refusal).map(|_| Body::full(memory::attach(refusal.to_json().into(), arrival)))
}

/// What HTTP/1.1 forbids about the host of a request, in the words of Go's server.
fn misplaced(request: &Request<Incoming>) -> Option<&'static str> {
    if request.version() != Version::HTTP_11 || request.method() == Method::CONNECT {
        return None;
    }
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (None, _) => Some("missing required Host header"),
        (Some(_), Some(_)) => Some("too many Host headers"),
        (Some(_), None) => None,
    }
}

fn bad_request(why: &str) -> Response<Body> {
    let mut response = respond::text(StatusCode::BAD_REQUEST, format!("400 Bad Request: {why}"));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// A client that is gone without a word is noticed in the end, also by a response that has nothing to send.
fn set_options(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, sockopt::TcpKeepIdle, &PROBE_AFTER_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &PROBE_EVERY_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepCount, &PROBES)?;
    Ok(())
}

fn builder(server: &Server, streams: Streams) -> auto::Builder<Streams> {
    let mut builder = auto::Builder::new(streams);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .keep_alive(true)
        .max_headers(MAX_HEADERS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(HEADER_BYTES)
        .max_pending_accept_reset_streams(RESET_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(if server.is_crowded() { CROWDED_KEEP_ALIVE_INTERVAL } else { KEEP_ALIVE_INTERVAL });
    builder
}
