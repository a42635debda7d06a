//! The server on loopback that one restic command talks to.
//!
//! restic retries for a quarter of an hour and reports only a status code, so the endpoint decides when to give up, and keeps
//! the cause.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::header::AUTHORIZATION;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_env::clock::Instant;
use quorate_env::{Clock, Env};
use quorate_net::Acceptor;
use quorate_reflector::client::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::protocol::{MAX_OBJECT_BYTES, TRANSFER_TIMEOUT};

pub(crate) const USER: &str = "quorate";
const MAX_CONNECTIONS: usize = 64;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Long enough for an election or a restart of a member.
const MAX_OUTAGE: Duration = Duration::from_mins(1);
/// restic sends nothing while it skips known data, but refreshes its lock every five minutes.
const MAX_IDLE: Duration = Duration::from_hours(1);

/// Answers restic's REST requests for one repository. A missing object is a response, not an error.
pub trait Backend: Sync {
    fn call(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, Error>>;
}

pub(crate) struct Endpoint<'a> {
    pub(crate) url: String,
    /// Keeps out the machine's other users.
    pub(crate) token: String,
    backend: &'a dyn Backend,
    clock: Clock,
    /// When the current run of failures began, and the latest of them.
    outage: Mutex<Option<(Instant, Error)>>,
    /// Changes with each request. An error ends the command.
    progress: watch::Sender<Option<Error>>,
}

impl<'a> Endpoint<'a> {
    pub(crate) async fn bind(backend: &'a dyn Backend, env: &Env) -> std::io::Result<(Self, Acceptor<TcpListener>)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;

        let endpoint = Self {
            url: format!("rest:http://{}/", listener.local_addr()?),
            token: env.random.uuid().to_string(),
            backend,
            clock: env.clock.clone(),
            outage: Mutex::default(),
            progress: watch::Sender::default(),
        };

        // restic would wait in the backlog, and never learn the cause.
        let progress = endpoint.progress.clone();
        let acceptor = Acceptor::new(listener, &env.clock, ACCEPT_PAUSE)
            .on_error(move |error| drop(progress.send_replace(Some(Error::transport(&error)))));
        Ok((endpoint, acceptor))
    }

    pub(crate) fn current_failure(&self) -> Option<Error> {
        self.outage.lock().as_ref().map(|(_, error)| error.clone())
    }

    /// Returns once the command cannot succeed.
    pub(crate) async fn serve(&self, mut acceptor: Acceptor<TcpListener>) -> Error {
        let mut connections = FuturesUnordered::new();
        let mut progress = self.progress.subscribe();

        loop {
            tokio::select! {
                (stream, _) = acceptor.accept(), if connections.len() < MAX_CONNECTIONS => connections.push(self.connection(stream)),
                Some(()) = connections.next() => {}
                _ = progress.changed() => if let Some(error) = progress.borrow().clone() {
                    return error;
                },
                () = self.clock.sleep(MAX_IDLE) => return Error::NoAnswer("restic made no progress for an hour".to_owned()),
            }
        }
    }

    fn connection(&self, stream: TcpStream) -> BoxFuture<'_, ()> {
        drop(stream.set_nodelay(true));
        let service = service_fn(move |request| {
            async move { Ok::<_, Infallible>(self.answer(request).await.map(Full::new)) }.boxed()
        });

        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).map(drop).boxed()
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Bytes> {
        let (mut head, body) = request.into_parts();
        let expected = format!("Basic {}", STANDARD.encode(format!("{USER}:{}", self.token)));
        if head.headers.remove(AUTHORIZATION).is_none_or(|given| given != expected) {
            return empty(StatusCode::UNAUTHORIZED);
        }

        let Ok(body) = Limited::new(body, MAX_OBJECT_BYTES).collect().boxed().await else {
            return empty(StatusCode::PAYLOAD_TOO_LARGE);
        };
        let is_delete = head.method == Method::DELETE;
        let call = self.backend.call(Request::from_parts(head, body.to_bytes()));

        match self.clock.timeout(TRANSFER_TIMEOUT, call).await.unwrap_or_else(|late| Err(Error::transport(&late))) {
            Ok(response) => {
                *self.outage.lock() = None;
                self.progress.send_modify(|_| {});
                response
            }
            // restic tries to delete an object whose upload failed, and then repeats the upload.
            Err(error) if is_delete && error.code() == Some(403) => empty(StatusCode::FORBIDDEN),
            Err(error) => {
                self.note_failure(error);
                empty(StatusCode::SERVICE_UNAVAILABLE)
            }
        }
    }

    fn note_failure(&self, error: Error) {
        let now = self.clock.now();
        let mut outage = self.outage.lock();
        let since = outage.as_ref().map_or(now, |(since, _)| *since);
        *outage = Some((since, error.clone()));

        if !error.is_transient() || now - since >= MAX_OUTAGE {
            self.progress.send_replace(Some(error));
        }
    }
}

fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
