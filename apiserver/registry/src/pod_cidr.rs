//! Each node's share of the pod network, given out once: reserved when a machine joins, or when its Node is created,
//! and given back when the Node goes away. All of it happens in transactions, so no two nodes ever share a range.
//!
//! A range without a Node is only held: its records expire, unless the Node is created meanwhile.

mod added;
mod backfill;
mod unusual;
pub mod waiting;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::pin::Pin;

use bytes::Bytes;
use futures::future::BoxFuture;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_storage::record::{FORMAT, Record};
use quorate_apiserver_storage::{Home, Storage, StoredError, key, read_status, stored_status};
use quorate_raft_store::{
    Compare, Consistency, KeyValue, Numbering, Op, Outcome, Range, Revision, Seconds, Transaction,
};
use serde_json::{Value, json};

pub(crate) use self::added::keep_apart;
pub use self::added::{add, usage};
pub use self::backfill::{backfill, record_existing};
pub use self::unusual::apart_from_nodes;
use crate::guard::{GuardRequest, Guards};

/// Joins that race for the same range try the next one, so often at most.
const MAX_ATTEMPTS: u32 = 32;
/// Ranges that are looked at one by one before all that is taken is read.
const BLIND_CHOICES: usize = 12;
/// Up to this many ranges are given out in order. That takes a count of the taken ones, and concurrent creates conflict.
const ORDERED_RANGES: u32 = 256;
const EXHAUSTED: &str = "the pod network has no range left; run `quorate pod-ranges add`, or delete unused nodes, whose \
                         ranges are free within 10 minutes";
/// A machine that has joined may need repairs before it registers, or may be gone.
const HELD_FOR_JOINED: Seconds = Seconds(24 * 3600);
/// Of a node's IPv6 range.
const IPV6_NODE_PREFIX: u8 = 64;
const BY_RANGE: &str = "pod-cidr";
const BY_NODE: &str = "pod-cidr-of";
/// Marks the hold of a deleted Node, and expires with it.
const DELETED: &str = "pod-cidr-deleted";

/// The pod network, and how much of it one node gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodNetwork {
    pub cidr: Ipv4Net,
    pub node_prefix: u8,
}

impl Default for PodNetwork {
    fn default() -> Self {
        Self { cidr: Ipv4Net::new_assert(Ipv4Addr::new(10, 244, 0, 0), 16), node_prefix: 24 }
    }
}

impl PodNetwork {
    fn ranges(self) -> u32 {
        let bits = u32::from(self.node_prefix.saturating_sub(self.cidr.prefix_len()));
        1_u32.checked_shl(bits).unwrap_or(u32::MAX)
    }

    fn range(self, index: u32) -> Option<Ipv4Net> {
        let size = 1_u64 << (32 - u32::from(self.node_prefix.min(32)));
        let start = u64::from(u32::from(self.cidr.network())) + u64::from(index) * size;
        Ipv4Net::new(Ipv4Addr::from(u32::try_from(start).ok()?), self.node_prefix).ok()
    }

    /// All of them once, beginning at any position.
    fn ranges_from(self, first: u32) -> impl Iterator<Item = Ipv4Net> {
        let (count, first) = (self.ranges(), first % self.ranges());
        (first..count).chain(0..first).filter_map(move |index| self.range(index))
    }

    /// The /64 of `network` at the position that `range` has in this network. `None` if `range` is no node's range
    /// here, or `network` is too small.
    pub fn ipv6_range(self, network: Ipv6Net, range: Ipv4Net) -> Option<Ipv6Net> {
        let offset = range.network().to_bits().checked_sub(self.cidr.network().to_bits())?;
        let index = offset.checked_shr(32 - u32::from(self.node_prefix.min(32))).unwrap_or(0);
        let start = network.network().to_bits().checked_add(u128::from(index) << (128 - IPV6_NODE_PREFIX))?;
        let derived = Ipv6Net::new(Ipv6Addr::from_bits(start), IPV6_NODE_PREFIX).ok()?;
        (self.cidr.contains(&range) && self.range(index) == Some(range) && network.contains(&derived))
            .then_some(derived)
    }

    fn encode(self) -> String {
        format!("{FORMAT} {} {}", self.cidr, self.node_prefix)
    }

