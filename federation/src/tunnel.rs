//! The tunnel between an agent and the hub.
//!
//! The agent opens one connection to the hub's API and upgrades it. The roles then reverse: the hub is an HTTP/2 client,
//! and the agent is a server that passes each request to its cluster's API server. HTTP/2 cannot switch protocols, so a
//! request that needs to (`exec`, `port-forward`) travels as HTTP/1.1 inside a CONNECT stream.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::UPGRADE;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioTimer;
use quorate_env::Scope;
use quorate_net::Executor;

use crate::relay;
use crate::routes::{self, Body, BoxError};

/// The value of the `Upgrade` header.
pub(crate) const PROTOCOL: &str = "quorate-tunnel.v1";
/// Both ends ping a silent tunnel, which also keeps NAT mappings alive.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
const STREAMS_MAX: u32 = 4000;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Large enough that streams whose readers stall cannot block the others.
const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX * STREAM_WINDOW_BYTES;

/// The hub's end: a client of the member. `scope` is cancelled when the tunnel breaks.
pub(crate) async fn client(connection: Upgraded, scope: &Scope) -> hyper::Result<kube::Client> {
    let (sender, driver) = hyper::client::conn::http2::Builder::new(Executor::new(scope, "tunnel"))
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake(connection)
        .await?;
    let (ended, scope) = (scope.clone(), scope.clone());
    scope.spawn_until_cancelled("tunnel", async move {
        let outcome = driver.await;
        tracing::debug!(?outcome, "a tunnel closed");
        ended.cancel();
    });
    Ok(kube::Client::new(tower::service_fn(move |request| send(sender.clone(), request, scope.clone())), "default"))
}

fn send(
    mut sender: SendRequest<kube::client::Body>,
    mut request: Request<kube::client::Body>,
    scope: Scope,
) -> BoxFuture<'static, Result<Response<Incoming>, BoxError>> {
    Box::pin(async move {
        if !request.headers().contains_key(UPGRADE) {
            *request.uri_mut() = format!("http://member{}", target(request.uri())).parse()?;
            return Ok(sender.send_request(request).await?);
        }
        let opened = sender.send_request(Request::connect("member:80").body(kube::client::Body::empty())?).await?;
        let (mut sender, driver) = hyper::client::conn::http1::handshake(hyper::upgrade::on(opened).await?).await?;
        scope.spawn_until_cancelled("upgrade", async move { drop(driver.with_upgrades().await) });
        Ok(sender.send_request(request).await?)
    })
}

/// The agent's end: serves the hub's requests until the tunnel breaks. Cancel `scope` afterwards.
pub(crate) async fn serve(connection: Upgraded, member: kube::Client, scope: &Scope) -> hyper::Result<()> {
    let tasks = scope.clone();
    let service = hyper::service::service_fn(move |request| handle(member.clone(), request, tasks.clone()));
    hyper::server::conn::http2::Builder::new(Executor::new(scope, "tunnel"))
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        // The hub abandons many requests at once when it finds the member unreachable.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .serve_connection(connection, service)
        .await
}

fn handle(
    member: kube::Client,
    request: Request<Incoming>,
    scope: Scope,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    Box::pin(async move {
        if request.method() != Method::CONNECT {
            let target = target(request.uri()).to_owned();
            let request = request.map(|body| body.map_err(BoxError::from).boxed_unsync());
            let answer = relay::forward(&member, &target, request, &scope, None).await;
            return Ok(answer.unwrap_or_else(|status| routes::failure(&status)));
        }
        let (stream, tasks) = (hyper::upgrade::on(request), scope.clone());
        scope.spawn_until_cancelled("upgrade", async move {
            let Ok(stream) = stream.await else { return };
            let service = hyper::service::service_fn(move |request| handle(member.clone(), request, tasks.clone()));
            drop(hyper::server::conn::http1::Builder::new().serve_connection(stream, service).with_upgrades().await);
        });
        Ok(Response::new(routes::full(Bytes::new())))
    })
}

fn target(uri: &http::Uri) -> &str {
    uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str)
}
