//! The storage part of the view: claims, volumes, classes and CSI limits, with the scheduler's own choices assumed until
//! the watches show them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::quorate::volumes::volume::PROVISIONER;
use quorate_reflector::client::items;
use serde_json::Value;

use self::objects::{Capacity, Class};
pub(crate) use self::objects::{Request, Volume, class_of};
use crate::node::NodeInfo;
use crate::pod::PodKey;

mod objects;

/// On claims: the node that a provisioner is to create the volume for.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Claims,
    Classes,
    Volumes,
    CsiNodes,
    CsiDrivers,
    Capacities,
}

impl Kind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Claims, Self::Classes, Self::Volumes, Self::CsiNodes, Self::CsiDrivers, Self::Capacities];
}

#[derive(Debug)]
pub(crate) enum Update {
    Put(Kind, PodKey, Value),
    Gone(Kind, PodKey),
    /// What a complete list did not name is gone.
    Listed(Kind, BTreeSet<PodKey>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    claims: BTreeMap<PodKey, Request>,
    classes: BTreeMap<PodKey, Class>,
    volumes: BTreeMap<PodKey, Volume>,
    /// By node and registered driver: how many volumes can be attached, if there is a limit.
    limits: BTreeMap<PodKey, BTreeMap<String, Option<usize>>>,
    drivers: BTreeMap<PodKey, Driver>,
    capacities: BTreeMap<PodKey, Capacity>,
    /// Nodes selected for claims, each with the version of the write once it is answered.
    selected: BTreeMap<PodKey, (String, Option<u64>)>,
}

#[derive(Clone, Copy, Debug)]
struct Driver {
    publishes_capacity: bool,
    /// `preventPodSchedulingIfMissing`
    is_required: bool,
}

fn cluster(name: &str) -> PodKey {
    (String::new(), name.to_owned())
}

fn limits(csi_node: &Value) -> BTreeMap<String, Option<usize>> {
    let limit = |driver: &Value| {
        let count = driver["allocatable"]["count"].as_u64().and_then(|count| usize::try_from(count).ok());
        Some((driver["name"].as_str()?.to_owned(), count))
    };
    items(csi_node, "/spec/drivers").iter().filter_map(limit).collect()
}

impl Storage {
    /// Returns whether a pod that fitted nowhere may fit now.
    pub(crate) fn apply(&mut self, update: Update) -> bool {
        match update {
            Update::Put(kind, key, object) => return self.put(kind, key, &object),
            Update::Gone(Kind::Claims, key) => {
                self.claims.remove(&key);
                self.selected.remove(&key);
            }
            Update::Gone(Kind::Volumes, key) => drop(self.volumes.remove(&key)),
            Update::Gone(kind, key) => self.retain(kind, &|own| *own != key),
            Update::Listed(kind, keys) => self.retain(kind, &|own| keys.contains(own)),
        }
        true
    }

    fn put(&mut self, kind: Kind, key: PodKey, object: &Value) -> bool {
        match kind {
            Kind::Claims => {
                let new = Request::from_json(object);
                let old = self.claims.insert(key.clone(), new.clone());
                if old.as_ref().is_some_and(|old| old.uid != new.uid) {
                    self.selected.remove(&key);
                }
                self.confirm_selection(&key);
                return old.is_none_or(|mut old| {
                    old.version = new.version;
                    old != new
                });
            }
            Kind::Volumes => {
                let new = Volume::from_json(object);
                // A list that repeats the known version must not undo an assumed reservation.
                if self.volumes.get(&key).is_some_and(|old| old.version == new.version) {
                    return false;
                }
                self.volumes.insert(key, new);
            }
            Kind::Classes => drop(self.classes.insert(key, Class::from_json(object))),
            Kind::CsiNodes => drop(self.limits.insert(key, limits(object))),
            Kind::CsiDrivers => {
                let is_set = |field: &str| object["spec"][field] == true;
                let (publishes_capacity, is_required) =
                    (is_set("storageCapacity"), is_set("preventPodSchedulingIfMissing"));
                self.drivers.insert(key, Driver { publishes_capacity, is_required });
            }
            Kind::Capacities => drop(self.capacities.insert(key, Capacity::from_json(object))),
        }
        true
    }

    fn retain(&mut self, kind: Kind, stays: &dyn Fn(&PodKey) -> bool) {
        match kind {
            Kind::Claims => {
                self.claims.retain(|key, _| stays(key));
                self.selected.retain(|key, _| stays(key));
            }
            Kind::Classes => self.classes.retain(|key, _| stays(key)),
            Kind::Volumes => self.volumes.retain(|key, _| stays(key)),
            Kind::CsiNodes => self.limits.retain(|key, _| stays(key)),
            Kind::CsiDrivers => self.drivers.retain(|key, _| stays(key)),
            Kind::Capacities => self.capacities.retain(|key, _| stays(key)),
        }
    }

