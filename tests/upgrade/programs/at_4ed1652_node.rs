//! Parts of the node agent as 4ed1652 offered them, against servers on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_env::{Env, Scope};
use quorate_lab::authority::Authority;
use quorate_node::balancer::{self, Probe, refresh};
use quorate_node::config::{Leaf, ServerConfig, ServerTls};
use quorate_node::containerd::{Containerd, ContainerdError};
use quorate_node::events::Recorder;
use quorate_node::images::Images;
use quorate_node::network::{self, Network};
use quorate_node::objects::Objects;
use quorate_node::pod::fields::{Addresses, Allocatable};
use quorate_node::pod::manager;
use quorate_node::pod::run::Runner;
use quorate_node::probes::check::{Check, Verdict};
use quorate_node::probes::http::{Request, get};
use quorate_node::runtime::proto::{AuthConfig, ContainerConfig, PodSandboxConfig};
use quorate_node::runtime::{CriRuntime, Runtime, RuntimeError, SimulatedRuntime};
use quorate_node::server;
use quorate_node::volumes::Volumes;
use serde_json::{Value, from_value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::at_4ed1652::{DEADLINE, POLL, node};

const ANY_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);

/// An HTTP server that gives every request the same response.
async fn mock(status: u16, body: &Value, scope: &Scope) -> Result<SocketAddr> {
    let (listener, body) = (TcpListener::bind(ANY_PORT).await?, body.to_string());
    let address = listener.local_addr()?;
    let response =
        format!("HTTP/1.1 {status} Mock\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    scope.spawn_until_cancelled("mock", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = BufReader::new(&mut stream).lines();
            while head.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            drop(stream.write_all(response.as_bytes()).await);
        }
    });
    Ok(address)
}

/// A client of an API server that gives every request this body.
async fn client(body: &Value, scope: &Scope) -> Result<kube::Client> {
    let url = format!("http://{}", mock(200, body, scope).await?);
    let mut config = kube::Config::new(url.parse()?);
    // Otherwise the machine would need a trust store, even for HTTP.
    config.root_cert = Some(Vec::new());
    Ok(kube::Client::try_from(config)?)
}

fn simulated(env: &Env) -> Result<Runtime> {
    Ok(Runtime::Simulated(SimulatedRuntime::new(env.clone(), "10.244.0.0/24".parse()?)))
}

fn health_request(address: SocketAddr, https: bool) -> Request {
    let host = address.ip().to_string();
    Request { https, host, port: address.port(), path: "/healthz".into(), headers: Vec::new() }
}

#[tokio::test]
async fn http_probes_report_the_status() -> Result<()> {
    let (env, scope, root) = (Env::real(), Scope::root("program"), tempfile::tempdir()?);
    // A simulated runtime sends no probe, and an HTTP probe never calls the runtime.
    let runtime =
        Runtime::Cri(Box::new(CriRuntime::connect(&root.path().join("cri.sock"), env.clock.clone(), &scope)?));
    for status in [200, 503] {
        let address = mock(status, &json!({}), &scope).await?;
        assert_eq!(get(&health_request(address, false)).await?.status, status);
        let action = json!({"host": address.ip(), "port": address.port(), "path": "/healthz"});
        let probe = from_value(json!({"httpGet": action, "timeoutSeconds": DEADLINE.as_secs()}))?;
        match Check::new(&runtime, &env, &Container::default(), &probe, "id", None).run().await {
            Verdict::Unhealthy(why) => assert_eq!((status, &*why), (503, "HTTP probe failed with statuscode: 503")),
            verdict => assert_eq!((status, verdict), (200, Verdict::Healthy)),
        }
    }
    scope.cancel();
    Ok(())
}

