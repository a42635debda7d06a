//! Tells whether two kubeconfigs are of one cluster.
//!
//! Names and addresses cannot tell: every cluster is called `quorate` by default, and one cluster has many addresses. The
//! keys of the CAs can. They outlast `quorate pki renew`, and during a rotation a file has both the old and the new one.

use quorate_apiserver_pki::x509;
use serde_json::Value;

/// Whether two cluster entries trust a CA in common.
pub(super) fn is_same_cluster(one: &Value, other: &Value) -> bool {
    let others = ca_keys(other);
    ca_keys(one).iter().any(|key| others.contains(key))
}

fn ca_keys(cluster: &Value) -> Vec<Vec<u8>> {
    let embedded = cluster["certificate-authority-data"].as_str().map(x509::bytes);
    let pem = embedded.or_else(|| std::fs::read(cluster["certificate-authority"].as_str()?).ok());

    let blocks = x509::blocks(&pem.unwrap_or_default());
    blocks.iter().filter_map(x509::certificate).map(|ca| ca.public_key().raw.to_vec()).collect()
}
