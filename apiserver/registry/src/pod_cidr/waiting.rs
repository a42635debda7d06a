//! Nodes that were created while no range was free. Each has a record, because an imported Node may lack a range on purpose.

use bytes::Bytes;
use ipnet::Ipv4Net;
use quorate_api::status::Status;
use quorate_apiserver_storage::record::FORMAT;
use quorate_apiserver_storage::{Home, Storage, key, stored_status, unavailable};
use quorate_raft_store::{Compare, Consistency, Numbering, Op, Range, Transaction, WatchRange};

use super::{chosen, plan};
use crate::guard::Guards;

fn waiting_key(node: &str) -> Bytes {
    key::internal("pod-cidr-wanted", node)
}

pub(super) fn beginning(node: &str) -> Guards {
    let put = Op::Put { key: waiting_key(node), value: FORMAT.to_string().into(), ttl: None };
    Guards { ops: vec![put], ..Guards::default() }
}

pub(super) fn ending(node: &str) -> Guards {
    Guards { ops: vec![Op::Delete { key: waiting_key(node) }], ..Guards::default() }
}

/// One page of their names, as soon as there are any.
pub async fn nodes(storage: &Storage) -> Result<Vec<String>, Status> {
    let prefix = waiting_key("");
    loop {
        let page = storage.page(Range::prefix(prefix.clone()), Consistency::Linearizable).await?;
        if !page.items.is_empty() {
            return Ok(page.items.iter().map(|item| super::backfill::after(&prefix, &item.key)).collect());
        }
        let mut watcher = storage.watch(WatchRange::prefix(prefix.clone()), page.revision)?;
        watcher.next().await.map_err(|end| unavailable(&end))?;
    }
}

#[derive(Debug)]
pub enum Offer {
    /// Not reserved: the update of the Node takes it, or is refused.
    Free(Ipv4Net),
    Exhausted,
    NotWaiting,
}

/// Also removes the record of a Node that has a range, or is gone.
pub async fn offer(storage: &Storage, node: &str) -> Result<Offer, Status> {
    let home = Home::new("", "nodes");
    let key = home.object("", node);
    let unchanged = match storage.get(&home, "", node, Consistency::Linearizable).await? {
        Some(stored) if chosen(&stored.object().map_err(stored_status)?).is_none() => {
            return Ok(plan(storage, node).await?.map_or(Offer::Exhausted, |plan| Offer::Free(plan.range)));
        }
        Some(stored) => Compare::ModRevision { key, revision: stored.revision },
        None => Compare::Absent { key },
    };
    let (compares, then) = (vec![unchanged], ending(node).ops);
    storage.commit(Transaction { compares, then, numbering: Numbering::PerObject }).await?;
    Ok(Offer::NotWaiting)
}
