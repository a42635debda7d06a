//! What the node knows of Services and their endpoints: one store, read by the service proxy and by DNS.
//!
//! Pure: changes go in, the keys of the touched services come out. Objects are kept as projections ([`Service`],
//! [`Slice`]), so that the memory follows the number of addresses, not the size of the objects.
//!
//! Endpoints objects count only while a service has no EndpointSlice: somebody who writes Endpoints by hand is served
//! even when no controller mirrors them, and a mirrored pair is not counted twice.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::RwLock;

pub(crate) use self::convert::{service_from, slice_from, slice_from_endpoints};
#[cfg(test)]
pub(crate) use self::entry::MAX_WEIGHT;
pub(crate) use self::entry::{EndpointHints, ServiceEntry, SliceEntry, UNIT_WEIGHT};
use self::exposure::{Exposure, Proxy};
pub(crate) use self::object::{Endpoint, EndpointPort, Group, Kind, Protocol, Service, ServiceKey, ServicePort, Slice};

mod convert;
mod entry;
pub(crate) mod exposure;
mod object;
#[cfg(test)]
pub(crate) use self::object::samples;

/// A catalog that the owner task writes and others read.
pub(crate) type SharedCatalog = Arc<RwLock<Catalog>>;

/// One step of change, as the watches deliver it.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Service(ServiceEntry),
    ServiceGone(ServiceKey),
    /// The complete list after a (re-)list.
    Services(Vec<ServiceEntry>),
    Slice(SliceSource, SliceEntry),
    SliceGone(SliceSource, ServiceKey),
    Slices(SliceSource, Vec<SliceEntry>),
}

impl Change {
    /// When the controller saw what caused it. A list says nothing of that.
    pub(crate) fn triggered(&self) -> Option<jiff::Timestamp> {
        if let Self::Slice(_, entry) = self { entry.triggered } else { None }
    }
}

/// Where a [`Slice`] was read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SliceSource {
    EndpointSlice,
    /// The older object, used while no EndpointSlice belongs to the service.
    Endpoints,
}

impl SliceSource {
    const ALL: [Self; 2] = [Self::EndpointSlice, Self::Endpoints];
}

/// Name of a slice object; the namespace is that of its service.
type SliceKey = (SliceSource, ServiceKey);

#[derive(Debug, Default, Clone)]
pub struct Catalog {
    services: BTreeMap<ServiceKey, ServiceEntry>,
    slices: BTreeMap<SliceKey, SliceEntry>,
    by_service: BTreeMap<ServiceKey, BTreeSet<SliceKey>>,
    /// Services that an address belongs to, as a cluster IP or as an endpoint. Serves reverse look-ups.
    by_address: BTreeMap<IpAddr, BTreeSet<ServiceKey>>,
    /// What `by_address` holds for a service, so that it can be taken out again.
    addresses_of: BTreeMap<ServiceKey, BTreeSet<IpAddr>>,
    services_listed: bool,
    slices_listed: BTreeSet<SliceSource>,
}

impl Catalog {
    /// Take in a change; returns the services whose desired state may have changed.
    pub(crate) fn update(&mut self, change: Change) -> BTreeSet<ServiceKey> {
        let dirty = match change {
            Change::Service(service) => self.put_service(service),
            Change::ServiceGone(key) => self.drop_service(&key),
            Change::Services(list) => self.replace_services(list),
            Change::Slice(source, slice) => self.put_slice(source, slice),
            Change::SliceGone(source, key) => self.drop_slice(&(source, key)),
            Change::Slices(source, list) => self.replace_slices(source, list),
        };
        for key in &dirty {
            self.index_addresses(key);
        }
        dirty
    }

