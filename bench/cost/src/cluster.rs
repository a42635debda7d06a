//! A bootstrapped API server on a simulated disk, and clients of it.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use quorate_apiserver::bootstrap;
use quorate_apiserver_outbound::body::Body;
use quorate_apiserver_pki::Pki;
use quorate_apiserver_pki::identity::Identity;
use quorate_apiserver_server::config::ServerConfig;
use quorate_apiserver_server::inprocess::InProcess;
use quorate_apiserver_server::server::Server;
use quorate_env::{Env, Scope};
use quorate_raft_store::{Config, Disk, SimulatedDisk, Store};
use serde_json::Value;
use tower::ServiceExt;

pub(crate) const JSON: &str = "application/json";
const SEED: u64 = 7;
const BOOTSTRAP_LIMIT: Duration = Duration::from_secs(60);
const BOOTSTRAP_POLL: Duration = Duration::from_millis(20);

pub(crate) struct Cluster {
    pub(crate) disk: SimulatedDisk,
    pub(crate) store: Store,
    pub(crate) env: Env,
    server: Server,
    _scope: Scope,
}

/// A request with its client, made before the counting starts.
pub(crate) struct Call {
    client: InProcess,
    request: Request<Full<Bytes>>,
}

impl Cluster {
    #[expect(clippy::field_reassign_with_default, reason = "`run COMMIT` builds this where a literal is not allowed")]
    pub(crate) async fn start() -> Result<Self> {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse()?, SEED);
        let scope = Scope::root("cost");
        let disk = SimulatedDisk::default();
        let config = Config { disk: Disk::Simulated(disk.clone()), ..Config::in_memory("m1") };
        let store = Store::open(config, env.clone(), scope.child("store")).await?;

        let directory = tempfile::tempdir()?;
        let pki = Pki::create(&directory.path().join("pki"), &env)?;
        let mut config = ServerConfig::default();
        config.pki = Some(pki.into());
        let routes = quorate_apiserver_services::Services::default().routes();
        let server = Server::start(config, routes, store.clone(), env.clone(), scope.child("api"))?;
        bootstrap::start(&server, &scope);

        let deadline = env.clock.now() + BOOTSTRAP_LIMIT;
        while !server.ready() {
            ensure!(env.clock.now() < deadline, "the API server is not ready after {BOOTSTRAP_LIMIT:?}");
            env.clock.sleep(BOOTSTRAP_POLL).await;
        }

        Ok(Self { disk, store, env, server, _scope: scope })
    }

    pub(crate) fn get(&self, user: &Identity, path: &str) -> Result<Call> {
        let request = Request::get(path).body(Full::default())?;
        Ok(Call { client: self.server.in_process(user.clone(), None), request })
    }

    pub(crate) fn write(&self, user: &Identity, method: Method, path: &str, media: &str, body: &Value) -> Result<Call> {
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, media);
        let request = request.body(Full::from(body.to_string()))?;
        Ok(Call { client: self.server.in_process(user.clone(), None), request })
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<()> {
        self.write(&Identity::api_server(), Method::POST, path, JSON, object)?.finish().await
    }
}

impl Call {
    /// The response with its body unread. A refusal is an error, since it would be counted as a cheap request.
    pub(crate) async fn send(self) -> Result<Response<Body>> {
        let response = self.client.oneshot(self.request).await?;
        if response.status().is_success() {
            return Ok(response);
        }

        let status = response.status();
        let body = response.into_body().collect().await.map_err(|error| anyhow!(error))?;
        Err(anyhow!("{status}: {}", String::from_utf8_lossy(&body.to_bytes())))
    }

    /// Sends the request and discards the response's frames.
    pub(crate) async fn finish(self) -> Result<()> {
        let mut body = self.send().await?.into_body();
        while let Some(frame) = body.frame().await {
            frame.map_err(|error| anyhow!(error))?;
        }
        Ok(())
    }
}
