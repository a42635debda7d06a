//! The connection by which members reach a node behind NAT (`docs/decisions/0085-reverse-tunnels.md`).
//!
//! The node upgrades a request to one member, and then serves HTTP/2 on it. Each stream is passed to the node's own
//! server and nowhere else, and that server authenticates its client as usual.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use parking_lot::Mutex;
use quorate_api::quorate::network::REVERSE_TUNNEL_ANNOTATION;
use quorate_env::{Backoff, Env, Scope};
use quorate_net::Executor;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tower::BoxError;

use crate::connection::balancer;
use crate::connection::balancer::pool::Pool;
use crate::connection::join::Membership;
use crate::connection::own_node::OwnNode;

const PATH: &str = "/apis/network.quorate.io/v1/nodetunnels";
const PROTOCOL: &str = "quorate-node-tunnel.v1";

/// A reachable node gets a missing address into its certificate within this time.
const DETECTION_DELAY: Duration = Duration::from_secs(5);
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INITIAL: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Pings also keep the NAT mapping alive.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// As many as the node's server has connections.
const STREAMS_MAX: u32 = 2048;
const STREAM_WINDOW_BYTES: u32 = 128 << 10;

/// Where and when a node opens its tunnel.
#[derive(Clone, Debug)]
pub struct ReverseTunnel {
    membership: Membership,
    pool: Arc<Mutex<Pool>>,
    is_forced: Option<bool>,
}

impl ReverseTunnel {
    /// Unless `is_forced` decides, the tunnel is open while members have not verified the node's address.
    pub fn new(membership: &Membership, balancer: &balancer::Handle, is_forced: Option<bool>) -> Self {
        Self { membership: membership.clone(), pool: balancer.pool(), is_forced }
    }

    pub(crate) fn start(self, server: SocketAddr, node: OwnNode, client: kube::Client, env: &Env, scope: &Scope) {
        let env = env.clone();
        let streams = scope.part("reverse-tunnel");

        scope.spawn_lasting_until_cancelled("reverse-tunnel", async move {
            let is_announced = node.borrow().as_deref().is_some_and(is_announced);
            if self.is_forced.is_none() && !is_announced {
                env.clock.sleep(DETECTION_DELAY).await;
            }

            let mut certificate = self.membership.server_tls().leaf;
            let is_wanted = || self.is_forced.unwrap_or_else(|| self.membership.lacks_address(server.ip()));
            let wanted = watch::Sender::new(is_wanted());
            let detect = async {
                while certificate.changed().await.is_ok() {
                    wanted.send_replace(is_wanted());
                }
            };

            let announce = Box::pin(announce(wanted.subscribe(), node, client, &env));
            tokio::join!(detect, announce, Box::pin(self.keep_open(wanted.subscribe(), server, &env, &streams)));
        });
    }

    async fn keep_open(&self, mut wanted: watch::Receiver<bool>, server: SocketAddr, env: &Env, scope: &Scope) {
        let mut backoff = Backoff::new(RETRY_INITIAL, RETRY_MAX, env.random.clone());
        let mut reported = String::new();

        while wanted.wait_for(|is_wanted| *is_wanted).await.is_ok() {
            match self.open_any(env).await {
                Ok(connection) => {
                    let opened = env.clock.now();
                    let streams = scope.child("streams");
                    let outcome = serve(connection, server, &mut wanted, &streams).await;
                    streams.cancel();
                    tracing::info!(error = outcome.err().map(tracing::field::debug), "the reverse tunnel has closed");

                    reported.clear();
                    if env.clock.now() - opened > RETRY_MAX {
                        backoff.reset();
                    }
                }
                Err(errors) if errors == reported => {}
                Err(errors) => {
                    tracing::warn!(errors, "no member accepts the reverse tunnel, which logs and exec need; retrying");
                    reported = errors;
                }
            }
            env.clock.sleep(backoff.next_delay()).await;
        }
    }

