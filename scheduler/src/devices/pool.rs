//! Resource pools: the devices of their ResourceSlices, which nodes reach them, and what is taken of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_api::quantity::Quantity;
use serde_json::Value;

use super::capacity::{Capacity, Quantities, quantities};
use super::claim::{Allocation, Take, any_term_matches, field, list};
use super::selector::Memo;
use crate::node::{NodeInfo, Taint};

/// Counter set and counter.
pub(super) type Counters = BTreeMap<(String, String), Quantity>;

#[derive(Clone, Debug, Default)]
pub(super) struct Pools {
    /// By `DRIVER/POOL`. A pool stays for as long as it has a slice or an allocated device.
    by_id: BTreeMap<String, Pool>,
    /// The pool of each slice.
    slices: BTreeMap<String, String>,
    /// The pools that name a node.
    by_node: BTreeMap<String, BTreeSet<String>>,
    /// The pools that select their nodes otherwise.
    shared: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Pool {
    slices: BTreeMap<String, Arc<Slice>>,
    pub(super) layout: Arc<Layout>,
    pub(super) usage: Usage,
}

/// What the slices of a pool's newest generation say together.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) id: String,
    pub(super) driver: String,
    pub(super) name: String,
    /// In the order in which they are tried. Empty if the pool has a defect.
    pub(super) devices: Vec<Arc<Device>>,
    pub(super) counters: Counters,
    /// Why nothing is allocated from it.
    pub(super) defect: Option<String>,
    reach: Vec<Reach>,
    has_conditions: bool,
    pub(super) memo: Memo,
}

#[derive(Debug)]
struct Slice {
    driver: String,
    pool: String,
    generation: i64,
    count: u64,
    reach: Vec<Reach>,
    devices: Vec<Arc<Device>>,
    counter_sets: Vec<(String, Quantities)>,
}

#[derive(Debug)]
pub(super) struct Device {
    pub(super) name: String,
    pub(super) json: Value,
    pub(super) reach: Reach,
    /// Those that keep new allocations away.
    pub(super) taints: Vec<Taint>,
    pub(super) is_shareable: bool,
    pub(super) capacity: BTreeMap<String, Capacity>,
    pub(super) consumption: Counters,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reach {
    Node(String),
    Terms(Arc<[Value]>),
    AllNodes,
}

/// By device name. Counts, so that allocations can be added and removed in any order.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage(BTreeMap<String, Use>);

#[derive(Clone, Debug, Default)]
pub(super) struct Use {
    pub(super) holders: i64,
    shares: i64,
    pub(super) consumed: Quantities,
}

/// A DeviceTaintRule that keeps new allocations away.
#[derive(Clone, Debug)]
pub(super) struct TaintRule {
    selector: Value,
    pub(super) taint: Taint,
}

// === impl Pools ===

impl Pools {
    pub(super) fn slice_names(&self) -> impl Iterator<Item = &String> {
        self.slices.keys()
    }

    pub(super) fn put_slice(&mut self, name: &str, object: Option<&Value>) {
        let slice = object.map(|object| Slice::read(&object["spec"]));
        let id = slice.as_ref().map(|slice| format!("{}/{}", slice.driver, slice.pool));
        if let Some(old) = self.slices.remove(name).filter(|old| Some(old) != id.as_ref()) {
            self.rebuild(&old, name, None);
        }
        if let Some(id) = id {
            self.rebuild(&id, name, slice);
            self.slices.insert(name.to_owned(), id);
        }
    }

    fn rebuild(&mut self, id: &str, name: &str, slice: Option<Slice>) {
        let pool = self.by_id.entry(id.to_owned()).or_default();
        super::replace(&mut pool.slices, name, slice.map(Arc::new));
        let old = std::mem::replace(&mut pool.layout, Arc::new(Layout::of(id, &pool.slices)));
        self.shared.remove(id);
        for node in old.reach.iter().filter_map(Reach::node) {
            if self.by_node.get_mut(node).is_some_and(|ids| ids.remove(id) && ids.is_empty()) {
                self.by_node.remove(node);
            }
        }
        for reach in &pool.layout.reach {
            let ids = reach.node().map_or(&mut self.shared, |node| self.by_node.entry(node.to_owned()).or_default());
            ids.insert(id.to_owned());
        }
        self.drop_if_empty(id);
    }

