//! Kubeconfig files with everything embedded.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::kubeconfig::Kubeconfig;
use serde_json::{Value, json};

use super::Leaf;

/// A kubeconfig for `user` at `server` (a URL).
pub fn kubeconfig(cluster: &str, server: &str, ca_pem: &str, user: &str, leaf: &Leaf) -> String {
    let (certificate, key) = (STANDARD.encode(&leaf.certificate), STANDARD.encode(&leaf.key));
    let credentials = json!({"client-certificate-data": certificate, "client-key-data": key});
    Kubeconfig::single((cluster, cluster_entry(server, ca_pem)), (user, credentials)).to_yaml()
}

/// The fields of a cluster whose CA is embedded.
pub fn cluster_entry(server: &str, ca_pem: &str) -> Value {
    json!({"certificate-authority-data": STANDARD.encode(ca_pem), "server": server})
}
