//! No device is allocated twice, whichever scheduler writes the claim's status and through whichever member.
//!
//! An allocation is validated against the [`inventory`] of claims and slices, and its transaction bounds version counters
//! by the values that they had when the inventory was read. Every allocation increments them. The counters only grow and
//! say nothing of who holds what, so there is no stored state to build at an upgrade, and none that can drift.

mod inventory;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::{Cause, Status};
use quorate_apiserver_storage::{Home, Storage, key, read_status};
use quorate_env::Clock;
use quorate_raft_store::{Delta, Op, Revision};
use serde_json::Value;

use self::inventory::{Holdings, Slices, Take};
use super::follower::{Follower, Target};
use super::{Amounts, Caches, overcommitted};
use crate::display::{field, items, items_at};
use crate::guard::Guards;

pub const GROUP: &str = "resource.k8s.io";
pub const CLAIMS: &str = "resourceclaims";
/// The `reason` of a refusal's cause.
const GUARD: &str = "DeviceAllocation";
const AREA: &str = "devices";
/// Pools and their devices are hashed onto a bounded number of counters. A collision costs a retry.
const SLOTS: u8 = 64;
/// A transaction that touches more slots of a pool fences the whole pool, which keeps a gang's transaction small.
const MAX_SLOTS: usize = 2;
/// Incremented by every allocation in the pool.
const ANY: &str = "any";
/// Incremented by those that fence the whole pool.
const WHOLE: &str = "whole";

#[derive(Debug, Default)]
pub(super) struct Inventory(tokio::sync::Mutex<Followers>);

type Followers = (Option<Follower<Holdings>>, Option<Follower<Slices>>);

pub(super) fn home() -> Home {
    Home::new(GROUP, CLAIMS)
}

/// Whether the write gives the claim its devices. An allocation cannot be changed, only removed.
pub fn allocates(new: &Object, old: Option<&Object>) -> bool {
    new.get("/status/allocation").is_some() && old.is_none_or(|old| old.get("/status/allocation").is_none())
}

/// The guards of one transaction that allocates all of `claims`.
pub async fn guards(storage: &Storage, clock: &Clock, claims: &[&Object]) -> Result<Guards, Status> {
    let takes: Vec<(&Object, Take)> =
        claims.iter().flat_map(|claim| Take::all(claim).map(|take| (*claim, take))).collect();
    if takes.is_empty() {
        return Ok(Guards::default());
    }
    let (mut versions, mut revision) = (BTreeMap::new(), Revision(0));
    for key in takes.iter().map(|(_, take)| counters_of(&take.pool)).collect::<BTreeSet<Bytes>>() {
        let (found, read_at) = storage.store().all_counters(key).await.map_err(read_status)?;
        versions.extend(found);
        revision = revision.max(read_at);
    }
    let mut inventory = Caches::of(storage)?.devices.0.lock().await;
    let (holdings, slices) = &mut *inventory;
    let (of_claims, of_slices) = (home(), Home::new(GROUP, "resourceslices"));
    let target = Target { storage, clock, home: &of_claims, namespaces: &[""], revision };
    let holdings = Follower::at(holdings, target, Holdings::default).await?;
    let slices = Follower::at(slices, Target { home: &of_slices, ..target }, Slices::default).await?;
    let (mut earlier, mut touched) = (Holdings::default(), BTreeMap::<Bytes, BTreeSet<u8>>::new());
    for (claim, take) in takes {
        inventory::check(&take, [holdings, &earlier], slices).map_err(|why| refusal(claim, &why))?;
        let names = slices.counter_sets_of(&take).chain([take.device.as_str()]);
        touched.entry(counters_of(&take.pool)).or_default().extend(names.map(|name| hash(name)[0] % SLOTS));
        earlier.hold(&of_claims.object(claim.namespace().unwrap_or_default(), claim.name()), take);
    }
    let ops = touched.into_iter().map(|(key, slots)| Op::Add { deltas: fence(&slots, versions.get(&key)), key });
    Ok(Guards { compares: Vec::new(), ops: ops.collect(), on_violation: Some(overcommitted) })
}

fn fence(slots: &BTreeSet<u8>, versions: Option<&BTreeMap<String, i64>>) -> Vec<Delta> {
    let unchanged = |name: &str, by: i64| {
        let read = versions.and_then(|versions| versions.get(name)).copied().unwrap_or(0);
        Delta { name: name.to_owned(), by, min: None, max: Some(read + by) }
    };
    let increment = |name: &str| Delta { name: name.to_owned(), by: 1, min: None, max: None };
    if slots.len() > MAX_SLOTS {
        return vec![unchanged(ANY, 1), increment(WHOLE)];
    }
    slots.iter().map(|slot| unchanged(&slot.to_string(), 1)).chain([unchanged(WHOLE, 0), increment(ANY)]).collect()
}

fn hash(name: &str) -> [u8; 2] {
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    [digest.as_ref()[0], digest.as_ref()[1]]
}

fn counters_of(pool: &str) -> Bytes {
    key::internal(AREA, &format!("{:04x}", u16::from_be_bytes(hash(pool))))
}

/// Whether a violated bound of this key only says that the allocation must be validated again.
pub fn is_version(key: &[u8]) -> bool {
    key.starts_with(&key::internal(AREA, ""))
}

pub(super) fn raced() -> Status {
    Status::conflict(&GroupResource::new(GROUP, CLAIMS), "", "devices of the same pool were just allocated; try again")
}

/// 409, with the guard's name as the reason of its cause.
pub fn refusal(claim: &Object, why: &str) -> Status {
    let message = format!("guard {GUARD}: {why}");
    let cause = Cause { reason: GUARD.to_owned(), message: message.clone(), field: "status.allocation".to_owned() };
    Status::conflict(&GroupResource::new(GROUP, CLAIMS), claim.name(), message).with_cause(cause)
}

/// The number of allocated devices by DeviceClass, as a QuotaPool counts them. Admin access takes no device.
pub(super) fn by_class(claim: &Object) -> Amounts {
    let named = |list: &'_ [Value], name: &str| list.iter().position(|own| field(own, "name") == name);
    let requests = items_at(claim, "/spec/devices/requests");
    let class_of = |result: &Value| {
        let reference = field(result, "request");
        let (name, choice) = reference.split_once('/').unwrap_or((reference, ""));
        let request = &requests[named(requests, name)?];
        let choices = items(request.get("firstAvailable"));
        Some(field(named(choices, choice).map_or(&request["exactly"], |at| &choices[at]), "deviceClassName"))
    };
    let mut counts = Amounts::new();
    let results = items_at(claim, "/status/allocation/devices/results").iter();
    for class in results.filter(|result| result["adminAccess"] != true).filter_map(class_of) {
        *counts.entry(class.to_owned()).or_default() += 1;
    }
    counts
}
