//! A node publishes no WireGuard key that another node has, since its peers know each key under one name only.

use std::collections::BTreeMap;

use quorate_api::object::Object;
use quorate_api::quorate::network::{WIREGUARD_KEYS_ANNOTATION, WIREGUARD_PEERS_ANNOTATION};
use quorate_api::quote::quote;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, stored_status};
use quorate_raft_store::Consistency;
use serde::Deserialize;
use serde_json::Value;

use super::Verdict;

const MAX_KEYS: usize = 2;
/// The EndpointSlice in which a federation's hub lists the nodes of other clusters.
const PEERS: &str = "quorate-wireguard-peers";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    annotations: BTreeMap<String, String>,
}

fn keys(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').take(MAX_KEYS).filter(|key| !key.is_empty())
}

pub(super) async fn check(
    node: &str,
    old: Option<&Object>,
    new: &Object,
    storage: &Storage,
) -> Result<Verdict, Status> {
    let before = old.and_then(|old| old.annotation(WIREGUARD_KEYS_ANNOTATION));
    let added: Vec<&str> =
        keys(new.annotation(WIREGUARD_KEYS_ANNOTATION)).filter(|key| !keys(before).any(|old| old == *key)).collect();
    if added.is_empty() {
        return Ok(Ok(()));
    }
    let has_added = |list: Option<&str>| keys(list).any(|key| added.contains(&key));
    let refused = |other: &str| {
        Ok(Err(format!("node {} is not allowed to publish the WireGuard key of node {}", quote(node), quote(other))))
    };
    // After this linearizable read, the local list below has every key that the node can have learned.
    let slices = Home::new("discovery.k8s.io", "endpointslices");
    if let Some(slice) = storage.get(&slices, "kube-system", PEERS, Consistency::Linearizable).await? {
        let metadata: Metadata = slice.metadata_as().map_err(stored_status)?;
        let record =
            metadata.annotations.get(WIREGUARD_PEERS_ANNOTATION).and_then(|text| serde_json::from_str(text).ok());
        let record: Value = record.unwrap_or_default();
        if let Some(peer) = record["peers"].as_array().into_iter().flatten().find(|it| has_added(it["keys"].as_str())) {
            return refused(&["cluster", "node"].map(|field| peer[field].as_str().unwrap_or_default()).join("/"));
        }
    }
    for other in storage.all(&Home::new("", "nodes"), "").await?.0 {
        // Searching the text spares decoding every Node.
        let text = String::from_utf8_lossy(other.metadata());
        if added.iter().any(|key| text.contains(*key)) {
            let metadata: Metadata = other.metadata_as().map_err(stored_status)?;
            if metadata.name != node
                && has_added(metadata.annotations.get(WIREGUARD_KEYS_ANNOTATION).map(String::as_str))
            {
                return refused(&metadata.name);
            }
        }
    }
    Ok(Ok(()))
}
