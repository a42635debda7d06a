//! Nodes of an earlier release or of an imported cluster lack some records, and their addresses would be given out again.

use std::collections::BTreeMap;

use bytes::Bytes;
use ipnet::Ipv4Net;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, key, stored_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Outcome, Range, Transaction};

use super::{BY_NODE, MAX_ATTEMPTS, all_of, chosen, network, node_key, range_key, read, taking, unusual};
use crate::guard::Guards;

/// Writes what is missing. It reads only the Nodes that have no record, or a range of another size.
pub async fn backfill(storage: &Storage) -> Result<(), Status> {
    let usual = format!("/{}", network(storage).await?.node_prefix);
    let records = all_of(storage, Range::prefix(key::internal(BY_NODE, ""))).await?;
    let records: BTreeMap<Bytes, Bytes> = records.into_iter().map(|record| (record.key, record.value)).collect();
    let nodes = Home::new("", "nodes").range("").0;
    for node in all_of(storage, Range { keys_only: true, ..Range::prefix(nodes.clone()) }).await? {
        let name = String::from_utf8_lossy(node.key.get(nodes.len()..).unwrap_or_default());
        if !records.get(&node_key(&name)).is_some_and(|range| range.ends_with(usual.as_bytes())) {
            complete(storage, node.key.clone()).await?;
        }
    }
    Ok(())
}

async fn complete(storage: &Storage, key: Bytes) -> Result<(), Status> {
    for _attempt in 0..MAX_ATTEMPTS {
        let Some(stored) = storage.get_key(key.clone(), Consistency::Linearizable).await? else { return Ok(()) };
        let node = stored.object().map_err(stored_status)?;
        let Some(range) = chosen(&node).and_then(|range| range.parse::<Ipv4Net>().ok()) else { return Ok(()) };
        let Guards { mut compares, ops, .. } = match read(storage, range_key(range)).await? {
            None if read(storage, node_key(node.name())).await?.is_none() => {
                taking(node.name(), range).and(unusual::uncovered(storage, node.name(), range).await?)
            }
            Some(owner) if owner.text == node.name() => unusual::uncovered(storage, node.name(), range).await?,
            // Only an administrator can tell which of the two should move.
            Some(owner) => {
                tracing::warn!(node = node.name(), other = owner.text, %range, "two nodes have the same pod range; delete one");
                return Ok(());
            }
            None => return Ok(()),
        };
        if ops.is_empty() {
            return Ok(());
        }
        compares.push(Compare::ModRevision { key: key.clone(), revision: stored.revision });
        let outcome = storage.commit(Transaction { compares, then: ops, numbering: Numbering::PerObject }).await?;
        if matches!(outcome, Outcome::Committed { .. }) {
            return Ok(());
        }
    }
    Err(Status::service_unavailable("a Node keeps changing while its pod range is recorded"))
}
