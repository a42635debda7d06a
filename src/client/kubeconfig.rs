//! Loads the kubeconfig that a command connects with.

use std::path::Path;

use anyhow::anyhow;
use kube::config::Kubeconfig;
use quorate_api::kubeconfig::problem;

pub(crate) fn load(path: &Path) -> anyhow::Result<Kubeconfig> {
    let text = std::fs::read_to_string(path)?;
    // The library's error quotes the lines around the mistake, which may hold a key or a token.
    Kubeconfig::read_from(path).map_err(|_quoting| anyhow!(problem(&text)))
}
