//! Loads the kubeconfig that a command connects with, and writes those that a PKI directory issues.

pub mod admin;
pub mod damage;
pub mod names;
pub mod search;

use std::path::Path;

use anyhow::{Context, anyhow};
use kube::config::Kubeconfig;
use quorate_api::kubeconfig::problem;
use quorate_apiserver_pki::{Leaf, Pki, kubeconfig, write_private};
use quorate_env::Env;

pub const CLUSTER: &str = "quorate";
pub const USER: &str = "kubernetes-admin";

pub fn load(path: &Path) -> anyhow::Result<Kubeconfig> {
    let text = damage::read_text(path)?;
    // The library's error quotes the lines around the mistake, which may hold a key or a token.
    Kubeconfig::read_from(path).map_err(|_quoting| anyhow!(problem(&text)))
}

pub fn render(pki: &Pki, server: &str, user: &str, leaf: &Leaf) -> String {
    let server = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
    kubeconfig(CLUSTER, &server, pki.cluster().pem(), user, leaf)
}

/// Writes a file that only its owner can read. `flag` is what named `path`.
pub fn save(text: &str, flag: &str, path: &Path, env: &Env) -> anyhow::Result<()> {
    write_private(path, text.as_bytes(), env).with_context(|| {
        let path = path.display();
        format!("{flag} {path}: the kubeconfig is not written; name another file")
    })
}
