//! The HTTP server that the browser talks to.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_env::{Env, Scope};
use quorate_net::Acceptor;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::access::{Refusal, Token};
use crate::assets;
use crate::lookup::Lookup;
use crate::model::Model;

/// Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 128;
const HEADER_DEADLINE: Duration = Duration::from_secs(10);
/// After a failed accept, whose usual cause (no file descriptor left) does not pass at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const TEXT: &str = "text/plain; charset=utf-8";

/// On every response. With Trusted Types required and no policy allowed, the browser refuses to parse any string as markup.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

type Answer = Response<StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

pub(crate) struct Server {
    pub token: Token,
    pub model: Model,
    pub lookup: Lookup,
}

impl Server {
    pub(crate) fn start(self, listener: TcpListener, env: &Env, scope: &Scope) {
        let (server, connections) = (Arc::new(self), scope.part("connections"));
        let mut acceptor = Acceptor::new(listener, &env.clock, ACCEPT_PAUSE);
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        scope.spawn_lasting_until_cancelled("accept", async move {
            loop {
                let ((stream, _peer), slot) = acceptor.accept_within(&slots).await;
                let server = Arc::clone(&server);
                connections.spawn_until_cancelled("connection", async move {
                    server.serve(stream).await;
                    drop(slot);
                });
            }
        });
    }

    async fn serve(&self, stream: TcpStream) {
        drop(stream.set_nodelay(true));
        let service = hyper::service::service_fn(|request| async move {
            let answer = self.route(&request).await;
            Ok::<_, Infallible>(answer.unwrap_or_else(|(code, message)| whole(code, TEXT, message + "\n")))
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(HEADER_DEADLINE);
        if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "a browser's connection ended early");
        }
    }

    async fn route(&self, request: &Request<Incoming>) -> Result<Answer, Refusal> {
        let segments: Vec<&str> = self.token.admit(request)?.split('/').skip(1).collect();
        let ok = StatusCode::OK;
        match segments[..] {
            [] => Ok(self.redirect()),
            ["stream"] => Ok(streamed(ok, "text/event-stream", self.model.subscribe())),
            ["detail", kind, namespace, name] => {
                Ok(whole(ok, "application/json", self.lookup.detail(kind, namespace, name).await?.to_string()))
            }
            ["why", namespace, pod] => Ok(whole(ok, TEXT, self.lookup.why(namespace, pod).await?)),
            [run @ ("logs" | "previous-logs"), namespace, pod, container] => {
                Ok(streamed(ok, TEXT, self.lookup.logs(namespace, pod, container, run == "previous-logs").await?))
            }
            [file] => {
                let file = if file.is_empty() { "index.html" } else { file };
                assets::find(file).map(|(content_type, content)| whole(ok, content_type, content)).ok_or_else(not_found)
            }
            _ => Err(not_found()),
        }
    }

    /// The page's links are relative, so its URL must end in a slash.
    fn redirect(&self) -> Answer {
        let mut answer = whole(StatusCode::TEMPORARY_REDIRECT, TEXT, "");
        answer.headers_mut().extend(HeaderValue::try_from(format!("/{}/", self.token)).map(|to| (LOCATION, to)));
        answer
    }
}

fn not_found() -> Refusal {
    (StatusCode::NOT_FOUND, "The console has no such page.".to_owned())
}

fn whole(code: StatusCode, content_type: &'static str, content: impl Into<Bytes>) -> Answer {
    streamed(code, content_type, stream::iter([content.into()]).boxed())
}

fn streamed(code: StatusCode, content_type: &'static str, content: BoxStream<'static, Bytes>) -> Answer {
    let mut answer = Response::new(StreamBody::new(content.map(|bytes| Ok(Frame::data(bytes))).boxed()));
    *answer.status_mut() = code;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in HEADERS {
        answer.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    answer
}
