//! The resources of device plugins and their devices. Pure: `E` is whatever reaches a plugin.
//!
//! A resource stays known after its plugin has gone, so that its pods wait instead of starting without devices.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::clock::Instant;

use crate::plugins::proto::device_plugin::Device as Reported;

/// How long the Node keeps the capacity of a plugin that has gone, as on the kubelet.
const GRACE: Duration = Duration::from_secs(300);
pub(super) const RESOURCES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub capacity: i64,
    pub allocatable: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::plugins::devices) struct Device {
    pub is_healthy: bool,
    pub numa_nodes: Vec<i64>,
}

/// By id.
pub(in crate::plugins::devices) type Listing = BTreeMap<String, Device>;

/// Returns the devices, and the ids that are empty or were reported twice. One unhealthy report outweighs the others.
pub(super) fn listing(reported: Vec<Reported>) -> (Listing, BTreeSet<String>) {
    let (mut devices, mut invalid) = (Listing::new(), BTreeSet::new());
    for Reported { id, health, topology } in reported {
        let is_healthy = health == "Healthy";
        if let Some(first) = devices.get_mut(&id) {
            first.is_healthy &= is_healthy;
            invalid.insert(id);
        } else if id.is_empty() {
            invalid.insert(id);
        } else {
            let numa_nodes = topology.into_iter().flat_map(|topology| topology.nodes).map(|node| node.id).collect();
            devices.insert(id, Device { is_healthy, numa_nodes });
        }
    }
    (devices, invalid)
}

#[derive(Debug)]
pub(in crate::plugins::devices) struct Inventory<E> {
    resources: BTreeMap<String, Resource<E>>,
    registrations: u64,
}

#[derive(Debug)]
struct Resource<E> {
    /// Oldest first. There are two during a plugin's rolling update.
    instances: Vec<Instance<E>>,
    /// When an instance last stopped serving it, or when it became known.
    since: Instant,
    has_registered: bool,
    /// The Node has shown a capacity of 0 after the grace period.
    is_withdrawn: bool,
}

#[derive(Debug)]
struct Instance<E> {
    id: u64,
    socket: PathBuf,
    endpoint: E,
    devices: Option<Arc<Listing>>,
}

impl<E> Resource<E> {
    fn new(now: Instant) -> Self {
        Self { instances: Vec::new(), since: now, has_registered: false, is_withdrawn: false }
    }

    fn serving(&self) -> Option<(&E, &Arc<Listing>)> {
        self.instances.iter().rev().find_map(|instance| Some((&instance.endpoint, instance.devices.as_ref()?)))
    }
}

impl<E> Inventory<E> {
    pub(in crate::plugins::devices) fn new() -> Self {
        Self { resources: BTreeMap::new(), registrations: 0 }
    }

    /// Notes resources whose plugins have not registered with this agent yet.
    pub(in crate::plugins::devices) fn expect(&mut self, names: impl IntoIterator<Item = String>, now: Instant) {
        for name in names {
            self.resources.entry(name).or_insert_with(|| Resource::new(now));
        }
    }

    pub(super) fn knows(&self, name: &str) -> bool {
        self.resources.contains_key(name)
    }

    pub(in crate::plugins::devices) fn names(&self) -> Vec<String> {
        self.resources.keys().cloned().collect()
    }

    /// The newest instance that has listed its devices.
    pub(in crate::plugins::devices) fn serving(&self, name: &str) -> Option<(&E, &Arc<Listing>)> {
        self.resources.get(name)?.serving()
    }

    /// Replaces an instance at the same socket. Returns the new one's id, or `None` if there are too many resources.
    pub(super) fn add(&mut self, name: &str, socket: PathBuf, endpoint: E, now: Instant) -> Option<u64> {
        if !self.knows(name) && self.resources.len() >= RESOURCES_MAX {
            let unused = self.resources.iter().find(|(_, own)| own.instances.is_empty() && now - own.since >= GRACE);
            let unused = unused?.0.clone();
            self.resources.remove(&unused);
        }
        self.registrations += 1;
        let resource = self.resources.entry(name.to_owned()).or_insert_with(|| Resource::new(now));
        if resource.serving().is_some() {
            resource.since = now;
        }
        resource.instances.retain(|instance| instance.socket != socket);
        resource.instances.push(Instance { id: self.registrations, socket, endpoint, devices: None });
        (resource.has_registered, resource.is_withdrawn) = (true, false);
        Some(self.registrations)
    }

    /// Returns whether the devices have changed.
    pub(super) fn list(&mut self, name: &str, id: u64, devices: Listing) -> bool {
        let Some(resource) = self.resources.get_mut(name) else { return false };
        let Some(instance) = resource.instances.iter_mut().find(|instance| instance.id == id) else { return false };
        let before = instance.devices.replace(Arc::new(devices));
        resource.is_withdrawn = false;
        before != instance.devices
    }

    /// Returns whether the resource has lost its last instance.
    pub(super) fn remove(&mut self, name: &str, id: u64, now: Instant) -> bool {
        let Some(resource) = self.resources.get_mut(name) else { return false };
        let Some(index) = resource.instances.iter().position(|instance| instance.id == id) else { return false };
        if resource.instances.remove(index).devices.is_some() {
            resource.since = now;
        }
        resource.instances.is_empty()
    }