    async fn open_any(&self, env: &Env) -> Result<Upgraded, String> {
        // A random start spreads the nodes' tunnels over the members.
        let mut members = self.pool.lock().states();
        let first = env.random.below(members.len().max(1) as u64);
        members.rotate_left(usize::try_from(first).unwrap_or_default());
        members.sort_by_key(|state| !state.alive);

        let mut errors = Vec::new();
        for balancer::MemberState { member, .. } in members {
            let opened = env.clock.timeout(REQUEST_TIMEOUT, self.open(&member, env)).await;
            match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(connection) => {
                    tracing::info!(member, "the reverse tunnel is open");
                    return Ok(connection);
                }
                Err(error) => errors.push(format!("{member}: {error}")),
            }
        }

        errors.sort();
        Err(errors.join("; "))
    }

    async fn open(&self, member: &str, env: &Env) -> Result<Upgraded, BoxError> {
        let stream = env.clock.timeout(DIAL_TIMEOUT, TcpStream::connect(member)).await??;
        stream.set_nodelay(true)?;

        // Every member's certificate has this name, at whatever address the node reaches it.
        let name = IpAddr::from(Ipv4Addr::LOCALHOST).into();
        let connector = TlsConnector::from(Arc::new(self.membership.http1_config()?));
        let stream = connector.connect(name, stream).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;

        let request = Request::post(PATH).header(HOST, member).header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL);
        let request = request.body(Empty::<Bytes>::new())?;
        let upgrade = async {
            let response = sender.send_request(request).await?;
            match response.status() {
                StatusCode::SWITCHING_PROTOCOLS => Ok::<_, BoxError>(hyper::upgrade::on(response).await?),
                StatusCode::FORBIDDEN => Err("forbidden: join a deleted node again".into()),
                code => Err(code.to_string().into()),
            }
        };

        tokio::select! {
            upgraded = upgrade => upgraded,
            Err(error) = connection.with_upgrades() => Err(error.into()),
        }
    }
}

/// Returns when the tunnel breaks, or is no longer wanted and its last stream has ended.
async fn serve(
    connection: Upgraded,
    server: SocketAddr,
    wanted: &mut watch::Receiver<bool>,
    scope: &Scope,
) -> hyper::Result<()> {
    let streams = scope.clone();
    let service = hyper::service::service_fn(move |request| forward(request, server, streams.clone()));
    let connection = hyper::server::conn::http2::Builder::new(Executor::new(scope, "stream"))
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
        .serve_connection(connection, service);
    let mut connection = pin!(connection);

    tokio::select! {
        outcome = &mut connection => return outcome,
        _ = wanted.wait_for(|is_wanted| !is_wanted) => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

async fn forward(
    request: Request<Incoming>,
    server: SocketAddr,
    scope: Scope,
) -> std::io::Result<Response<Empty<Bytes>>> {
    let mut local = TcpStream::connect(server).await?;
    local.set_nodelay(true)?;

    scope.spawn_until_cancelled("stream", async move {
        if let Ok(stream) = hyper::upgrade::on(request).await
            && let Err(error) = tokio::io::copy_bidirectional(&mut TokioIo::new(stream), &mut local).await
        {
            tracing::debug!(%error, "a stream of the reverse tunnel broke");
        }
    });
    Ok(Response::new(Empty::new()))
}

fn is_announced(node: &Node) -> bool {
    node.annotations().contains_key(REVERSE_TUNNEL_ANNOTATION)
}

/// Keeps [`REVERSE_TUNNEL_ANNOTATION`] on the Node exactly while the tunnel is wanted.
async fn announce(mut wanted: watch::Receiver<bool>, mut node: OwnNode, client: kube::Client, env: &Env) {
    let api: Api<Node> = Api::all(client);

    loop {
        let is_wanted = *wanted.borrow_and_update();
        let outdated = node.borrow_and_update().clone().filter(|node| is_announced(node) != is_wanted);
        let Some(outdated) = outdated else {
            tokio::select! {
                Ok(()) = wanted.changed() => continue,
                Ok(()) = node.changed() => continue,
                else => return,
            }
        };

        let patch = Patch::Merge(
            json!({"metadata": {"annotations": {REVERSE_TUNNEL_ANNOTATION: is_wanted.then_some("true")}}}),
        );
        let name = outdated.name_any();
        let written = env.clock.timeout(REQUEST_TIMEOUT, api.patch(&name, &PatchParams::default(), &patch)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "cannot update the Node's annotation {REVERSE_TUNNEL_ANNOTATION}; retrying");
        }
        env.clock.sleep(RETRY_MAX).await;
    }
}