    pub fn decode(record: &Record) -> Result<Self, StoredError> {
        let [cidr, node_prefix] = record.words()?;
        Ok(Self { cidr: record.read(cidr)?, node_prefix: record.read(node_prefix)? })
    }
}

/// Records the network for the cluster's life; what is recorded already wins over `network`.
pub fn record(storage: &Storage, network: PodNetwork) -> BoxFuture<'_, Result<(), Status>> {
    Box::pin(async move {
        let put = Op::Put { key: network_key(), value: network.encode().into(), ttl: None };
        let compares = vec![Compare::Absent { key: network_key() }];
        storage.commit(Transaction { compares, then: vec![put], numbering: Numbering::PerObject }).await.map(drop)
    })
}

/// The network that the cluster was created with, by this member's copy; `None` before its bootstrap.
pub async fn recorded(storage: &Storage) -> Result<Option<PodNetwork>, Status> {
    let (found, _revision) = storage.store().get(network_key(), Consistency::Local).await.map_err(read_status)?;
    found.map(|found| PodNetwork::decode(&Record::open(&found)?)).transpose().map_err(stored_status)
}

/// The range of `node`, reserved now if it has none.
pub async fn reserve(storage: &Storage, node: &str) -> Result<Ipv4Net, Status> {
    for _attempt in 0..MAX_ATTEMPTS {
        let Some(Plan { range, own }) = plan(storage, node).await? else {
            return Err(Status::service_unavailable(EXHAUSTED));
        };
        let expires = !exists(storage, node).await?;
        let compares = match own {
            None => untaken(node, range),
            // The hold may be about to end. The creation of the Node writes this record too.
            Some(revision) if expires => vec![Compare::ModRevision { key: node_key(node), revision }],
            Some(_) => return Ok(range),
        };
        let then = records(node, range, expires.then_some(HELD_FOR_JOINED));
        let outcome = storage.commit(Transaction { compares, then, numbering: Numbering::PerObject }).await?;
        if matches!(outcome, Outcome::Committed { .. }) {
            return Ok(range);
        }
    }
    Err(Status::service_unavailable("too many machines join at once; try again"))
}

/// What the Node's own transaction adds: its range when it gets one, the range's return on delete.
pub fn guards(request: GuardRequest<'_>) -> Pin<Box<dyn Future<Output = Result<Guards, Status>> + Send + '_>> {
    guards_holding(request, None)
}

/// The same, but the range of a Node that is deleted is `held` for its agent, whose pods still have addresses of it.
pub(crate) fn guards_holding(
    request: GuardRequest<'_>,
    held: Option<Seconds>,
) -> BoxFuture<'_, Result<Guards, Status>> {
    Box::pin(async move {
        let storage = request.storage;
        match (request.new, request.old) {
            (Some(new), None) => created(storage, new).await,
            (None, Some(old)) => returned(storage, old.name(), held).await,
            (Some(new), Some(old)) => match (chosen(old), chosen(new)) {
                (None, Some(wish)) => claimed(storage, new.name(), wish).await,
                _ => Ok(Guards::default()),
            },
            (None, None) => Ok(Guards::default()),
        }
    })
}

fn chosen(node: &Object) -> Option<&str> {
    node.get("/spec/podCIDR").and_then(Value::as_str).filter(|range| !range.is_empty())
}

async fn exists(storage: &Storage, node: &str) -> Result<bool, Status> {
    Ok(storage.get(&Home::new("", "nodes"), "", node, Consistency::Linearizable).await?.is_some())
}

async fn created(storage: &Storage, node: &mut Object) -> Result<Guards, Status> {
    let name = node.name().to_owned();
    if let Some(wish) = chosen(node) {
        // The create is refused for its name, which an agent that restarts relies on.
        return match claimed(storage, &name, wish).await {
            Err(_refusal) if exists(storage, &name).await? => {
                Err(Status::already_exists(&GroupResource::new("", "nodes"), &name))
            }
            claimed => claimed,
        };
    }
    let Some(Plan { range, own }) = plan(storage, &name).await? else {
        // A node without a range is of use to those who bring a network of their own.
        tracing::warn!(node = name, "{EXHAUSTED}");
        return Ok(waiting::beginning(&name));
    };
    node.set("/spec/podCIDRs", json!([range.to_string()])).map_err(Status::internal)?;
    node.set("/spec/podCIDR", range.to_string()).map_err(Status::internal)?;
    Ok(if own.is_some() { keeping(&name, range) } else { taking(&name, range) })
}

