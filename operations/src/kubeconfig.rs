//! Loads the kubeconfig that a command connects with, and writes those that a PKI directory issues.

pub mod admin;
pub mod damage;
mod identity;
pub mod names;
pub mod search;
mod write;

use quorate_apiserver_pki::{Leaf, Pki, kubeconfig};

pub use self::write::save;

pub const CLUSTER: &str = "quorate";
pub const USER: &str = "kubernetes-admin";

pub fn render(pki: &Pki, server: &str, user: &str, leaf: &Leaf) -> String {
    let server = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
    kubeconfig(CLUSTER, &server, pki.cluster().pem(), user, leaf)
}
