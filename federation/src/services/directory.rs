//! What the hub knows of all members. Each member's task publishes its own part, and reads those of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;

use super::changes::Condition;
use super::offer::{Nodes, Offer};
use super::tunnel_record::TunnelRecord;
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
    /// Its service proxy is not Quorate's.
    pub upstream: bool,
    /// An administrator lets kube-proxy serve its node ports, to any client.
    pub opens_node_ports: bool,
    pub encrypt: Option<bool>,
}

#[derive(Debug, Default)]
pub(super) struct Site {
    pub settings: Settings,
    /// `None` until this leader of the hub has read them, which is not the same as having none.
    pub nodes: Option<Nodes>,
    pub offers: Option<BTreeMap<Key, Offer>>,
    /// As the member has stored it.
    pub tunnels: TunnelRecord,
    /// The services with an object that does not decode.
    pub undecodable: BTreeSet<Key>,
    /// The conditions of its ServiceExports.
    pub reports: BTreeMap<Key, Vec<Condition>>,
    pub queue: Arc<Queue>,
    /// Wakes the task that writes its GlobalNames.
    pub names_queue: Arc<Queue>,
}

impl Site {
    /// Its offers, if they tell whether and what it offers under this name.
    pub(super) fn known_offers(&self, key: &Key) -> Option<&BTreeMap<Key, Offer>> {
        self.offers.as_ref().filter(|_| !self.undecodable.contains(key))
    }
}

/// The GlobalZones, by name.
pub(super) type Zones = BTreeMap<String, Zone>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Zone {
    pub uid: String,
    pub spec: ZoneSpec,
    /// `None` until the first check has ended.
    pub delegated: Option<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ZoneSpec {
    pub name_servers: Vec<String>,
    pub ttl_seconds: u32,
    /// The namespace that owns a host, by host.
    pub hosts: BTreeMap<String, String>,
    pub regions: BTreeMap<String, Vec<String>>,
    pub resolver: String,
    pub acme_domain: String,
}

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// `None` until they are listed.
    pub zones: Option<Zones>,
    pub sites: BTreeMap<String, Site>,
    /// The members whose services another hub owns. They have no site, so that no plan waits for them.
    pub excluded: BTreeMap<String, Settings>,
    /// The queue of the ServiceExports on the hub itself.
    pub hub_queue: Arc<Queue>,
}

impl Directory {
    /// Wakes the tasks that may have something to write. In a federation without exports, tunnels and zones there are
    /// none, so that a start does not cost members times members.
    pub(super) fn wake_all(&self) {
        let (needs_nodes, has_zones) = (self.needs_nodes(), self.zones.as_ref().is_some_and(|it| !it.is_empty()));
        for site in self.sites.values() {
            if needs_nodes || site.nodes.is_some() {
                site.queue.push_all();
            }
            if has_zones {
                site.names_queue.push_all();
            }
        }
    }

    pub(super) fn exclude(&mut self, cluster: &str, is_excluded: bool) {
        if is_excluded && let Some((name, site)) = self.sites.remove_entry(cluster) {
            self.excluded.insert(name, site.settings);
        } else if !is_excluded && let Some((name, settings)) = self.excluded.remove_entry(cluster) {
            self.sites.insert(name, Site { settings, ..Site::default() });
        } else {
            return;
        }
        self.wake_all();
        self.hub_queue.push_all();
    }

    /// A zone that was known keeps the latest result of its check.
    pub(super) fn publish_zones(&mut self, mut zones: Zones) {
        for (name, known) in self.zones.iter().flatten() {
            if let Some(zone) = zones.get_mut(name).filter(|zone| zone.uid == known.uid) {
                zone.delegated.clone_from(&known.delegated);
            }
        }
        if self.zones.as_ref() != Some(&zones) {
            self.zones = Some(zones);
            // The names of the last zone must be removed too.
            self.sites.values().for_each(|site| site.names_queue.push_all());
            self.wake_all();
        }
    }

    pub(super) fn publish_delegation(&mut self, zone: &str, delegated: Condition) {
        let zone = self.zones.as_mut().and_then(|zones| zones.get_mut(zone));
        if let Some(zone) = zone.filter(|zone| zone.delegated.as_ref() != Some(&delegated)) {
            zone.delegated = Some(delegated);
            self.wake_all();
        }
    }

    /// The names that any cluster exports.
    pub(super) fn keys(&self) -> BTreeSet<Key> {
        self.sites.values().filter_map(|site| site.offers.as_ref()).flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Whether any cluster exports something or needs tunnels.
    pub(super) fn needs_nodes(&self) -> bool {
        let has_offers = |site: &Site| site.offers.as_ref().is_some_and(|offers| !offers.is_empty());
        self.sites.values().any(|site| site.settings.encrypt == Some(true) || has_offers(site))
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
        let (mut changed, mut entries_changed, mut hosts_changed) = (Vec::new(), false, false);
        for (key, offer) in updates {
            let Ok(offer) = offer else {
                site.undecodable.insert(key);
                continue;
            };
            if site.undecodable.remove(&key) || offers.get(&key) != offer.as_ref() {
                let [old, new] = [offers.get(&key), offer.as_ref()].map(|offer| offer?.entry.as_ref());
                entries_changed |= old != new;
                // A host that is taken or given up changes the conditions of other exports.
                hosts_changed |= old.map(|entry| &entry.host) != new.map(|entry| &entry.host);
                match offer {
                    Some(offer) => offers.insert(key.clone(), offer),
                    None => offers.remove(&key),
                };
                changed.push(key);
            }
        }
        if is_first || hosts_changed {
            self.wake_all();
        } else if entries_changed {
            self.sites.values().for_each(|site| site.names_queue.push_all());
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
