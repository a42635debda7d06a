//! A kubeconfig that survives a member's death: it points at a loopback port, and its exec plugin starts the balancer there.
//!
//! Clients skip the plugin of a user who has a certificate, so the certificate travels in the plugin's environment.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_api::kubeconfig::Kubeconfig;
use quorate_apiserver_pki::kubeconfig::cluster_entry;
use quorate_apiserver_pki::{Leaf, Pki};
use quorate_env::Clock;
use serde_json::{Value, json};
use tokio::net::TcpStream;

const API_VERSION: &str = "client.authentication.k8s.io/v1";
const CREDENTIAL: &str = "BALANCER_CREDENTIAL";
/// With it the balancer asks the cluster for its members.
const ROOTS: &str = "BALANCER_CA";
/// Below the node ports and the kernel's ephemeral ports.
const FIRST_PORT: u16 = 20_000;
const PORTS: u16 = 10_000;
const IDLE_EXIT: Duration = Duration::from_mins(5);
/// Shorter than [`IDLE_EXIT`], so that a client that has paused calls the plugin again before it dials.
const CREDENTIAL_LIFE: Duration = Duration::from_mins(1);
const START_LOOKS: u32 = 1000;
const START_LOOK: Duration = Duration::from_millis(10);

/// The port follows from the cluster and its members, so that different lists do not share a balancer.
pub(crate) fn kubeconfig(pki: &Pki, members: &[String], cluster: &str, user: &str, leaf: &Leaf) -> String {
    let members = members.join(",");
    let hash = ring::digest::digest(&ring::digest::SHA256, (pki.ca_hash() + &members).as_bytes());
    let port = FIRST_PORT + u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]]) % PORTS;
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string();
    let credential = json!({"clientCertificateData": leaf.certificate, "clientKeyData": leaf.key});
    let exec = json!({
        "apiVersion": API_VERSION, "command": "quorate", "interactiveMode": "Never",
        "args": ["balancer", "--exec-plugin", "--listen", listen, "--members", members],
        "env": [{"name": CREDENTIAL, "value": credential.to_string()}, {"name": ROOTS, "value": pki.cluster().pem()}],
        "installHint": "This kubeconfig needs the quorate program on PATH.",
    });
    let server = cluster_entry(&format!("https://{listen}"), pki.cluster().pem());
    Kubeconfig::single((cluster, server), (user, json!({"exec": exec}))).to_yaml()
}

/// Starts a balancer unless one listens, and returns the ExecCredential. The connection resets its idle time.
pub(crate) async fn exec_plugin(listen: SocketAddr, members: &[String]) -> anyhow::Result<String> {
    let credential = std::env::var(CREDENTIAL).ok().and_then(|text| serde_json::from_str::<Value>(&text).ok());
    let mut status = credential.filter(Value::is_object).with_context(|| {
        format!("--exec-plugin: {CREDENTIAL} is missing or invalid; write the kubeconfig with `quorate kubeconfig --failover`")
    })?;
    let clock = Clock::real();
    if TcpStream::connect(listen).await.is_err() {
        start(listen, members, &clock).await?;
    }
    status["expirationTimestamp"] = (clock.wall() + CREDENTIAL_LIFE).strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
    Ok(json!({"apiVersion": API_VERSION, "kind": "ExecCredential", "status": status}).to_string() + "\n")
}

/// What a balancer that the exec plugin has started can ask the cluster with.
pub(crate) async fn inherited_credentials() -> anyhow::Result<Option<kube::Config>> {
    let (Ok(credential), Ok(roots)) = (std::env::var(CREDENTIAL), std::env::var(ROOTS)) else { return Ok(None) };
    let credential: Value = serde_json::from_str(&credential).context(CREDENTIAL)?;
    let text = |field: &str| credential[field].as_str().unwrap_or_default().to_owned();
    let leaf = Leaf { certificate: text("clientCertificateData"), key: text("clientKeyData") };
    let file = quorate_apiserver_pki::kubeconfig("quorate", "https://localhost", &roots, "user", &leaf);
    let (file, options) = (kube::config::Kubeconfig::from_yaml(&file)?, kube::config::KubeConfigOptions::default());
    Ok(Some(kube::Config::from_custom_kubeconfig(file, &options).await?))
}

/// Of balancers that start at once, one gets the port and the others exit.
async fn start(listen: SocketAddr, members: &[String], clock: &Clock) -> anyhow::Result<()> {
    let (members, idle) = (members.join(","), format!("{}s", IDLE_EXIT.as_secs()));
    let mut balancer = Command::new(std::env::current_exe()?);
    balancer.args(["balancer", "--listen", &listen.to_string(), "--members", &members, "--idle-exit", &idle]);
    // It outlives the client: no pipe of the client's, and no Ctrl-C.
    balancer.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    drop(balancer.current_dir("/").spawn().context("cannot start the balancer")?);
    for _ in 0..START_LOOKS {
        if TcpStream::connect(listen).await.is_ok() {
            return Ok(());
        }
        clock.sleep(START_LOOK).await;
    }
    bail!("the balancer did not start; run `quorate balancer --listen {listen} --members {members}` to see why")
}
