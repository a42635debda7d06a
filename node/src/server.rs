//! The node's HTTPS server: logs, exec, attach and port-forward for the API server, health and metrics for others.
//!
//! A client is known by a certificate of the cluster's authority, or by a token. Administrators may do everything; anybody
//! else is asked about at the API (`nodes/metrics`, `nodes/proxy` …).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use jiff::Timestamp;
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Pod;
use quorate_env::{Env, Scope};
use quorate_net::Acceptor;
use rustls::pki_types::CertificateDer;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, ServerConfig};
use crate::host::machine::Capacity;
use crate::pod::manager::Pods;
use crate::pod::run::HostParts;
use crate::runtime::{ContainerState, PodObservation, Runtime};
use crate::usage::stats::Collector;

mod cadvisor;
mod exposition;
mod identity;
mod log;
mod machine_logs;
mod metrics;
mod places;
mod probes;
mod resource;
mod revalidate;
mod stream;
mod summary;
mod tls;
mod token_budget;
mod volume_metrics;

pub use tls::TlsError;

/// Of a request's head, which with the total in `places.rs` bounds the memory of unauthenticated clients. The command of
/// an exec may fill a URL of 64 KiB.
const BUFFER_MAX_BYTES: usize = 96 << 10;
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// For the head of the next request: longer than scrapers usually pause.
const IDLE_LIMIT: Duration = Duration::from_secs(90);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What the handlers work with.
#[derive(Clone)]
pub struct Node {
    pub config: Arc<Config>,
    pub env: Env,
    pub scope: Scope,
    pub client: kube::Client,
    pub runtime: Runtime,
    pub pods: Pods,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("name", &self.config.name).finish_non_exhaustive()
    }
}

/// What statistics and metrics are made of, beside the [`Node`].
#[derive(Default)]
pub(crate) struct Sources {
    /// Without it, they leave out what pods have in their cgroups and directories.
    host: Option<HostParts>,
    certificate_expiry: Option<watch::Receiver<Timestamp>>,
    registry: prometheus::Registry,
    capacity: OnceCell<Capacity>,
    sandbox_images: cadvisor::SandboxImages,
}

