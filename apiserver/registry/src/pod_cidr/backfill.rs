//! Nodes of an earlier release or of an imported cluster lack some records, and their addresses would be given out again.
//!
//! Their ranges may also overlap. Such a range is recorded as [`CONTESTED`], which no deletion of a Node frees, until at
//! most one of them is left.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ipnet::Ipv4Net;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, Storage, key, stored_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Outcome, Range, Transaction};

use super::unusual::{self, rewritten};
use super::{BY_NODE, BY_RANGE, MAX_ATTEMPTS, all_of, chosen, network, node_key, range_key, read};
use crate::guard::Guards;

/// The owner of a range that several Nodes use. No node has this name.
const CONTESTED: &str = "(several nodes)";
/// Contested ranges in one line of the log.
const REPORTED_MAX: usize = 20;

/// The Nodes that use a contested range, each with the owner that it would record.
type Claims = BTreeMap<String, String>;

/// Writes what is missing. Fails while ranges overlap, so that it is repeated.
pub async fn backfill(storage: &Storage) -> Result<(), Status> {
    let mut open = pass(storage).await?;
    if !open.is_empty() {
        // The pass that finds a contest has not counted the range's former owner.
        open = pass(storage).await?;
    }
    if open.is_empty() {
        return Ok(());
    }
    open.truncate(REPORTED_MAX);
    let ranges = open.join(" and ");
    Err(Status::service_unavailable(format!(
        "several nodes use the pod range {ranges}; reset all but one, and join them again"
    )))
}

/// The same once, and overlaps are no error.
pub async fn record_existing(storage: &Storage) -> Result<(), Status> {
    pass(storage).await.map(drop)
}

/// Returns the ranges that are still contested, each with its Nodes.
async fn pass(storage: &Storage) -> Result<Vec<String>, Status> {
    let owners = records(storage, BY_RANGE).await?;
    let known = owners.iter().filter(|(_, owner)| *owner == CONTESTED).filter_map(|(range, _)| range.parse().ok());
    let known: BTreeSet<Ipv4Net> = known.collect();
    let mut contests: BTreeMap<Ipv4Net, Claims> = known.iter().map(|range| (*range, Claims::new())).collect();
    for node in incomplete(storage, &owners).await? {
        for (range, owner) in complete(storage, &node, None).await? {
            contests.entry(range).or_default().insert(node.clone(), owner);
        }
    }
    let mut open = Vec::new();
    for (range, claims) in contests {
        if known.contains(&range) && claims.values().collect::<BTreeSet<_>>().len() <= 1 {
            settle(storage, range, &claims).await?;
        } else {
            open.push(format!("{range} ({})", claims.into_keys().collect::<Vec<_>>().join(", ")));
        }
    }
    Ok(open)
}

async fn records(storage: &Storage, area: &str) -> Result<BTreeMap<String, String>, Status> {
    let prefix = key::internal(area, "");
    let all = all_of(storage, Range::prefix(prefix.clone())).await?;
    Ok(all.iter().map(|record| (after(&prefix, &record.key), after(&[], &record.value))).collect())
}

pub(super) fn after(prefix: &[u8], bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes.get(prefix.len()..).unwrap_or_default()).into_owned()
}

/// The Nodes that are not the recorded owner of a range of the usual size. Only these have to be read.
async fn incomplete(storage: &Storage, owners: &BTreeMap<String, String>) -> Result<Vec<String>, Status> {
    let (usual, ranges) = (format!("/{}", network(storage).await?.node_prefix), records(storage, BY_NODE).await?);
    let prefix = Home::new("", "nodes").range("").0;
    let nodes = all_of(storage, Range { keys_only: true, ..Range::prefix(prefix.clone()) }).await?;
    let is_complete = |node: &String| {
        ranges.get(node).is_some_and(|range| range.ends_with(&usual) && owners.get(range) == Some(node))
    };
    Ok(nodes.iter().map(|node| after(&prefix, &node.key)).filter(|node| !is_complete(node)).collect())
}

async fn settle(storage: &Storage, range: Ipv4Net, claims: &Claims) -> Result<(), Status> {
    for node in claims.keys() {
        complete(storage, node, Some(range)).await?;
    }
    if let Some(unused) = read(storage, range_key(range)).await?.filter(|record| record.text == CONTESTED) {
        let Guards { compares, ops, .. } = rewritten(range, Some(&unused), None);
        storage.commit(Transaction { compares, then: ops, numbering: Numbering::PerObject }).await?;
    }
    Ok(())
}

/// Records the ranges of `node`, including the contested one that it has `won`. Returns its other contested claims.
async fn complete(storage: &Storage, node: &str, won: Option<Ipv4Net>) -> Result<Vec<(Ipv4Net, String)>, Status> {
    let home = Home::new("", "nodes");
    for _attempt in 0..MAX_ATTEMPTS {
        let (mut guards, mut contested) = (Guards::default(), Vec::new());
        let Some(stored) = storage.get(&home, "", node, Consistency::Linearizable).await? else { return Ok(contested) };
        let object = stored.object().map_err(stored_status)?;
        let Some(own) = chosen(&object).and_then(|range| range.parse::<Ipv4Net>().ok()) else { return Ok(contested) };
        let mut claimed = unusual::covered(storage, own).await?;
        claimed.push((own, read(storage, range_key(own)).await?));
        for (range, known) in claimed {
            let owner = if range == own { node } else { unusual::owner(range, node, own) };
            let next = match known.as_ref().map(|known| known.text.as_str()) {
                Some(CONTESTED) if won == Some(range) => owner,
                Some(recorded) if recorded != owner && recorded != node => CONTESTED,
                Some(_) | None => owner,
            };
            contested.extend((next == CONTESTED).then(|| (range, owner.to_owned())));
            if known.as_ref().is_none_or(|known| known.text != next) {
                guards = guards.and(rewritten(range, known.as_ref(), Some(next)));
            }
        }
        let Guards { mut compares, mut ops, .. } = guards;
        if read(storage, node_key(node)).await?.is_none() {
            ops.push(Op::Put { key: node_key(node), value: own.to_string().into(), ttl: None });
        }
        compares.push(Compare::ModRevision { key: home.object("", node), revision: stored.revision });
        let is_complete = ops.is_empty();
        let transaction = Transaction { compares, then: ops, numbering: Numbering::PerObject };
        if is_complete || matches!(storage.commit(transaction).await?, Outcome::Committed { .. }) {
            return Ok(contested);
        }
    }
    Err(Status::service_unavailable("a Node keeps changing while its pod range is recorded"))
}