    fn drop_if_empty(&mut self, id: &str) {
        if self.by_id.get(id).is_some_and(|pool| pool.slices.is_empty() && pool.usage.0.is_empty()) {
            self.by_id.remove(id);
        }
    }

    /// Counts devices as taken (1) or as given back (-1).
    pub(super) fn count(&mut self, takes: &[Take], delta: i64) {
        for takes in takes.chunk_by(|a, b| a.pool == b.pool) {
            let usage = &mut self.by_id.entry(takes[0].pool.clone()).or_default().usage;
            for take in takes {
                usage.count(&take.device, take.share.as_ref(), delta);
            }
            self.drop_if_empty(&takes[0].pool);
        }
    }

    /// In the order in which they are tried: those whose devices need no waiting come first.
    pub(super) fn reached_by(&self, node: &NodeInfo) -> Vec<&Pool> {
        let mut pools: Vec<&Pool> = Vec::new();
        let own = self.by_node.get(&node.name);
        pools.extend(own.into_iter().flatten().filter_map(|id| self.by_id.get(id)));
        let shared = self.shared.iter().filter(|id| own.is_none_or(|own| !own.contains(*id)));
        let shared = shared.filter_map(|id| self.by_id.get(id));
        pools.extend(shared.filter(|pool| pool.layout.reach.iter().any(|reach| reach.includes(node))));
        pools.sort_by_key(|pool| (pool.layout.has_conditions, &pool.layout.driver, &pool.layout.name));
        pools
    }

    pub(super) fn spans(&self, id: &str) -> bool {
        self.shared.contains(id) || self.by_id.get(id).is_some_and(|pool| pool.layout.reach.len() > 1)
    }

    pub(super) fn span_nodes(&self) -> bool {
        !self.shared.is_empty() || self.by_id.values().any(|pool| pool.layout.reach.len() > 1)
    }

    /// Whether one allocation may stand in the other's way.
    pub(super) fn contend(&self, one: &Allocation, other: &Allocation) -> bool {
        let has_counters = |id: &String| self.by_id.get(id).is_some_and(|pool| !pool.layout.counters.is_empty());
        let meet = |a: &Take, b: &Take| a.pool == b.pool && (a.device == b.device || has_counters(&a.pool));
        one.takes.iter().any(|a| other.takes.iter().any(|b| meet(a, b)))
    }
}

// === impl Layout ===

impl Layout {
    fn of(id: &str, slices: &BTreeMap<String, Arc<Slice>>) -> Self {
        let newest = slices.values().map(|slice| slice.generation).max();
        let slices: Vec<&Slice> =
            slices.values().map(Arc::as_ref).filter(|own| Some(own.generation) == newest).collect();
        let Some(first) = slices.first() else { return Self::default() };
        let mut layout =
            Self { id: id.to_owned(), driver: first.driver.clone(), name: first.pool.clone(), ..Self::default() };
        layout.reach = slices.iter().flat_map(|slice| &slice.reach).cloned().collect();
        layout.reach.dedup();
        if slices.len() as u64 != first.count {
            layout.defect = Some(format!("is incomplete: it has {} of {} ResourceSlices", slices.len(), first.count));
        } else if let Err(why) = layout.fill(&slices) {
            layout.devices.clear();
            layout.defect = Some(format!("is invalid: {why}"));
        }
        layout
    }

    fn fill(&mut self, slices: &[&Slice]) -> Result<(), String> {
        let (mut sets, mut names) = (BTreeSet::new(), BTreeSet::new());
        for (set, counters) in slices.iter().flat_map(|slice| &slice.counter_sets) {
            if !sets.insert(set) {
                return Err(format!("duplicate counter set name {set}"));
            }
            self.counters.extend(counters.iter().map(|(name, own)| ((set.clone(), name.clone()), own.clone())));
        }
        for device in slices.iter().flat_map(|slice| &slice.devices) {
            if !names.insert(&device.name) {
                return Err(format!("duplicate device name {}", device.name));
            }
            if let Some((set, name)) = device.consumption.keys().find(|key| !self.counters.contains_key(*key)) {
                return Err(format!("counter {name} not found in counter set {set}"));
            }
            self.has_conditions |= device.json.get("bindingConditions").is_some();
            self.devices.push(Arc::clone(device));
        }
        Ok(())
    }

