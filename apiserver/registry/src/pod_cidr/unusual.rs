//! Ranges of another size than the cluster gives out. Their Nodes also take the records of the usual ranges that they
//! overlap, so that none of those is given out. A range outside the pod network is compared with all that are taken.

use ipnet::{Ipv4Net, Ipv6Net};
use quorate_api::name::GroupResource;
use quorate_api::status::Status;
use quorate_apiserver_storage::record::{FORMAT, Record};
use quorate_apiserver_storage::{Home, Storage, Stored, key, stored_status};
use quorate_raft_store::{Op, Range};
use serde_json::Value;

use super::{BY_RANGE, added, all_of, all_taken, is_recorded, overlap, range_key, read, taken, unchanged};
use crate::guard::Guards;

/// The owner of a usual range that smaller ones lie in. No node has this name.
const SHARED: &str = "(with a smaller range)";
/// Keeps the records within one transaction.
const COVERED_MAX: usize = 256;

/// The usual ranges that `range` overlaps, except itself, with their records. One more than [`COVERED_MAX`] at most.
pub(super) async fn covered(storage: &Storage, range: Ipv4Net) -> Result<Vec<(Ipv4Net, Option<Record>)>, Status> {
    let networks = added::networks(storage).await?.0;
    let usual = networks.iter().filter(|network| overlap(network.cidr, range)).filter_map(|network| {
        let inner = if network.cidr.contains(&range) { range } else { network.cidr };
        let whole = Ipv4Net::new(inner.network(), inner.prefix_len().min(network.node_prefix)).ok()?.trunc();
        whole.subnets(network.node_prefix).ok()
    });
    let usual: Vec<Ipv4Net> = usual.flatten().filter(|usual| *usual != range).take(COVERED_MAX + 1).collect();
    let mut all = Vec::new();
    if usual.is_empty() || !is_recorded(storage).await? {
        return Ok(all);
    }
    for usual in usual {
        all.push((usual, read(storage, range_key(usual)).await?));
    }
    Ok(all)
}

async fn taken_ranges(storage: &Storage) -> Result<Vec<Ipv4Net>, Status> {
    let prefix = key::internal(BY_RANGE, "");
    let parse = |key: &[u8]| std::str::from_utf8(key.get(prefix.len()..)?).ok()?.parse().ok();
    Ok(all_taken(storage).await?.iter().filter_map(|key| parse(key)).collect())
}

/// A shared record is written by every change within it, so that two of them conflict.
pub(super) fn rewritten(usual: Ipv4Net, known: Option<&Record>, owner: Option<&str>) -> Guards {
    let key = range_key(usual);
    let compare = unchanged(key.clone(), known);
    let op = match owner {
        Some(owner) => Op::Put { key, value: owner.to_owned().into(), ttl: None },
        None => Op::Delete { key },
    };
    Guards { compares: vec![compare], ops: vec![op], ..Guards::default() }
}

/// What `node` takes beside `range` itself.
pub(super) async fn covering(storage: &Storage, node: &str, range: Ipv4Net) -> Result<Guards, Status> {
    let refuse = |why: String| Err(Status::forbidden(&GroupResource::new("", "nodes"), node, why));
    let (covered, mut guards) = (covered(storage, range).await?, Guards::default());
    if covered.len() > COVERED_MAX {
        return refuse(format!(
            "pod CIDR {range} takes the ranges of more than {COVERED_MAX} nodes; choose a smaller one"
        ));
    }
    for (usual, known) in &covered {
        let owner = owner(*usual, node, range);
        if let Some(known) = known.as_ref().filter(|known| known.text != owner && known.text != node) {
            return Err(taken(node, *usual, &known.text));
        }
        guards = guards.and(rewritten(*usual, known.as_ref(), Some(owner)));
    }

    let networks = added::networks(storage).await?.0;
    if !networks.iter().any(|network| network.cidr.contains(&range)) && is_recorded(storage).await? {
        guards = guards.and(outside(storage, node, "outside-pods").await?);
    } else if covered.is_empty() {
        return Ok(guards);
    }

    let is_covered = |other: Ipv4Net| covered.iter().any(|(usual, _)| *usual == other);
    for other in taken_ranges(storage).await?.into_iter().filter(|other| overlap(*other, range) && !is_covered(*other))
    {
        // A former range of the same node may still be held.
        if read(storage, range_key(other)).await?.is_some_and(|owner| owner.text != node) {
            return refuse(format!("pod CIDR {range} overlaps {other} of another node; choose another range"));
        }
    }
    Ok(guards)
}

/// An IPv6 range outside the pod network has no record, so it is compared with those of all Nodes.
pub async fn apart_from_nodes(storage: &Storage, node: &str, range: Ipv6Net) -> Result<Guards, Status> {
    // Read first, so that a Node that the list lacks fails the transaction.
    let guards = outside(storage, node, "outside-ipv6-pods").await?;

    for item in all_of(storage, Range::prefix(Home::new("", "nodes").range("").0)).await? {
        let other = Stored::open(&item).and_then(|stored| stored.object()).map_err(stored_status)?;
        let ranges = other.get("/spec/podCIDRs").and_then(Value::as_array).into_iter().flatten();
        let mut ranges = ranges.filter_map(|range| range.as_str()?.parse::<Ipv6Net>().ok());
        if let Some(taken) = ranges.find(|taken| other.name() != node && overlap(*taken, range)) {
            let why = format!("pod CIDR {range} overlaps {taken} of node {:?}; choose another range", other.name());
            return Err(Status::forbidden(&GroupResource::new("", "nodes"), node, why));
        }
    }
    Ok(guards)
}

/// Ranges outside the pod network share no usual range, so all write one record, and two concurrent ones conflict.
async fn outside(storage: &Storage, node: &str, record: &str) -> Result<Guards, Status> {
    let key = key::internal("network", record);
    let compare = unchanged(key.clone(), read(storage, key.clone()).await?.as_ref());
    let mark = Op::Put { key, value: format!("{FORMAT} {node}").into(), ttl: None };

    Ok(Guards { compares: vec![compare], ops: vec![mark], ..Guards::default() })
}

pub(super) fn owner(usual: Ipv4Net, node: &str, range: Ipv4Net) -> &str {
    if usual.contains(&range) { SHARED } else { node }
}

/// What `node` gives back beside `range` itself.
pub(super) async fn uncovering(storage: &Storage, node: &str, range: Ipv4Net) -> Result<Guards, Status> {
    let mut guards = Guards::default();
    for (usual, known) in covered(storage, range).await? {
        let Some(known) = known.filter(|known| known.text == node || known.text == SHARED) else { continue };
        let is_neighbour = |other: &Ipv4Net| usual.contains(other) && ![usual, range].contains(other);
        let stays = known.text == SHARED && taken_ranges(storage).await?.iter().any(is_neighbour);
        guards = guards.and(rewritten(usual, Some(&known), stays.then_some(SHARED)));
    }
    Ok(guards)
}
