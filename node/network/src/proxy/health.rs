//! Answers load balancers' health checks as kube-proxy does: on a `healthCheckNodePort` whether this node has a ready endpoint
//! of a Service whose `externalTrafficPolicy` is `Local`, and on port 10256 whether the node should get traffic at all.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use quorate_env::{Clock, Env, Scope};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::catalog::{Group, ServiceKey};
use crate::listen;

/// Connections of one port that are served at once; further ones wait in the socket's backlog.
const MAX_CONNECTIONS: usize = 64;
/// A connection carries one request and is closed after this at the latest.
const CONNECTION_DEADLINE: Duration = Duration::from_secs(5);
const NODE_HEALTH_PORT: u16 = 10256;
const PROXY_MODE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 10249);

/// The response to a request for a path.
type Responder = Arc<dyn Fn(&str) -> Response<Full<Bytes>> + Send + Sync>;

#[derive(Debug)]
pub(crate) struct HealthChecks {
    servers: BTreeMap<ServiceKey, Server>,
    /// Where load balancers reach this node.
    addresses: Vec<IpAddr>,
    proxy_healthy: Arc<AtomicBool>,
    node_leaving: Arc<AtomicBool>,
    clock: Clock,
    scope: Scope,
}

#[derive(Debug)]
struct Server {
    check: Arc<Check>,
    _stop: DropGuard,
}

#[derive(Debug)]
struct Check {
    service: ServiceKey,
    port: u16,
    local_endpoints: AtomicUsize,
    proxy_healthy: Arc<AtomicBool>,
}

impl HealthChecks {
    pub(crate) fn new(ipv6: Option<Ipv6Addr>, env: &Env, scope: &Scope) -> Self {
        let (proxy_healthy, node_leaving) = (Arc::default(), Arc::default());
        let addresses = [Ipv4Addr::UNSPECIFIED.into()].into_iter().chain(ipv6.map(IpAddr::V6)).collect();
        Self {
            servers: BTreeMap::new(),
            addresses,
            proxy_healthy,
            node_leaving,
            clock: env.clock.clone(),
            scope: scope.clone(),
        }
    }

    /// Opens the ports that belong to no Service.
    pub(crate) fn serve_node(&self) {
        let (healthy, leaving, clock) = (self.proxy_healthy.clone(), self.node_leaving.clone(), self.clock.clone());
        let health: Responder = Arc::new(move |path| {
            node_response(path, healthy.load(Ordering::Relaxed), leaving.load(Ordering::Relaxed), clock.wall())
        });
        let mode: Responder =
            Arc::new(|path| if path == "/proxyMode" { Response::new(Full::from("nftables")) } else { not_found() });
        let public = self.addresses.iter().map(|address| (SocketAddr::new(*address, NODE_HEALTH_PORT), health.clone()));
        for (address, respond) in public.chain([(PROXY_MODE, mode)]) {
            self.scope.spawn_until_cancelled("health-check", serve(address, respond, self.clock.clone()));
        }
    }

    /// A node that is being removed asks load balancers to drain it.
    pub(crate) fn set_node_leaving(&self, leaving: bool) {
        self.node_leaving.store(leaving, Ordering::Relaxed);
    }

    /// While the rules cannot be written, every check fails.
    pub(crate) fn set_proxy_healthy(&self, healthy: bool) {
        self.proxy_healthy.store(healthy, Ordering::Relaxed);
    }

    /// Opens, moves or closes the port of a Service, and counts its ready endpoints on `node`.
    pub(crate) fn set<'a>(
        &mut self,
        service: &ServiceKey,
        port: Option<u16>,
        groups: impl Iterator<Item = &'a Group>,
        node: &str,
    ) {
        let running = self.servers.remove(service).filter(|server| Some(server.check.port) == port);
        let Some(port) = port else { return };
        let endpoints = groups.flat_map(|group| &group.endpoints);
        let local = endpoints.filter(|endpoint| endpoint.ready && endpoint.node.as_deref() == Some(node));
        // A dual-stack pod is an endpoint of each family.
        let (ipv4, ipv6): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
            local.map(|endpoint| endpoint.address).partition(IpAddr::is_ipv4);
        let server = running.unwrap_or_else(|| self.start(service, port));
        server.check.local_endpoints.store(ipv4.len().max(ipv6.len()), Ordering::Relaxed);
        self.servers.insert(service.clone(), server);
    }

    fn start(&self, service: &ServiceKey, port: u16) -> Server {
        let check = Arc::new(Check {
            service: service.clone(),
            port,
            local_endpoints: AtomicUsize::new(0),
            proxy_healthy: self.proxy_healthy.clone(),
        });
        let stop = CancellationToken::new();
        for address in self.addresses.iter().map(|address| SocketAddr::new(*address, port)) {
            let (served, clock, stopped) = (check.clone(), self.clock.clone(), stop.clone());
            self.scope.spawn_until_cancelled("health-check", async move {
                stopped.run_until_cancelled(serve(address, Arc::new(move |_| served.response()), clock)).await;
            });
        }
        Server { check, _stop: stop.drop_guard() }
    }
}

async fn serve(address: SocketAddr, respond: Responder, clock: Clock) {
    let mut acceptor = listen::when_free(address, "health checks", &clock).await;
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            (stream, _) = acceptor.accept(), if connections.len() < MAX_CONNECTIONS => {
                connections.push(clock.timeout(CONNECTION_DEADLINE, answer(stream, respond.clone())));
            }
            Some(_ended) = connections.next() => {}
        }
    }
}

async fn answer(stream: TcpStream, respond: Responder) {
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        std::future::ready(Ok::<_, Infallible>(respond(request.uri().path())))
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    if let Err(error) = http.keep_alive(false).serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a health check ended early");
    }
}

impl Check {
    fn response(&self) -> Response<Full<Bytes>> {
        let (count, healthy) =
            (self.local_endpoints.load(Ordering::Relaxed), self.proxy_healthy.load(Ordering::Relaxed));
        let body = json!({
            "service": {"namespace": self.service.namespace, "name": self.service.name},
            "localEndpoints": count,
            "serviceProxyHealthy": healthy,
        });
        let mut response = verdict(count > 0 && healthy, format!("{body:#}"));
        response.headers_mut().insert("x-load-balancing-endpoint-weight", count.into());
        response
    }
}

fn node_response(path: &str, healthy: bool, leaving: bool, now: jiff::Timestamp) -> Response<Full<Bytes>> {
    let mut body = json!({"lastUpdated": now.to_string(), "currentTime": now.to_string(), "healthy": healthy});
    match path {
        "/livez" => verdict(healthy, body.to_string()),
        "/healthz" => {
            body["nodeEligible"] = (!leaving).into();
            verdict(healthy && !leaving, body.to_string())
        }
        _ => not_found(),
    }
}

fn verdict(is_good: bool, json: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(json));
    *response.status_mut() = if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn not_found() -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from("404 page not found\n"));
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaving_node_is_alive_but_wants_no_traffic() {
        let status =
            |path, healthy, leaving| node_response(path, healthy, leaving, jiff::Timestamp::UNIX_EPOCH).status();
        assert_eq!([status("/healthz", true, false), status("/livez", true, true)], [200, 200]);
        assert_eq!([status("/healthz", true, true), status("/livez", false, false)], [503, 503]);
        assert_eq!(status("/", true, false), 404);
    }
}