/// A range that the Node's writer chose.
async fn claimed(storage: &Storage, node: &str, wish: &str) -> Result<Guards, Status> {
    let Ok(range) = wish.parse::<Ipv4Net>() else { return Ok(Guards::default()) };
    let why = match (read(storage, range_key(range)).await?, read(storage, node_key(node)).await?) {
        (Some(owner), Some(own)) if owner.text == node && own.text == range.to_string() => {
            return Ok(keeping(node, range));
        }
        (Some(owner), _) if owner.text != node => return Err(taken(node, range, &owner.text)),
        // To delete a Node and create it again is the way to change its range. The former one stays held.
        (_, Some(own)) if !is_held_since_deletion(storage, node, &own).await? => {
            format!("it was given the pod CIDR {} when it joined", own.text)
        }
        (held, own) => {
            let compares = vec![unchanged(range_key(range), held.as_ref()), unchanged(node_key(node), own.as_ref())];
            return Ok(Guards { compares, ..taking(node, range) }.and(unusual::covering(storage, node, range).await?));
        }
    };
    Err(Status::forbidden(&GroupResource::new("", "nodes"), node, why))
}

/// A join or a creation after the deletion writes the node's `own` record again.
async fn is_held_since_deletion(storage: &Storage, node: &str, own: &Record) -> Result<bool, Status> {
    Ok(read(storage, key::internal(DELETED, node)).await?.is_some_and(|mark| mark.revision >= own.revision))
}

fn taken(node: &str, range: Ipv4Net, owner: &str) -> Status {
    let why = format!(
        "pod CIDR {range} belongs to node {owner:?}; choose another range, or restart the node with a new token \
         and the same data directory"
    );
    Status::forbidden(&GroupResource::new("", "nodes"), node, why)
}

async fn returned(storage: &Storage, node: &str, held: Option<Seconds>) -> Result<Guards, Status> {
    let Some(record) = read(storage, node_key(node)).await? else { return Ok(waiting::ending(node)) };
    let range: Ipv4Net = record.parse().map_err(stored_status)?;
    let uncovering = unusual::uncovering(storage, node, range).await?;
    let owner = read(storage, range_key(range)).await?;
    let compares = vec![unchanged(range_key(range), owner.as_ref())];
    if owner.is_some_and(|owner| owner.text != node) {
        let ops = vec![Op::Delete { key: node_key(node) }];
        return Ok(Guards { compares, ops, ..Guards::default() }.and(uncovering));
    }
    if held.is_some() && uncovering.ops.is_empty() {
        let mut ops = records(node, range, held);
        ops.push(Op::Put { key: key::internal(DELETED, node), value: range.to_string().into(), ttl: held });
        return Ok(Guards { compares, ops, ..Guards::default() });
    }
    let ops = vec![Op::Delete { key: range_key(range) }, Op::Delete { key: node_key(node) }];
    Ok(Guards { compares, ops, ..Guards::default() }.and(uncovering))
}

struct Plan {
    range: Ipv4Net,
    /// Of the node's record, if the range is its own already.
    own: Option<Revision>,
}

/// `None`: all ranges are taken.
async fn plan(storage: &Storage, node: &str) -> Result<Option<Plan>, Status> {
    if let Some(record) = read(storage, node_key(node)).await? {
        return Ok(Some(Plan { range: record.parse().map_err(stored_status)?, own: Some(record.revision) }));
    }
    // The newest first: a range is added when the others are nearly full.
    let networks: Vec<PodNetwork> = added::networks(storage).await?.0.into_iter().rev().collect();
    let first = match networks[..] {
        [only] if only.ranges() <= ORDERED_RANGES => {
            let taken = Range { count_only: true, ..Range::prefix(key::internal(BY_RANGE, "")) };
            let taken = storage.page(taken, Consistency::Linearizable).await?.remaining.unwrap_or(0);
            // As many as are taken are likely to be the first ones.
            u32::try_from(taken).unwrap_or(u32::MAX)
        }
        _ => u32::from_str_radix(&quorate_apiserver_pki::digest(node.as_bytes())[..8], 16).unwrap_or(0),
    };
    for network in &networks {
        for range in network.ranges_from(first).take(BLIND_CHOICES) {
            if read(storage, range_key(range)).await?.is_none() {
                return Ok(Some(Plan { range, own: None }));
            }
        }
    }
    let taken = all_taken(storage).await?;
    let mut rest = networks.iter().flat_map(|network| network.ranges_from(first).skip(BLIND_CHOICES));
    Ok(rest.find(|range| !taken.contains(&range_key(*range))).map(|range| Plan { range, own: None }))
}