    /// A name in the driver's domain may be written without it.
    pub(super) fn attribute<'a>(&self, device: &'a Device, name: &str) -> Option<&'a Value> {
        let attributes = device.json.get("attributes")?;
        attributes.get(name).or_else(|| attributes.get(name.strip_prefix(&self.driver)?.strip_prefix('/')?))
    }
}

// === impl Slice ===

impl Slice {
    fn read(spec: &Value) -> Self {
        let own = Reach::read(spec);
        let read = |device: &Value| Some(Arc::new(Device::read(device, own.clone().or_else(|| Reach::read(device))?)));
        let devices: Vec<Arc<Device>> = list(spec, "devices").iter().filter_map(read).collect();
        let set = |set: &Value| (field(set, "name").to_owned(), quantities(&set["counters"]));
        Self {
            driver: field(spec, "driver").to_owned(),
            pool: field(&spec["pool"], "name").to_owned(),
            generation: spec["pool"]["generation"].as_i64().unwrap_or(0),
            count: spec["pool"]["resourceSliceCount"].as_u64().unwrap_or(0),
            reach: own.map_or_else(|| devices.iter().map(|device| device.reach.clone()).collect(), |own| vec![own]),
            devices,
            counter_sets: list(spec, "sharedCounters").iter().map(set).collect(),
        }
    }
}

impl Device {
    fn read(device: &Value, reach: Reach) -> Self {
        let capacity = device["capacity"].as_object().into_iter().flatten();
        let consumption = list(device, "consumesCounters").iter().flat_map(|set| {
            let counters = quantities(&set["counters"]).into_iter();
            counters.map(|(name, amount)| ((field(set, "counterSet").to_owned(), name), amount))
        });
        Self {
            name: field(device, "name").to_owned(),
            json: device.clone(),
            reach,
            taints: list(device, "taints").iter().filter_map(repelling).collect(),
            is_shareable: device["allowMultipleAllocations"] == true,
            capacity: capacity.map(|(name, own)| (name.clone(), Capacity::read(own))).collect(),
            consumption: consumption.collect(),
        }
    }
}

fn repelling(taint: &Value) -> Option<Taint> {
    let [key, value, effect] = ["key", "value", "effect"].map(|name| field(taint, name).to_owned());
    Some(Taint { key, value, effect }).filter(Taint::repels)
}

impl Reach {
    fn read(owner: &Value) -> Option<Self> {
        match (field(owner, "nodeName"), owner.get("nodeSelector")) {
            ("", Some(selector)) => Some(Self::Terms(list(selector, "nodeSelectorTerms").into())),
            ("", None) => (owner["allNodes"] == true).then_some(Self::AllNodes),
            (node, _) => Some(Self::Node(node.to_owned())),
        }
    }

    pub(super) fn node(&self) -> Option<&str> {
        if let Self::Node(name) = self { Some(name) } else { None }
    }

    pub(super) fn includes(&self, node: &NodeInfo) -> bool {
        match self {
            Self::Node(name) => *name == node.name,
            Self::Terms(terms) => any_term_matches(terms, &node.name, &node.labels),
            Self::AllNodes => true,
        }
    }
}

impl Usage {
    /// None if no allocation has the device or a share of it.
    pub(super) fn of(&self, device: &Device) -> Option<&Use> {
        self.0.get(&device.name)
    }

    pub(super) fn count(&mut self, device: &str, share: Option<&Quantities>, delta: i64) {
        let used = self.0.entry(device.to_owned()).or_default();
        *(if share.is_some() { &mut used.shares } else { &mut used.holders }) += delta;
        for (name, amount) in share.into_iter().flatten() {
            let sum = used.consumed.entry(name.clone()).or_default();
            *sum = if delta > 0 { sum.saturating_add(amount) } else { sum.saturating_sub(amount) };
        }
        if used.holders == 0 && used.shares == 0 {
            self.0.remove(device);
        }
    }
}

impl TaintRule {
    /// None if it has no effect on allocation. A rule without a selector selects nothing.
    pub(super) fn read(rule: &Value) -> Option<Self> {
        Some(Self { selector: rule["spec"].get("deviceSelector")?.clone(), taint: repelling(&rule["spec"]["taint"])? })
    }

    /// `part` is `driver`, `pool` or `device`.
    pub(super) fn selects(&self, part: &str, name: &str) -> bool {
        self.selector.get(part).is_none_or(|own| own == name)
    }
}
