//! Which service gets each host, and the condition that says so on its export. Pure.

use std::collections::BTreeMap;

use super::name::{Apex, GlobalName, Target};
use crate::services::changes::Condition;
use crate::services::directory::{Site, Zones};
use crate::services::model::Entry;
use crate::watcher::Key;

/// Clusters behind one host.
const MAX_TARGETS: usize = 64;

/// The name of the innermost zone that has the host, and the namespace that may export under it.
fn owner<'a>(host: &'a str, zones: &'a Zones) -> Option<(&'a str, Option<&'a str>)> {
    let mut suffixes = std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1));
    let (name, zone) = suffixes.find_map(|suffix| zones.get_key_value(suffix))?;
    let by_name = host.strip_suffix(name.as_str())?.strip_suffix('.').and_then(|below| below.rsplit('.').next());
    Some((name, zone.spec.hosts.get(host).map(String::as_str).or(by_name)))
}

/// The claims of all exports that the hub has read, or only those on one host.
fn claims<'a>(sites: &'a BTreeMap<String, Site>, only: Option<&'a str>) -> impl Iterator<Item = (Key, Target)> {
    sites.iter().flat_map(move |(cluster, site)| {
        site.offers.iter().flatten().filter_map(move |(key, offer)| {
            let entry = offer.entry.as_ref().filter(|entry| only.is_none_or(|host| entry.host == host))?.clone();
            let target = Target { cluster: cluster.clone(), region: site.settings.region.clone(), entry };
            site.known_offers(key).map(|_| (key.clone(), target))
        })
    })
}

/// Within the namespace that owns a host, the oldest export gets it.
fn hosts(claims: impl Iterator<Item = (Key, Target)>, zones: &Zones) -> BTreeMap<String, GlobalName> {
    let is_permitted = |(key, target): &(Key, Target)| {
        owner(&target.entry.host, zones).is_some_and(|(_, namespace)| namespace == Some(&key.0))
    };
    let mut claims: Vec<_> = claims.filter(is_permitted).collect();
    claims.sort_by_cached_key(|(key, target)| (target.entry.created.clone(), key.1.clone(), target.cluster.clone()));
    let mut names = BTreeMap::new();
    for ((namespace, service), target) in claims {
        let first = || GlobalName { namespace, service: service.clone(), ..GlobalName::default() };
        let name = names.entry(target.entry.host.clone()).or_insert_with(first);
        if name.service == service && name.targets.len() < MAX_TARGETS {
            name.targets.push(target);
        }
    }
    names
}

/// All names for a member in `region`. The exports that the hub has not read stay as they are in `previous`.
pub(super) fn names(
    sites: &BTreeMap<String, Site>,
    zones: &Zones,
    region: &str,
    previous: Vec<GlobalName>,
) -> BTreeMap<String, GlobalName> {
    let previous = previous.into_iter().flat_map(|GlobalName { namespace, service, targets, .. }| {
        targets.into_iter().map(move |target| ((namespace.clone(), service.clone()), target))
    });
    let unread = previous
        .filter(|(key, target)| sites.get(&target.cluster).is_some_and(|site| site.known_offers(key).is_none()));
    let mut names = hosts(claims(sites, None).chain(unread), zones);
    for (name, zone) in zones {
        names.entry(name.clone()).or_default().zone = Some(Apex {
            uid: zone.uid.clone(),
            name_servers: zone.spec.name_servers.clone(),
            ttl_seconds: zone.spec.ttl_seconds,
            regions: zone.spec.regions.clone(),
            region: region.to_owned(),
            acme_domain: zone.spec.acme_domain.clone(),
        });
    }
    names
}

/// The condition `HostReady` of one cluster's export.
pub(in crate::services) fn condition(
    (cluster, key, entry): (&str, &Key, &Entry),
    sites: &BTreeMap<String, Site>,
    zones: &Zones,
) -> Condition {
    let not_ready = |reason, message: String| Condition::new("HostReady", false, reason, &message);
    let (host, namespace) = (&entry.host, &key.0);
    let Some((zone, permitted)) = owner(host, zones) else {
        return not_ready(
            "NoZone",
            format!("{host} is in no GlobalZone. Choose a host in one, or have one created on the hub."),
        );
    };
    let name = hosts(claims(sites, Some(host)), zones).remove(host).unwrap_or_default();
    let oldest = name.targets.first().filter(|it| it.entry.routing != entry.routing).map(|it| &it.cluster);
    if permitted != Some(namespace) {
        let message = format!(
            "{host} does not belong to namespace {namespace}. Use {namespace}.{zone} or a name below it, or have the \
             host assigned in spec.hosts of GlobalZone {zone}."
        );
        not_ready("NotPermitted", message)
    } else if name.service != key.1 {
        not_ready("HostTaken", format!("The older export of {} has {host}. Choose another host.", name.service))
    } else if !name.targets.iter().any(|target| target.cluster == cluster) {
        not_ready("TooManyClusters", format!("{host} leads to {MAX_TARGETS} other clusters. Export it from fewer."))
    } else if entry.all_addresses().next().is_none() && entry.hostnames.is_empty() {
        let message = "The Service has no load balancer address. Give it the type LoadBalancer, and check that the \
                       cluster has a load balancer.";
        not_ready("NoAddress", message.to_owned())
    } else if let Some(oldest) = oldest {
        not_ready("RoutingConflict", format!("The routing of the older export in {oldest} applies. Make them agree."))
    } else if let Some(unknown) = entry.routing.clusters().iter().find(|it| !sites.contains_key(*it)) {
        not_ready("UnknownCluster", format!("The routing names {unknown}, which is not a member. Correct the name."))
    } else {
        match zones.get(zone).and_then(|zone| zone.delegated.as_ref()) {
            None => not_ready("Pending", format!("The delegation of {zone} is being checked.")),
            Some(delegated) if !delegated.status => not_ready(&delegated.reason, delegated.message.clone()),
            Some(_) => Condition::new("HostReady", true, "Published", &format!("The members answer for {host}.")),
        }
    }
}