async fn all_taken(storage: &Storage) -> Result<BTreeSet<Bytes>, Status> {
    let range = Range { keys_only: true, ..Range::prefix(key::internal(BY_RANGE, "")) };
    Ok(all_of(storage, range).await?.into_iter().map(|item| item.key).collect())
}

async fn all_of(storage: &Storage, mut range: Range) -> Result<Vec<KeyValue>, Status> {
    let mut all = Vec::new();
    loop {
        let page = storage.page(range.clone(), Consistency::Linearizable).await?;
        let next = page.next_start();
        all.extend(page.items);
        match next {
            Some(next) => range = Range { start: next, revision: Some(page.revision), ..range },
            None => return Ok(all),
        }
    }
}

fn overlap(one: impl Into<IpNet>, other: impl Into<IpNet>) -> bool {
    let (one, other): (IpNet, IpNet) = (one.into(), other.into());
    one.contains(&other) || other.contains(&one)
}

fn unchanged(key: Bytes, known: Option<&Record>) -> Compare {
    match known {
        Some(known) => Compare::ModRevision { key, revision: known.revision },
        None => Compare::Absent { key },
    }
}

/// Not while a snapshot is imported: the network is known only at the first start.
async fn is_recorded(storage: &Storage) -> Result<bool, Status> {
    Ok(read(storage, network_key()).await?.is_some())
}

fn records(node: &str, range: Ipv4Net, ttl: Option<Seconds>) -> Vec<Op> {
    vec![
        Op::Put { key: range_key(range), value: node.to_owned().into(), ttl },
        Op::Put { key: node_key(node), value: range.to_string().into(), ttl },
    ]
}

fn untaken(node: &str, range: Ipv4Net) -> Vec<Compare> {
    vec![Compare::Absent { key: range_key(range) }, Compare::Absent { key: node_key(node) }]
}

fn taking(node: &str, range: Ipv4Net) -> Guards {
    Guards { compares: untaken(node, range), ops: records(node, range, None), ..Guards::default() }
}

/// Writes the node's records again, so that those which were only held no longer expire.
fn keeping(node: &str, range: Ipv4Net) -> Guards {
    let compares = vec![
        Compare::Value { key: range_key(range), value: node.to_owned().into() },
        Compare::Value { key: node_key(node), value: range.to_string().into() },
    ];
    Guards { compares, ops: records(node, range, None), ..Guards::default() }
}

async fn network(storage: &Storage) -> Result<PodNetwork, Status> {
    let recorded = read(storage, network_key()).await?;
    let network = recorded.as_ref().map(PodNetwork::decode).transpose().map_err(stored_status)?;
    Ok(network.unwrap_or_default())
}

async fn read(storage: &Storage, key: Bytes) -> Result<Option<Record>, Status> {
    let (found, _revision) = storage.store().get(key, Consistency::Linearizable).await.map_err(read_status)?;
    found.as_ref().map(Record::open).transpose().map_err(stored_status)
}

fn range_key(range: Ipv4Net) -> Bytes {
    key::internal(BY_RANGE, &range.to_string())
}

fn node_key(node: &str) -> Bytes {
    key::internal(BY_NODE, node)
}

pub fn network_key() -> Bytes {
    key::internal("network", "pods")
}