    pub(crate) fn request(&self, key: &PodKey) -> Option<&Request> {
        self.claims.get(key)
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.get(&cluster(name))
    }

    pub(crate) fn selected_node(&self, key: &PodKey) -> Option<&str> {
        let assumed = self.selected.get(key).map(|(node, _)| node.as_str());
        assumed.or_else(|| self.claims.get(key)?.selected_node.as_deref())
    }

    /// The volumes that are reserved for the claim, or else the free ones that would do; the smallest first.
    pub(crate) fn candidates(&self, key: &PodKey, request: &Request) -> Vec<&Volume> {
        let possible =
            self.volumes.values().filter(|own| own.is_reserved_for(key, request) || own.is_free_for(request));
        let (reserved, free): (Vec<&Volume>, Vec<&Volume>) =
            possible.filter(|volume| volume.can_serve(request)).partition(|volume| volume.claim.is_some());
        let mut candidates = if reserved.is_empty() { free } else { reserved };
        candidates.sort_by_key(|volume| volume.bytes);
        candidates
    }

    pub(crate) fn can_provision(&self, request: &Request, node: &NodeInfo) -> bool {
        let class = self.classes.get(&cluster(&request.class));
        let Some(class) = class.filter(|class| class.provisioner != NO_PROVISIONER) else { return false };

        // The built-in provisioner copies a volume only within its node.
        let source = request.source.as_ref().filter(|_| class.provisioner == PROVISIONER);
        let source = source.and_then(|key| self.volume(&self.claims.get(key)?.volume));
        class.allows(node) && source.is_none_or(|volume| volume.is_reachable_from(node))
    }

    pub(crate) fn has_capacity(&self, request: &Request, node: &NodeInfo) -> bool {
        let class = self.classes.get(&cluster(&request.class));
        let is_tracked = class
            .and_then(|class| self.drivers.get(&cluster(&class.provisioner)))
            .is_some_and(|own| own.publishes_capacity);
        !is_tracked || self.capacities.values().any(|capacity| capacity.suffices(request, node))
    }

    /// The driver and the volume that a claim counts as against a node's limit; before binding, the claim stands for it.
    pub(crate) fn attachment<'a>(&'a self, request: &'a Request) -> Option<(&'a str, &'a str)> {
        match self.volume(&request.volume) {
            Some(volume) => volume.csi.as_ref().map(|(driver, handle)| (driver.as_str(), handle.as_str())),
            None => Some((self.classes.get(&cluster(&request.class))?.provisioner.as_str(), request.uid.as_str())),
        }
    }

    pub(crate) fn attach_limit(&self, node: &str, driver: &str) -> Option<usize> {
        self.limits.get(&cluster(node))?.get(driver).copied()?
    }

    /// Whether the driver keeps pods off nodes on which it is not registered, and this is one.
    pub(crate) fn lacks_driver(&self, node: &str, driver: &str) -> bool {
        self.drivers.get(&cluster(driver)).is_some_and(|own| own.is_required)
            && !self.limits.get(&cluster(node)).is_some_and(|drivers| drivers.contains_key(driver))
    }

    /// Sets or clears a reservation ahead of the watch, if the volume is still at `version`.
    pub(crate) fn assume_reservation(&mut self, volume: &str, version: u64, claim: Option<(PodKey, String)>) {
        if let Some(volume) = self.volumes.get_mut(&cluster(volume)).filter(|volume| volume.version == version) {
            volume.claim = claim;
        }
    }

    pub(crate) fn assume_selection(&mut self, key: PodKey, node: String) {
        self.selected.insert(key, (node, None));
    }

    /// The write of a selection was answered with this version, or has failed.
    pub(crate) fn settle_selection(&mut self, key: &PodKey, version: Option<u64>) {
        match (self.selected.get_mut(key), version) {
            (Some((_, written)), Some(_)) => *written = version,
            (_, _) => drop(self.selected.remove(key)),
        }
        self.confirm_selection(key);
    }

    fn confirm_selection(&mut self, key: &PodKey) {
        let written = self.selected.get(key).and_then(|(_, written)| *written);
        if written.is_some_and(|written| self.claims.get(key).is_none_or(|claim| claim.version >= written)) {
            self.selected.remove(key);
        }
    }
}
