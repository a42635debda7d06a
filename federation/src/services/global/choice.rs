//! Which addresses one query for a host gets. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_env::Random;

use super::name::Target;
use crate::services::model::{Entry, Family};
use crate::services::probe::{self, Health, MAX_PROBED_PORTS};
use crate::services::settings::Routing;
use crate::services::weights::Weights;

/// With the longest name, this many still fit into 512 bytes.
const MAX_ADDRESSES: usize = 8;

pub(super) fn probes(entry: &Entry) -> impl Iterator<Item = probe::Target> {
    entry.all_addresses().filter_map(|address| probe_of(entry, address))
}

fn probe_of(entry: &Entry, address: IpAddr) -> Option<probe::Target> {
    let listens = entry.ports.iter().any(|port| port.protocol == "TCP");
    let ports = entry.ports.iter().filter(|port| !listens || port.protocol == "TCP");
    let ports: Vec<u16> = ports.map(|port| port.number).take(MAX_PROBED_PORTS).collect();
    (!entry.unprobed && !ports.is_empty()).then_some(probe::Target { address, ports, listens, is_standby: false })
}

#[derive(Debug)]
struct Candidate {
    region: String,
    weight: u64,
    /// Never empty.
    addresses: Vec<IpAddr>,
}

/// The clusters that a host resolves to at the moment.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// Chosen among the clusters with IPv4, since many clients have nothing else.
    ipv4: Vec<Candidate>,
    /// Chosen among all clusters. Clients prefer IPv6, so a standby that alone has it would otherwise get their traffic.
    ipv6: Vec<Candidate>,
    by_region: bool,
    /// It has only host names, and their addresses are unknown.
    pub is_unresolved: bool,
}

impl Choice {
    pub(super) fn new(targets: &[Target], health: &BTreeMap<probe::Target, Health>) -> Self {
        let ipv6 = Self::candidates(targets, health, |_| true);
        let lacks_addresses = |entry: &Entry| !entry.hostnames.is_empty() && entry.all_addresses().next().is_none();

        Self {
            ipv4: Self::candidates(targets, health, IpAddr::is_ipv4),
            by_region: targets.first().is_some_and(|oldest| oldest.entry.routing == Routing::Region),
            is_unresolved: ipv6.is_empty() && targets.iter().any(|target| lacks_addresses(&target.entry)),
            ipv6,
        }
    }

    fn candidates(
        targets: &[Target],
        health: &BTreeMap<probe::Target, Health>,
        counts: fn(&IpAddr) -> bool,
    ) -> Vec<Candidate> {
        let Some(Target { entry: oldest, .. }) = targets.first() else { return Vec::new() };
        let weights: Weights = oldest.weights.parse().unwrap_or_default();
        let is_up =
            |entry: &Entry, address| probe_of(entry, address).is_none_or(|it| health.get(&it) == Some(&Some(true)));
        let passing = |is_good: &dyn Fn(&Entry, IpAddr) -> bool| -> Vec<(&Target, Vec<IpAddr>)> {
            let good = |entry: &Entry| entry.all_addresses().filter(counts).filter(|it| is_good(entry, *it)).collect();
            let usable = targets.iter().filter(|target| !weights.drains(&target.cluster));
            usable
                .map(|target| (target, good(&target.entry)))
                .filter(|(_, good): &(_, Vec<_>)| !good.is_empty())
                .collect()
        };
        // Readiness is stale while the hub is away, and failing probes may be this server's own fault. An address that
        // may work is better than an empty answer, which resolvers would remember.
        let mut found = passing(&|entry, address| entry.has_ready_pods && is_up(entry, address));
        if found.is_empty() {
            found = passing(&is_up);
        }
        if found.is_empty() {
            found = passing(&|_, _| true);
        } else if let Some(first) =
            oldest.routing.clusters().iter().find(|it| found.iter().any(|(of, _)| of.cluster == **it))
        {
            found.retain(|(target, _)| target.cluster == *first);
        }
        let candidate = |(target, addresses): (&Target, _)| Candidate {
            region: target.region.clone(),
            weight: weights.of(&target.cluster).into(),
            addresses,
        };
        found.into_iter().map(candidate).collect()
    }

    /// `region` is the client's.
    pub(super) fn addresses(&self, family: Family, region: &str, random: &Random) -> Vec<IpAddr> {
        let candidates = if family.is_ipv4() { &self.ipv4 } else { &self.ipv6 };
        let mut chosen: Vec<&Candidate> = candidates.iter().collect();
        if self.by_region && !region.is_empty() && chosen.iter().any(|it| it.region == region) {
            chosen.retain(|it| it.region == region);
        }
        let total: u64 = chosen.iter().map(|it| it.weight).sum();
        if total > 0 {
            // Resolvers reorder addresses, so a weight can only decide how often a cluster is the whole answer.
            let (drawn, mut sum) = (random.below(total), 0);
            chosen.retain(|it| {
                sum += it.weight;
                (sum - it.weight..sum).contains(&drawn)
            });
        }
        let mut addresses: Vec<IpAddr> = chosen.iter().flat_map(|it| &it.addresses).copied().collect();
        addresses.retain(|address| Family::of(*address) == family);
        addresses.sort_unstable();
        addresses.dedup();
        addresses.sort_by_cached_key(|_| random.u64());
        addresses.truncate(MAX_ADDRESSES);
        addresses
    }
}