#[cfg(test)]
mod tests {
    use quorate_env::{Env, Scope};
    use quorate_raft_store::{Config, Store};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_was_given_back_is_found_again_and_an_end_is_no_error_of_the_store() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let storage = Storage::new(Store::open(Config::in_memory("m1"), env, Scope::root("test")).await.unwrap());
        let network = PodNetwork { cidr: "10.244.0.0/20".parse().unwrap(), node_prefix: 24 };
        record(&storage, network).await.unwrap();
        for node in 0..16 {
            reserve(&storage, &format!("n{node}")).await.unwrap();
        }
        assert!(plan(&storage, "late").await.unwrap().is_none());
        assert_eq!(reserve(&storage, "late").await.unwrap_err().code, 503);
        // Far from where the count of those taken points to.
        let back = returned(&storage, "n9", None).await.unwrap();
        let transaction = Transaction { compares: Vec::new(), then: back.ops, numbering: Numbering::PerObject };
        storage.commit(transaction).await.unwrap();
        assert_eq!(reserve(&storage, "late").await.unwrap().to_string(), "10.244.9.0/24");
        assert_eq!(
            claimed(&storage, "late", "10.9.0.0/24").await.unwrap_err().message,
            "nodes \"late\" is forbidden: it was given the pod CIDR 10.244.9.0/24 when it joined"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_deleted_node_that_has_not_joined_again_may_choose_another_range() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let storage = Storage::new(Store::open(Config::in_memory("m1"), env, Scope::root("test")).await.unwrap());
        record(&storage, PodNetwork::default()).await.unwrap();
        let is_refused = async || claimed(&storage, "n", "10.244.9.0/24").await.is_err_and(|status| status.code == 403);
        for _join in 0..2 {
            reserve(&storage, "n").await.unwrap();
            assert!(is_refused().await);
        }
        let then = returned(&storage, "n", Some(Seconds(600))).await.unwrap().ops;
        storage.commit(Transaction { compares: Vec::new(), then, numbering: Numbering::PerObject }).await.unwrap();
        claimed(&storage, "n", "10.244.9.0/24").await.unwrap();
        reserve(&storage, "n").await.unwrap();
        assert!(is_refused().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_network_gives_out_every_range_once() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let storage = Storage::new(Store::open(Config::in_memory("m1"), env, Scope::root("test")).await.unwrap());
        record(&storage, PodNetwork { node_prefix: 25, ..PodNetwork::default() }).await.unwrap();
        let mut given = BTreeSet::new();
        for node in 0..512 {
            assert!(given.insert(reserve(&storage, &format!("n{node}")).await.unwrap()));
        }
        assert_eq!(reserve(&storage, "late").await.unwrap_err().message, EXHAUSTED);
    }

    #[test]
    fn ranges_tile_the_network() {
        let network = PodNetwork::default();
        assert_eq!(network.ranges(), 256);
        assert_eq!(network.range(0).unwrap().to_string(), "10.244.0.0/24");
        assert_eq!(network.range(255).unwrap().to_string(), "10.244.255.0/24");
    }

    #[tokio::test(start_paused = true)]
    async fn what_cannot_be_read_is_not_given_out_again() {
        let env = Env::simulated("2026-01-01T00:00:00Z".parse().unwrap(), 7);
        let storage = Storage::new(Store::open(Config::in_memory("m1"), env, Scope::root("test")).await.unwrap());
        let network = PodNetwork { cidr: "10.200.0.0/16".parse().unwrap(), node_prefix: 20 };
        record(&storage, network).await.unwrap();
        assert_eq!(super::network(&storage).await.unwrap(), network);
        let damage = async |key: Bytes, value: &'static str| {
            let then = vec![Op::Put { key, value: value.into(), ttl: None }];
            let transaction = Transaction { compares: Vec::new(), then, numbering: Numbering::PerObject };
            storage.commit(transaction).await.unwrap();
        };
        let refusal = |status: Status| (status.code, status.message);

        damage(node_key("n"), "10.200.0.0").await;
        let expected = "what is stored as local/-/pod-cidr-of/n is damaged: \"10.200.0.0\": invalid IP address syntax";
        let internal = |why: &str| (500, format!("Internal error occurred: {why}"));
        assert_eq!(refusal(reserve(&storage, "n").await.unwrap_err()), internal(expected));
        assert_eq!(refusal(returned(&storage, "n", None).await.unwrap_err()), internal(expected));

        damage(network_key(), "2 10.200.0.0/16 20").await;
        let expected = "what is stored as local/-/network/pods has format 2, this version reads 1";
        assert_eq!(refusal(reserve(&storage, "other").await.unwrap_err()), internal(expected));
    }
}