    /// What the Node is to show, given the capacity that it has. A withdrawn resource that an administrator has given a
    /// capacity again is forgotten: it is now one that was added by hand.
    pub(super) fn amounts(&mut self, stored: &BTreeMap<String, i64>, now: Instant) -> BTreeMap<String, Amounts> {
        self.resources
            .retain(|name, resource| !resource.is_withdrawn || stored.get(name).is_none_or(|count| *count == 0));
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let each = self.resources.iter_mut().filter_map(|(name, resource)| {
            if let Some((_, devices)) = resource.serving() {
                let healthy = devices.values().filter(|device| device.is_healthy).count();
                return Some((name.clone(), Amounts { capacity: count(devices.len()), allocatable: count(healthy) }));
            }
            let (stored, is_expired) = (stored.get(name).copied(), now - resource.since >= GRACE);
            resource.is_withdrawn = is_expired && resource.instances.is_empty() && stored.unwrap_or(0) == 0;
            // An administrator may remove what is left of it from the Node.
            let capacity = stored.or((resource.has_registered && !is_expired).then_some(0))?;
            Some((name.clone(), Amounts { capacity: if is_expired { 0 } else { capacity }, allocatable: 0 }))
        });
        each.collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_env::Clock;

    use super::*;

    const GPU: &str = "example.com/gpu";

    fn devices(health: &[(&str, &str)]) -> (Listing, BTreeSet<String>) {
        listing(
            health
                .iter()
                .map(|(id, health)| Reported { id: (*id).into(), health: (*health).into(), topology: None })
                .collect(),
        )
    }

    fn shown(inventory: &mut Inventory<u8>, stored: Option<i64>, now: Instant) -> Option<(i64, i64)> {
        let stored = stored.map(|count| (GPU.to_owned(), count)).into_iter().collect();
        inventory.amounts(&stored, now).get(GPU).map(|own| (own.capacity, own.allocatable))
    }

    #[test]
    fn a_device_that_is_reported_twice_counts_once() {
        let (all, invalid) =
            devices(&[("a", "Healthy"), ("a", "Unhealthy"), ("", "Healthy"), ("b", "Healthy"), ("c", "?")]);
        assert_eq!(
            all.iter().map(|(id, own)| (id.as_str(), own.is_healthy)).collect::<Vec<_>>(),
            [("a", false), ("b", true), ("c", false)]
        );
        assert_eq!(invalid, [String::new(), "a".to_owned()].into());
    }

    #[test]
    fn capacity_outlasts_its_plugin_by_the_grace_period_and_can_then_be_set_by_hand() {
        let (mut inventory, start) = (Inventory::new(), Clock::real().now());
        let id = inventory.add(GPU, "a".into(), 1, start).unwrap();
        assert_eq!(shown(&mut inventory, None, start), Some((0, 0)));
        assert!(inventory.list(GPU, id, devices(&[("a", "Healthy"), ("b", "Unhealthy")]).0));
        assert_eq!(shown(&mut inventory, Some(0), start + GRACE), Some((2, 1)));
        assert!(inventory.remove(GPU, id, start + GRACE));
        assert_eq!(shown(&mut inventory, Some(2), start + GRACE + GRACE / 2), Some((2, 0)));
        let later = start + 2 * GRACE;
        assert_eq!([2, 2, 0].map(|stored| shown(&mut inventory, Some(stored), later)), [Some((0, 0)); 3]);
        assert_eq!((shown(&mut inventory, None, later), inventory.knows(GPU)), (None, true));
        assert_eq!((shown(&mut inventory, Some(7), later), inventory.knows(GPU)), (None, false));
    }

    #[test]
    fn the_newest_instance_serves_once_it_has_listed_and_the_older_one_after_it() {
        let (mut inventory, now) = (Inventory::new(), Clock::real().now());
        let old = inventory.add(GPU, "old".into(), 1, now).unwrap();
        inventory.list(GPU, old, Listing::new());
        let new = inventory.add(GPU, "new".into(), 2, now).unwrap();
        assert_eq!(inventory.serving(GPU).unwrap().0, &1);
        inventory.list(GPU, new, Listing::new());
        assert_eq!(inventory.serving(GPU).unwrap().0, &2);
        assert!(!inventory.remove(GPU, new, now));
        assert_eq!(inventory.serving(GPU).unwrap().0, &1);
        // The end of a replaced connection must not remove its successor.
        let again = inventory.add(GPU, "old".into(), 3, now).unwrap();
        inventory.list(GPU, again, Listing::new());
        assert!(!inventory.remove(GPU, old, now));
        assert_eq!(inventory.serving(GPU).unwrap().0, &3);
    }

    #[test]
    fn a_resource_beyond_the_bound_takes_the_place_of_an_abandoned_one() {
        let (mut inventory, now) = (Inventory::new(), Clock::real().now());
        inventory.expect((0..RESOURCES_MAX).map(|number| format!("example.com/{number}")), now);
        assert_eq!(inventory.add(GPU, "a".into(), 1, now), None);
        assert!(inventory.add(GPU, "a".into(), 1, now + GRACE).is_some());
        assert_eq!(inventory.names().len(), RESOURCES_MAX);
    }
}