    /// The Services, and the slices that count for them.
    pub(crate) fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        let slices: Vec<&Slice> = self.by_service.keys().flat_map(|service| self.slices_of(service)).collect();
        serde_json::to_vec(&(self.services().collect::<Vec<_>>(), slices))
    }

    /// A complete catalog that gives the same DNS answers as the one that was saved.
    pub(crate) fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        let (services, slices): (Vec<Service>, Vec<Slice>) = serde_json::from_slice(text)?;
        let mut catalog = Self::default();
        catalog.update(Change::Services(services.into_iter().map(Into::into).collect()));
        catalog.update(Change::Slices(SliceSource::EndpointSlice, slices.into_iter().map(Into::into).collect()));
        catalog.update(Change::Slices(SliceSource::Endpoints, Vec::new()));
        Ok(catalog)
    }

    /// Whether every kind was listed once: before, what is not here may well exist.
    pub fn is_complete(&self) -> bool {
        self.services_listed && self.slices_listed.len() == SliceSource::ALL.len()
    }

    pub fn service(&self, key: &ServiceKey) -> Option<&Service> {
        self.services.get(key).map(|entry| &entry.service)
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(|entry| &entry.service)
    }

    pub fn has_namespace(&self, namespace: &str) -> bool {
        let first = ServiceKey { namespace: namespace.to_owned(), name: String::new() };
        self.services.range(first..).next().is_some_and(|(key, _)| key.namespace == namespace)
    }

    /// The endpoints that count for a service: those of its EndpointSlices, or else of its Endpoints.
    pub fn groups_of(&self, service: &ServiceKey) -> impl Iterator<Item = &Group> {
        self.slices_of(service).flat_map(|slice| &slice.groups)
    }

    /// The slices whose endpoints count for a service.
    pub(crate) fn slices_of(&self, service: &ServiceKey) -> impl Iterator<Item = &Slice> {
        self.entries_of(service).map(|entry| &entry.slice)
    }

    fn entries_of(&self, service: &ServiceKey) -> impl Iterator<Item = &SliceEntry> {
        let keys = self.by_service.get(service);
        let source = keys.and_then(BTreeSet::first).map(|key| key.0);
        keys.into_iter().flatten().filter(move |key| Some(key.0) == source).filter_map(|key| self.slices.get(key))
    }

    /// Services that have this cluster IP or this endpoint.
    pub(crate) fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        self.by_address.get(&address).into_iter().flatten().filter_map(|key| self.service(key))
    }

    pub(crate) fn exposure(&self, key: &ServiceKey) -> Option<&Exposure> {
        self.services.get(key)?.exposure.as_deref()
    }

    /// The Service, unless it is another proxy's.
    pub(crate) fn proxied_service(&self, key: &ServiceKey) -> Option<&Service> {
        self.service(key).filter(|_| self.exposure(key).is_none_or(|exposure| exposure.proxy != Proxy::Other))
    }

    /// The endpoints of a Service, without those of slices that are labelled as headless.
    pub(crate) fn proxied_groups(&self, key: &ServiceKey) -> Vec<&Group> {
        self.entries_of(key).filter(|entry| !entry.is_headless).flat_map(|entry| &entry.slice.groups).collect()
    }

    /// The groups whose endpoints have a weight.
    pub(crate) fn weighted_groups(&self, key: &ServiceKey) -> impl Iterator<Item = (&Group, u64)> {
        self.entries_of(key).flat_map(|entry| entry.slice.groups.iter().filter_map(|it| Some((it, entry.weight?))))
    }

    pub(crate) fn hints_of(&self, key: &ServiceKey) -> impl Iterator<Item = &EndpointHints> {
        self.entries_of(key).flat_map(|entry| &entry.hints)
    }

    /// The Services whose endpoints depend on the node's zone.
    pub(crate) fn hinted_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.slices.values().filter(|entry| !entry.hints.is_empty()).map(|entry| &entry.slice.service)
    }

    /// The Services that have an endpoint on one of these nodes, once for each such slice.
    pub(crate) fn services_on(&self, nodes: &BTreeSet<String>) -> impl Iterator<Item = &ServiceKey> {
        let is_there = |endpoint: &Endpoint| endpoint.node.as_ref().is_some_and(|node| nodes.contains(node));
        let slices = self.slices.values().map(|entry| &entry.slice);

        slices
            .filter(move |slice| slice.groups.iter().flat_map(|group| &group.endpoints).any(is_there))
            .map(|slice| &slice.service)
    }

    fn put_service(&mut self, entry: ServiceEntry) -> BTreeSet<ServiceKey> {
        let key = entry.service.key.clone();
        if self.services.get(&key) == Some(&entry) {
            return BTreeSet::new();
        }
        self.services.insert(key.clone(), entry);
        BTreeSet::from([key])
    }

    fn drop_service(&mut self, key: &ServiceKey) -> BTreeSet<ServiceKey> {
        self.services.remove(key).map(|entry| entry.service.key).into_iter().collect()
    }

    fn replace_services(&mut self, list: Vec<ServiceEntry>) -> BTreeSet<ServiceKey> {
        self.services_listed = true;
        let kept: BTreeSet<ServiceKey> = list.iter().map(|entry| entry.service.key.clone()).collect();
        let gone: Vec<ServiceKey> = self.services.keys().filter(|key| !kept.contains(*key)).cloned().collect();
        let mut dirty: BTreeSet<ServiceKey> = gone.iter().flat_map(|key| self.drop_service(key)).collect();
        dirty.extend(list.into_iter().flat_map(|service| self.put_service(service)));
        dirty
    }

    fn put_slice(&mut self, source: SliceSource, entry: SliceEntry) -> BTreeSet<ServiceKey> {
        let key = (source, entry.slice.key.clone());
        if self.slices.get(&key) == Some(&entry) {
            return BTreeSet::new();
        }
        // The label that names the service may have changed.
        let mut dirty = self.drop_slice(&key);
        dirty.insert(entry.slice.service.clone());
        self.by_service.entry(entry.slice.service.clone()).or_default().insert(key.clone());
        self.slices.insert(key, entry);
        dirty
    }

    fn drop_slice(&mut self, key: &SliceKey) -> BTreeSet<ServiceKey> {
        let Some(SliceEntry { slice, .. }) = self.slices.remove(key) else { return BTreeSet::new() };
        if let Some(keys) = self.by_service.get_mut(&slice.service) {
            keys.remove(key);
            if keys.is_empty() {
                self.by_service.remove(&slice.service);
            }
        }
        BTreeSet::from([slice.service])
    }

    fn replace_slices(&mut self, source: SliceSource, list: Vec<SliceEntry>) -> BTreeSet<ServiceKey> {
        self.slices_listed.insert(source);
        let kept: BTreeSet<SliceKey> = list.iter().map(|entry| (source, entry.slice.key.clone())).collect();
        let gone: Vec<SliceKey> =
            self.slices.keys().filter(|key| key.0 == source && !kept.contains(*key)).cloned().collect();
        let mut dirty: BTreeSet<ServiceKey> = gone.iter().flat_map(|key| self.drop_slice(key)).collect();
        dirty.extend(list.into_iter().flat_map(|slice| self.put_slice(source, slice)));
        dirty
    }

    fn index_addresses(&mut self, key: &ServiceKey) {
        let current = self.addresses_to_index(key);
        let previous = self.addresses_of.remove(key).unwrap_or_default();
        for address in previous.difference(&current) {
            if let Some(keys) = self.by_address.get_mut(address) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_address.remove(address);
                }
            }
        }
        for address in current.difference(&previous) {
            self.by_address.entry(*address).or_default().insert(key.clone());
        }
        if !current.is_empty() {
            self.addresses_of.insert(key.clone(), current);
        }
    }

    fn addresses_to_index(&self, key: &ServiceKey) -> BTreeSet<IpAddr> {
        let Some(service) = self.service(key) else { return BTreeSet::new() };
        let endpoints = self.groups_of(key).flat_map(|group| &group.endpoints).map(|endpoint| endpoint.address);
        service.cluster_ips.iter().copied().chain(endpoints).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::object::samples::{endpoint, service, slice};
    use super::*;

    fn key(name: &str) -> ServiceKey {
        ServiceKey::new("default", name)
    }

    fn endpoint_addresses(catalog: &Catalog, name: &str) -> Vec<String> {
        catalog
            .groups_of(&key(name))
            .flat_map(|group| &group.endpoints)
            .map(|endpoint| endpoint.address.to_string())
            .collect()
    }

    #[test]
    fn endpoints_objects_count_only_without_slices() {
        let mut catalog = Catalog::default();
        catalog.update(Change::Service(service("web", "10.96.0.5").into()));
        catalog.update(Change::Slice(SliceSource::Endpoints, slice("web", "web", [endpoint("10.0.0.1")]).into()));
        assert_eq!(endpoint_addresses(&catalog, "web"), ["10.0.0.1"]);
        catalog.update(Change::Slice(SliceSource::EndpointSlice, slice("web-x", "web", [endpoint("10.0.0.2")]).into()));
        assert_eq!(endpoint_addresses(&catalog, "web"), ["10.0.0.2"]);
        catalog.update(Change::SliceGone(SliceSource::EndpointSlice, key("web-x")));
        assert_eq!(endpoint_addresses(&catalog, "web"), ["10.0.0.1"]);
    }

    #[test]
    fn a_relist_removes_what_is_gone_and_names_only_what_changed() {
        let mut catalog = Catalog::default();
        catalog.update(Change::Services(vec![service("a", "10.96.0.1").into(), service("b", "10.96.0.2").into()]));
        let dirty =
            catalog.update(Change::Services(vec![service("b", "10.96.0.2").into(), service("c", "10.96.0.3").into()]));
        assert_eq!(dirty, BTreeSet::from([key("a"), key("c")]));
        assert!(catalog.service(&key("a")).is_none());
    }

    #[test]
    fn a_slice_that_moves_to_another_service_touches_both() {
        let mut catalog = Catalog::default();
        catalog.update(Change::Slice(SliceSource::EndpointSlice, slice("s", "a", [endpoint("10.0.0.1")]).into()));
        let dirty =
            catalog.update(Change::Slice(SliceSource::EndpointSlice, slice("s", "b", [endpoint("10.0.0.1")]).into()));
        assert_eq!(dirty, BTreeSet::from([key("a"), key("b")]));
        assert_eq!(endpoint_addresses(&catalog, "a"), Vec::<String>::new());
    }

    #[test]
    fn reverse_index_follows_services_and_endpoints() {
        let mut catalog = Catalog::default();
        catalog.update(Change::Slice(SliceSource::EndpointSlice, slice("s", "web", [endpoint("10.0.0.1")]).into()));
        catalog.update(Change::Service(service("web", "10.96.0.5").into()));
        let names = |catalog: &Catalog, address: &str| -> Vec<String> {
            catalog.services_at(address.parse().unwrap()).map(|service| service.key.name.clone()).collect()
        };
        assert_eq!(names(&catalog, "10.96.0.5"), ["web"]);
        assert_eq!(names(&catalog, "10.0.0.1"), ["web"]);
        catalog.update(Change::ServiceGone(key("web")));
        assert!(names(&catalog, "10.0.0.1").is_empty() && catalog.by_address.is_empty());
    }

    #[test]
    fn a_node_concerns_only_the_services_with_an_endpoint_on_it() {
        let mut catalog = Catalog::default();
        for name in (0..100).map(|number| number.to_string()) {
            let on_own_node = Endpoint { node: Some(format!("node-{name}")), ..endpoint("10.0.0.1") };
            catalog.update(Change::Slice(SliceSource::EndpointSlice, slice(&name, &name, [on_own_node]).into()));
        }

        let nodes = BTreeSet::from(["node-7".to_owned()]);
        assert_eq!(catalog.services_on(&nodes).collect::<Vec<_>>(), [&key("7")]);
    }
}
