//! Which claims hold which devices, what the slices say can be shared, and whether one more allocation fits. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Stored, stored_status};
use serde_json::Value;

use crate::display::{field, items, items_at, text_at};
use crate::ledger::follower::Projection;

type Quantities = BTreeMap<String, Quantity>;
/// A claim's key, and its share.
type Holder = (Bytes, Option<Quantities>);

/// One device of an allocation.
#[derive(Debug)]
pub(super) struct Take {
    /// `DRIVER/POOL`.
    pub(super) pool: String,
    pub(super) device: String,
    /// The capacity that it consumes; absent if it takes the whole device.
    share: Option<Quantities>,
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// By pool and device.
    held: BTreeMap<(String, String), Vec<Holder>>,
    claims: BTreeMap<Bytes, Vec<(String, String)>>,
}

/// Only slices that have something to share are kept with their content.
#[derive(Debug, Default)]
pub(super) struct Slices {
    by_pool: BTreeMap<String, BTreeMap<Bytes, Slice>>,
    pools: BTreeMap<Bytes, String>,
}

#[derive(Debug)]
struct Slice {
    generation: i64,
    /// Of the devices that allow multiple allocations.
    capacity: BTreeMap<String, Quantities>,
    /// By device and counter set.
    consumption: BTreeMap<String, BTreeMap<String, Quantities>>,
    counter_sets: BTreeMap<String, Quantities>,
}

/// Why the device cannot be given, if it cannot.
pub(super) fn check(take: &Take, holdings: [&Holdings; 2], slices: &Slices) -> Result<(), String> {
    let Take { pool, device, share } = take;
    let holders = |device: &str| {
        let id = (pool.clone(), device.to_owned());
        holdings.map(|own| own.held.get(&id)).into_iter().flatten().flatten().map(|(_, share)| share.as_ref())
    };
    // The other claim is not named: it may be another tenant's.
    if holders(device).any(|other| other.is_none() || share.is_none())
        && !quorate_env::bugs::happens("unguarded-device")
    {
        return Err(format!("device {pool}/{device} is allocated to another claim"));
    }
    let capacity = slices.current(pool).find_map(|slice| slice.capacity.get(device));
    for (name, wanted) in share.iter().flatten() {
        let total = sum(wanted, holders(device).filter_map(|share| share?.get(name)));
        if let Some(whole) = capacity.and_then(|capacity| capacity.get(name)).filter(|whole| total > **whole) {
            return Err(format!("device {pool}/{device} has not enough {name}: {total} would be consumed of {whole}"));
        }
    }
    // A shared device consumes its counters once.
    let consumption = slices.consumption(take).filter(|_| holders(device).next().is_none());
    for (set, counters) in consumption.into_iter().flatten() {
        let available = slices.current(pool).find_map(|slice| slice.counter_sets.get(set));
        let all = slices.current(pool).flat_map(|slice| &slice.consumption);
        let of_set = all.filter_map(|(other, sets)| Some((other, sets.get(set)?)));
        let used: Vec<&Quantities> =
            of_set.filter(|(other, _)| holders(other).next().is_some()).map(|(_, used)| used).collect();
        for (name, wanted) in counters {
            let total = sum(wanted, used.iter().filter_map(|used| used.get(name)));
            if let Some(whole) = available.and_then(|counters| counters.get(name)).filter(|whole| total > **whole) {
                return Err(format!(
                    "device {pool}/{device} needs counter {set}/{name}: {total} would be used of {whole}"
                ));
            }
        }
    }
    Ok(())
}

fn sum<'a>(first: &Quantity, rest: impl Iterator<Item = &'a Quantity>) -> Quantity {
    rest.fold(first.clone(), |sum, next| sum.saturating_add(next))
}

/// A map of quantities, each bare or in a field `value`.
fn quantities(map: &Value) -> Quantities {
    let read = |(name, own): (&String, &Value)| {
        Some((name.clone(), Quantity::from_value(own.get("value").unwrap_or(own)).ok()?))
    };
    map.as_object().into_iter().flatten().filter_map(read).collect()
}

