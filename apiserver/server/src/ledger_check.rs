//! Looks whether ledgers and pods agree. They change together, so they always should: a difference is a bug somewhere,
//! which is told, counted and put right.
//!
//! The difference is found in one picture of both. Pods that come and go later change both sides alike, so it is the same
//! at any later time: it can be taken away without keeping anybody from binding, and none is seen where there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_api::status::Status;
use quorate_apiserver_registry::ledger::{Amounts, charge, difference, entry, ledger_key, reservation, uncounted};
use quorate_apiserver_storage::fence::Fence;
use quorate_apiserver_storage::{Home, Storage, key, read_status, stored_status};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Outcome, Range, Revision, Scan, Transaction};

use crate::server::Server;

/// The next look begins so long after the last.
const PERIOD: Duration = Duration::from_mins(5);

/// What one node's ledger lacks, or has too much where it is negative; as of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    node: String,
    missing: Amounts,
    /// That this has not been put right since.
    unrepaired: Compare,
}

/// For the leader. Runs until it is dropped.
pub async fn keep(server: &Server, fence: &Fence) {
    loop {
        server.env().clock.sleep(PERIOD).await;
        if let Err(status) = check(server, fence).await {
            tracing::warn!(%status, "the ledgers of the nodes were not compared with their pods");
        }
    }
}

async fn check(server: &Server, fence: &Fence) -> Result<(), Status> {
    for found in look(server.storage()).await? {
        let Difference { node, missing, .. } = &found;
        tracing::error!(node, ?missing, "a node's ledger differs from what its pods take; it is put right");
        server.metrics().ledger_differences.inc_by(missing.len().try_into().unwrap_or(u64::MAX));
        if !repair(server.storage(), fence, found).await? {
            tracing::info!("another member has repaired the ledger, or is now the leader");
        }
    }
    Ok(())
}

async fn look(storage: &Storage) -> Result<Vec<Difference>, Status> {
    let (ledgers, revision) = storage.store().all_counters(ledger_key("")).await.map_err(read_status)?;
    let taken = taken(storage, revision).await?;
    let recorded = |node: &str| ledgers.get(&ledger_key(node)).cloned().unwrap_or_default();
    let of_ledgers = ledgers.keys().map(|key| String::from_utf8_lossy(&key[ledger_key("").len()..]).into_owned());
    let nodes: BTreeSet<String> = of_ledgers.chain(taken.keys().cloned()).collect();
    let mut found = Vec::new();
    for node in nodes {
        let mut missing = difference(&recorded(&node), taken.get(&node).unwrap_or(&Amounts::new()));
        missing.retain(|_, by| *by != 0);
        if !missing.is_empty() {
            let unrepaired = unrepaired(storage, &node, revision).await?;
            found.push(Difference { node, missing, unrepaired });
        }
    }
    Ok(found)
}

/// What the pods and reservations of each node take.
async fn taken(storage: &Storage, revision: Revision) -> Result<BTreeMap<String, Amounts>, Status> {
    let mut taken: BTreeMap<String, Amounts> = BTreeMap::new();
    for (home, are_pods) in [(Home::new("", "pods"), true), (reservation::home(), false)] {
        let (start, end) = home.range("");
        let mut rest = Some(Scan { start, end, revision: Some(revision) });
        while let Some(scan) = rest {
            let (objects, scanned) = storage.sweep(scan).await?;
            for stored in objects {
                let stored = stored.map_err(stored_status)?;
                if stored.field("spec.nodeName") == Some("") {
                    continue;
                }
                let object = stored.object().map_err(stored_status)?;
                let charged = if are_pods {
                    charge(&object).map_err(|error| uncounted(&object, &error))?
                } else {
                    reservation::held(&object)
                };
                let Some((node, amounts)) = charged else { continue };
                let sums = taken.entry(node).or_default();
                for (name, amount) in amounts {
                    *sums.entry(name).or_default() += amount;
                }
            }
            rest = scanned.rest;
        }
    }
    Ok(taken)
}

/// Each repair leaves its mark, so that one whose fate was unknown is not made a second time.
fn mark(node: &str) -> Bytes {
    key::internal("ledger-repair", node)
}

async fn unrepaired(storage: &Storage, node: &str, revision: Revision) -> Result<Compare, Status> {
    let key = mark(node);
    let range = Range { limit: 1, ..Range::prefix(key.clone()) };
    let page = storage.page(range.at(revision), Consistency::Local).await?;
    Ok(match page.items.first().filter(|item| item.key == key) {
        Some(mark) => Compare::ModRevision { key, revision: mark.mod_revision },
        None => Compare::Absent { key },
    })
}

/// Whether it was made.
async fn repair(storage: &Storage, fence: &Fence, found: Difference) -> Result<bool, Status> {
    let Difference { node, missing, unrepaired } = found;
    let put = Op::Put { key: mark(&node), value: Bytes::from_static(b"1"), ttl: None };
    let transaction = Transaction {
        compares: vec![fence.compare(), unrepaired],
        then: entry(&node, missing, &Amounts::new()).into_iter().chain([put]).collect(),
        numbering: Numbering::PerObject,
    };
    Ok(matches!(storage.commit(transaction).await?, Outcome::Committed { .. }))
}

#[cfg(test)]
mod tests;
