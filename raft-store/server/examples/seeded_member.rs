//! A member of the store with the bug that `QUORATE_SEEDED_BUG` names, which `make robustness` must reject.
//!
//! It stands in for `quorate store` with the flags that `quorate-rigs` passes. That way the real program never has a seeded
//! bug, and only the store is compiled a second time.

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::path::Path;

use anyhow::{Context, Result};
use quorate_env::{Env, Scope};
use quorate_net::peer::PeerIdentity;
use quorate_raft_store::etcd::{Etcd, Options};
use quorate_raft_store::{Config, Store, bugs};
use quorate_raft_store_server::{ClientTls, Listening, StatusRoute, Url, full_front, serve};
use tokio::signal::unix::{SignalKind, signal};

const STATUS: StatusRoute = StatusRoute { path: "/status", answer: |_store| serde_json::Value::Null };

#[tokio::main]
async fn main() -> Result<()> {
    let bug = std::env::var("QUORATE_SEEDED_BUG").context("set QUORATE_SEEDED_BUG, for example to StaleRead")?;
    bugs::arm(bug.parse().map_err(anyhow::Error::msg)?);

    let env = Env::real();
    let scope = Scope::root("member");
    let store = Store::open(config(&env)?, env.clone(), scope.child("store")).await?;
    let mut terminate = signal(SignalKind::terminate())?;

    let etcd = Etcd::new(store.clone(), Options::default(), env.random.clone(), scope.child("etcd"));
    let front = full_front(&etcd, &store, None, STATUS, &env.clock)?;
    let listening = Listening::on("--listen-client-urls", &url("--listen-client-urls")?, &ClientTls::default()).await?;
    scope.spawn_lasting("listener", serve(listening, front, env.clock.clone(), scope.clone()));

    terminate.recv().await;
    store.close().await;
    Ok(())
}

fn config(env: &Env) -> Result<Config> {
    let mut initial_members = BTreeMap::new();
    for member in flag("--initial-cluster")?.split(',') {
        let (name, url) = member.split_once('=').context("--initial-cluster: expected NAME=URL")?;
        initial_members.insert(name.to_owned(), Url::parse("--initial-cluster", url)?.address);
    }

    let ca = read_to_string(flag("--peer-trusted-ca-file")?)?;
    let certificate = read_to_string(flag("--peer-cert-file")?)?;
    let key = read_to_string(flag("--peer-key-file")?)?;

    Ok(Config {
        peer_listen: vec![url("--listen-peer-urls")?.address.parse()?],
        peer_advertise: url("--initial-advertise-peer-urls")?.address,
        peer_tls: Some(PeerIdentity::new(&ca, &certificate, &key, &env.clock)?.into()),
        initial_members,
        joins: flag("--initial-cluster-state")? == "existing",
        ..Config::single(&flag("--name")?, Path::new(&flag("--data-dir")?).join("store"))
    })
}

fn flag(name: &str) -> Result<String> {
    std::env::args().skip_while(|word| word != name).nth(1).with_context(|| format!("{name} is required"))
}

fn url(name: &str) -> Result<Url> {
    Url::parse(name, &flag(name)?)
}