#[tokio::test]
async fn the_server_rejects_an_unauthenticated_client() -> Result<()> {
    let (env, scope, root) = (Env::real(), Scope::root("program"), tempfile::tempdir()?);
    let files = Authority::create(root.path(), &[Ipv4Addr::LOCALHOST])?;
    let read = std::fs::read_to_string;
    let leaf = Leaf { cert_pem: read(&files.certificate)?, key_pem: read(&files.key)? };
    let tls = ServerTls { ca_pem: watch::channel(read(&files.ca)?).1, leaf: watch::channel(leaf).1 };
    let serving = ServerConfig { listen: Some(ANY_PORT.into()), or_any_port: false, tls: Some(tls) };
    let listener = server::listen(&serving, &scope).await?.context("no listener")?;
    let address = listener.address;

    let client = client(&json!({"metadata": {"resourceVersion": "1"}, "items": []}), &scope).await?;
    let (config, runtime) = (Arc::new(node(root.path())?), simulated(&env)?);
    let (objects, events) =
        (Objects::start(client.clone(), &scope), Recorder::start("n1", client.clone(), &env, &scope));
    let runner = Runner {
        config: Arc::clone(&config),
        env: env.clone(),
        client: client.clone(),
        runtime: runtime.clone(),
        images: Images::new(runtime.clone(), objects.clone(), events.clone(), env.clone()),
        objects,
        events,
        host: None,
        node: Allocatable::default(),
    };
    let (pods, _control) = manager::start(runner, &scope);
    server::start(server::Node { config, env: env.clone(), scope: scope.clone(), client, runtime, pods }, listener);
    let request = Request { path: "/pods".into(), ..health_request(address, true) };
    assert_eq!(env.clock.timeout(DEADLINE, get(&request)).await??.status, 401);
    scope.cancel();
    Ok(())
}

#[tokio::test]
async fn the_balancer_learns_new_members() -> Result<()> {
    let (env, scope) = (Env::real(), Scope::root("program"));
    let old = mock(200, &json!({}), &scope).await?.to_string();
    let new = mock(200, &json!({}), &scope).await?.to_string();
    let config = balancer::Config { listen: ANY_PORT.into(), members: vec![old.clone()], probe: Probe::Connect };
    let handle = balancer::start(config, &env, &scope).await?;
    let members = json!({"members": [old, new], "leader": old, "ready": true, "quorum": true});
    refresh::start(handle.clone(), client(&members, &scope).await?, env.clone(), &scope);

    // Skips the pause before the first refresh. Sockets need real time again afterwards.
    env.clock.sleep(POLL).await;
    tokio::time::pause();
    tokio::time::advance(refresh::REFRESH_PAUSE * 2).await;
    tokio::time::resume();
    let learned = async {
        while !handle.members().iter().any(|state| state.member == new) {
            env.clock.sleep(POLL).await;
        }
    };
    env.clock.timeout(DEADLINE, learned).await?;
    scope.cancel();
    Ok(())
}

#[tokio::test]
async fn a_volume_is_set_up_refreshed_and_torn_down() -> Result<()> {
    let (env, scope, root) = (Env::real(), Scope::root("program"), tempfile::tempdir()?);
    let objects = Objects::start(client(&json!({}), &scope).await?, &scope);
    let volumes = Volumes::new(root.path().into(), objects, env, Allocatable::default());
    let pod = |version: &str| {
        let item = json!({"path": "version", "fieldRef": {"fieldPath": "metadata.labels['version']"}});
        let spec = json!({"containers": [], "volumes": [{"name": "v", "downwardAPI": {"items": [item]}}]});
        let metadata = json!({"namespace": "default", "name": "web", "uid": "u", "labels": {"version": version}});
        from_value::<Pod>(json!({"metadata": metadata, "spec": spec}))
    };
    let directory = volumes.volume_dir("u", "v");
    volumes.set_up(&pod("1")?, &Addresses::default()).await?;
    assert_eq!(std::fs::read_to_string(directory.join("version"))?, "1");
    volumes.refresh(&pod("2")?, &Addresses::default()).await?;
    assert_eq!(std::fs::read_to_string(directory.join("version"))?, "2");
    volumes.tear_down("u").await?;
    assert!(!directory.exists());
    scope.cancel();
    Ok(())
}

#[expect(dead_code, reason = "these calls need containerd, so they are only compiled")]
async fn with_containerd(config: &quorate_node::Config, env: &Env, runtime: &CriRuntime) {
    let _prepared: Result<Containerd, ContainerdError> = Containerd::prepare(config, &env.clock).await;
    let _ids: [Result<String, RuntimeError>; 3] = [
        runtime.pull_image("image", None::<AuthConfig>).await,
        runtime.run_sandbox(PodSandboxConfig::default()).await,
        runtime.create_container("sandbox", ContainerConfig::default(), PodSandboxConfig::default()).await,
    ];
}

#[expect(dead_code, reason = "this call needs root, so it is only compiled")]
async fn with_root(config: network::Config, env: &Env, scope: &Scope, client: kube::Client) {
    let _started: Result<network::Handle, network::StartError> = Network::start(config, env, scope, client).await;
}
