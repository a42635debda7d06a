//! What the hub knows of all members. Each member's task publishes its own part, and reads those of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::changes::Condition;
use super::offer::{Nodes, Offer};
use super::worker::Queue;
use crate::client::Error;
use crate::watcher::Key;

/// The fields of a Cluster that matter to services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    pub region: String,
    pub network: String,
    pub import_only: bool,
    pub egress_ranges: Vec<String>,
    /// Its service proxy is not Quorate's, and does not restrict the sources of node ports.
    pub upstream: bool,
}

#[derive(Debug, Default)]
pub(super) struct Site {
    pub settings: Settings,
    /// `None` until this leader of the hub has read them, which is not the same as having none.
    pub nodes: Option<Nodes>,
    pub offers: Option<BTreeMap<Key, Offer>>,
    /// The services with an object that does not decode.
    pub undecodable: BTreeSet<Key>,
    /// The conditions of its ServiceExports.
    pub reports: BTreeMap<Key, Vec<Condition>>,
    pub queue: Arc<Queue>,
}

impl Site {
    /// Its offers, if they tell whether and what it offers under this name.
    pub(super) fn known_offers(&self, key: &Key) -> Option<&BTreeMap<Key, Offer>> {
        self.offers.as_ref().filter(|_| !self.undecodable.contains(key))
    }
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    pub sites: BTreeMap<String, Site>,
    /// The queue of the ServiceExports on the hub itself.
    pub hub_queue: Arc<Queue>,
}

impl Directory {
    pub(super) fn wake_all(&self) {
        for site in self.sites.values() {
            site.queue.push_all();
        }
    }

    /// The names that any cluster exports.
    pub(super) fn keys(&self) -> BTreeSet<Key> {
        self.sites.values().filter_map(|site| site.offers.as_ref()).flat_map(BTreeMap::keys).cloned().collect()
    }

    pub(super) fn has_offers(&self) -> bool {
        self.sites.values().any(|site| site.offers.as_ref().is_some_and(|offers| !offers.is_empty()))
    }

    pub(super) fn publish_nodes(&mut self, cluster: &str, nodes: Nodes) {
        if let Some(site) = self.sites.get_mut(cluster).filter(|site| site.nodes.as_ref() != Some(&nodes)) {
            site.nodes = Some(nodes);
            self.wake_all();
        }
    }

    /// Updates some offers of a cluster. The first call must cover all of them.
    pub(super) fn publish_offers(&mut self, cluster: &str, updates: Vec<(Key, Result<Option<Offer>, Error>)>) {
        let Some(site) = self.sites.get_mut(cluster) else { return };
        let is_first = site.offers.is_none();
        let offers = site.offers.get_or_insert_default();
        let mut changed = Vec::new();
        for (key, offer) in updates {
            let Ok(offer) = offer else {
                site.undecodable.insert(key);
                continue;
            };
            if site.undecodable.remove(&key) || offers.get(&key) != offer.as_ref() {
                match offer {
                    Some(offer) => offers.insert(key.clone(), offer),
                    None => offers.remove(&key),
                };
                changed.push(key);
            }
        }
        if is_first {
            self.wake_all();
        }
        for key in &changed {
            for site in self.sites.values() {
                site.queue.push(key);
            }
        }
    }

    pub(super) fn report(&mut self, cluster: &str, key: &Key, conditions: Vec<Condition>) {
        let Some(site) = self.sites.get_mut(cluster) else { return };
        if site.reports.get(key).map_or(&[][..], Vec::as_slice) != conditions {
            if conditions.is_empty() {
                site.reports.remove(key);
            } else {
                site.reports.insert(key.clone(), conditions);
            }
            self.hub_queue.push(key);
        }
    }
}