impl Sources {
    pub(crate) fn new(host: Option<HostParts>, config: &Config) -> Self {
        let (certificate_expiry, registry) =
            (config.registration.certificate_expiry.clone(), config.server.metrics.clone());
        Self { host, certificate_expiry, registry, ..Self::default() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot listen on {address}; is another node running here? (--node-port chooses another)")]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A refusal in the plain form that the API server turns into a `Status`.
#[derive(Debug)]
pub(crate) struct Refusal(StatusCode, String);

impl Refusal {
    fn not_found(message: String) -> Self {
        Self(StatusCode::NOT_FOUND, message)
    }

    fn bad_request(message: String) -> Self {
        Self(StatusCode::BAD_REQUEST, message)
    }

    fn internal(message: String) -> Self {
        Self(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

/// The listening socket with its certificate, if the configuration names both.
pub struct Listener {
    /// Where it listens in fact.
    pub address: SocketAddr,
    socket: TcpListener,
    acceptor: watch::Receiver<tls::Tls>,
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listener").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Listen before anything else is started: a port in use then leaves nothing behind.
pub async fn listen(config: &ServerConfig, scope: &Scope) -> Result<Option<Listener>, ServeError> {
    let (Some(address), Some(tls)) = (config.listen, &config.tls) else { return Ok(None) };
    let acceptor = tls::acceptor(tls, scope)?;
    let failed = |source| ServeError::Listen { address, source };
    let socket = match TcpListener::bind(address).await {
        Err(error) if config.or_any_port && error.kind() == ErrorKind::AddrInUse => {
            TcpListener::bind(SocketAddr::new(address.ip(), 0)).await
        }
        outcome => outcome,
    };
    let socket = socket.map_err(failed)?;
    Ok(Some(Listener { address: socket.local_addr().map_err(failed)?, socket, acceptor }))
}

/// Serve until the scope ends.
pub(crate) fn serve(node: Node, sources: Sources, listener: Listener) {
    let Listener { socket: listener, acceptor, .. } = listener;
    // A connection that fails, or what it has begun, is its client's trouble.
    let (scope, connections) = (node.scope.clone(), node.scope.part("connections"));
    let node = Node { scope: connections.clone(), ..node };
    let places = places::Places::new(places::LIMITS);
    let collector =
        Collector::new(node.config.clone(), node.runtime.clone(), node.env.clock.clone(), sources.host.clone());
    let summaries = summary::Summaries::new(collector, node.env.clock.wall());
    let gate = Arc::new(identity::Gate::new(node.config.name.clone(), node.client.clone(), node.env.clock.clone()));
    let router = router(node.clone(), Arc::clone(&gate))
        .layer(axum::Extension(Arc::new(summaries)))
        .layer(axum::Extension(Arc::new(sources)));
    let mut incoming = Acceptor::new(listener, &node.env.clock, ACCEPT_PAUSE)
        .on_error(|error| tracing::debug!(%error, "connection not accepted"));
    scope.spawn_lasting_until_cancelled("server", async move {
        loop {
            let (stream, peer) = incoming.accept().await;
            let Some(place) = places.take().await else { return };
            let router = router.clone().layer(axum::Extension(Arc::clone(&place)));
            let node = node.clone();
            let access = Access { tls: acceptor.clone(), gate: Arc::clone(&gate), closing: place.closing() };
            connections.spawn_until_cancelled("connection", async move {
                tokio::select! {
                    () = connection(stream, peer, access, router, node) => {}
                    () = place.displaced() => tracing::debug!(%peer, "closing a displaced or revoked connection"),
                }
            });
        }
    });
}

/// What admits a connection's client, and what closes the connection.
struct Access {
    tls: watch::Receiver<tls::Tls>,
    gate: Arc<identity::Gate>,
    closing: CancellationToken,
}

impl Access {
    /// Checks in a task of its own, since an upgraded connection outlives the task that accepted it.
    fn revalidate(
        self,
        chain: Vec<CertificateDer<'static>>,
        caller: identity::Caller,
        node: &Node,
    ) -> revalidate::OpenStream {
        let clock = node.env.clock.clone();
        let open_stream = revalidate::OpenStream::default();
        let stream = open_stream.clone();

        node.scope.spawn_until_cancelled("revalidation", async move {
            tokio::select! {
                () = self.closing.cancelled() => return,
                () = revalidate::until_untrusted(&chain, self.tls, &clock) => {}
                () = stream.until_refused(&self.gate, &caller, &clock) => {}
            }
            tracing::info!(client = %caller.address, "closing a connection whose credentials or rights are no longer valid");
            self.closing.cancel();
        });
        open_stream
    }
}

async fn connection(stream: TcpStream, peer: SocketAddr, mut access: Access, router: Router, node: Node) {
    let acceptor = access.tls.borrow_and_update().acceptor.clone();
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, %peer, "the connection sends in its own time");
    }
    let stream = match node.env.clock.timeout(HANDSHAKE_LIMIT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%error, %peer, "handshake failed");
            return;
        }
        Err(_elapsed) => return,
    };
    let caller = identity::Caller { certified: identity::of(&stream), address: peer.ip() };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let open_stream = access.revalidate(chain, caller.clone(), &node);
    let router = router.layer(axum::Extension(caller)).layer(axum::Extension(open_stream));
    let service = TowerToHyperService::new(router);
    // Streams take over the connection, which only version 1.1 allows.
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_LIMIT)
        .max_buf_size(BUFFER_MAX_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    if let Err(error) = connection.await {
        tracing::debug!(%error, %peer, "connection ended");
    }
}

fn router(node: Node, gate: Arc<identity::Gate>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/pods", get(pods))
        .route("/runningpods", get(running_pods))
        .route("/runningpods/", get(running_pods))
        .route("/logs/", get(machine_logs::serve))
        .route("/logs/{*path}", get(machine_logs::serve))
        .route("/metrics", get(metrics::metrics))
        .route("/metrics/cadvisor", get(cadvisor::metrics))
        .route("/metrics/probes", get(probes::metrics))
        .route("/metrics/slis", get(metrics::health_checks))
        .route("/metrics/resource", get(resource::metrics))
        .route("/stats/summary", get(summary::summary))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(log::container_logs))
        .route("/exec/{namespace}/{pod}/{container}", any(stream::exec))
        .route("/attach/{namespace}/{pod}/{container}", any(stream::attach))
        .route("/portForward/{namespace}/{pod}", any(stream::port_forward))
        .layer(axum::middleware::from_fn_with_state(gate, identity::authorize))
        .with_state(node)
}

async fn pods(State(node): State<Node>) -> Response {
    pod_list(node.pods.all().iter().map(|pod| pod.as_ref().clone()).collect())
}

/// What the runtime runs, whatever the API says.
async fn running_pods(State(node): State<Node>) -> Result<Response, Refusal> {
    let observed = node.runtime.observe().await.map_err(|error| Refusal::internal(error.to_string()))?;
    let ours = observed.values().filter(|pod| crate::pod::manager::is_ours(pod, &node.config.name, true));
    let items = ours.filter_map(|pod| {
        let sandbox = pod.sandboxes.iter().find(|sandbox| sandbox.ready)?;
        let running = pod.containers.iter().filter(|container| container.state == ContainerState::Running);
        let containers: Vec<_> = running.map(|own| json!({"name": own.name, "image": own.image})).collect();
        let metadata = json!({"name": sandbox.name, "namespace": sandbox.namespace, "uid": sandbox.uid});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"containers": containers}})).ok()
    });
    Ok(pod_list(items.collect()))
}

fn pod_list(items: Vec<Pod>) -> Response {
    match serde_json::to_vec(&List::<Pod> { items, ..Default::default() }) {
        Ok(list) => ([(header::CONTENT_TYPE, "application/json")], list).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// What the runtime held at the last relist. A scrape thus costs the runtime nothing, and still succeeds while it hangs.
async fn observed(node: &Node) -> Result<Arc<BTreeMap<String, PodObservation>>, Refusal> {
    match node.pods.observed() {
        Some(observed) => Ok(observed),
        None => node.runtime.observe().await.map(Arc::new).map_err(|error| Refusal::internal(error.to_string())),
    }
}

/// The pod a path names.
fn find(node: &Node, namespace: &str, name: &str) -> Result<Arc<Pod>, Refusal> {
    node.pods.find(namespace, name).ok_or_else(|| Refusal::not_found(format!("pod \"{name}\" not found")))
}

type ContainerPath = Path<(String, String, String)>;