// === impl Take ===

impl Take {
    /// Admin access takes nothing.
    pub(super) fn all(claim: &Object) -> impl Iterator<Item = Self> {
        let results = items_at(claim, "/status/allocation/devices/results").iter();
        results.filter(|result| result["adminAccess"] != true).map(|result| Self {
            pool: format!("{}/{}", field(result, "driver"), field(result, "pool")),
            device: field(result, "device").to_owned(),
            share: result.get("shareID").map(|_| quantities(&result["consumedCapacity"])),
        })
    }
}

// === impl Holdings ===

impl Holdings {
    pub(super) fn hold(&mut self, claim: &Bytes, Take { pool, device, share }: Take) {
        self.claims.entry(claim.clone()).or_default().push((pool.clone(), device.clone()));
        self.held.entry((pool, device)).or_default().push((claim.clone(), share));
    }
}

impl Projection for Holdings {
    fn put(&mut self, key: &[u8], claim: Option<&Stored>) -> Result<(), Status> {
        for id in self.claims.remove(key).unwrap_or_default() {
            let Some(holders) = self.held.get_mut(&id) else { continue };
            holders.retain(|(holder, _)| holder != key);
            if holders.is_empty() {
                self.held.remove(&id);
            }
        }
        if let Some(claim) = claim {
            let key = Bytes::copy_from_slice(key);
            Take::all(&claim.object().map_err(stored_status)?).for_each(|take| self.hold(&key, take));
        }
        Ok(())
    }
}

// === impl Slices ===

impl Slices {
    pub(super) fn counter_sets_of(&self, take: &Take) -> impl Iterator<Item = &str> {
        self.consumption(take).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    fn consumption(&self, take: &Take) -> Option<&BTreeMap<String, Quantities>> {
        self.current(&take.pool).find_map(|slice| slice.consumption.get(&take.device))
    }

    /// The slices of the pool's newest generation.
    fn current<'a>(&'a self, pool: &str) -> impl Iterator<Item = &'a Slice> + use<'a> {
        let slices = self.by_pool.get(pool).into_iter().flat_map(BTreeMap::values);
        let newest = slices.clone().map(|slice| slice.generation).max();
        slices.filter(move |slice| Some(slice.generation) == newest)
    }
}

impl Projection for Slices {
    fn put(&mut self, key: &[u8], slice: Option<&Stored>) -> Result<(), Status> {
        if let Some(pool) = self.pools.remove(key)
            && let Some(slices) = self.by_pool.get_mut(&pool)
        {
            slices.remove(key);
            if slices.is_empty() {
                self.by_pool.remove(&pool);
            }
        }
        if let Some(slice) = slice {
            let (key, slice) = (Bytes::copy_from_slice(key), slice.object().map_err(stored_status)?);
            let pool = format!("{}/{}", text_at(&slice, "/spec/driver"), text_at(&slice, "/spec/pool/name"));
            self.pools.insert(key.clone(), pool.clone());
            self.by_pool.entry(pool).or_default().insert(key, Slice::read(&slice));
        }
        Ok(())
    }
}

impl Slice {
    fn read(slice: &Object) -> Self {
        let sets = |list: &[Value], name: &str| -> BTreeMap<String, Quantities> {
            list.iter().map(|set| (field(set, name).to_owned(), quantities(&set["counters"]))).collect()
        };
        let devices = items_at(slice, "/spec/devices").iter().map(|device| (field(device, "name").to_owned(), device));
        let shared = devices.clone().filter(|(_, device)| device["allowMultipleAllocations"] == true);
        let consumption =
            devices.map(|(name, device)| (name, sets(items(device.get("consumesCounters")), "counterSet")));
        Self {
            generation: slice.get("/spec/pool/generation").and_then(Value::as_i64).unwrap_or(0),
            capacity: shared.map(|(name, device)| (name, quantities(&device["capacity"]))).collect(),
            consumption: consumption.filter(|(_, sets)| !sets.is_empty()).collect(),
            counter_sets: sets(items_at(slice, "/spec/sharedCounters"), "name"),
        }
    }
}
