//! The table that drops new connections to load balancer addresses and node ports from clients outside of a Service's
//! source ranges. It exists only while a Service has such ranges, and is replaced as a whole when they change. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::family::Family;
use super::maps::Key;
use super::nft;
use super::planner::{Addresses, most_external_addresses};
use crate::catalog::exposure::Exposure;
use crate::catalog::{Service, ServiceKey};

pub(crate) const TABLE: &str = "ip quorate_sources";
pub(crate) const TABLE_IPV6: &str = "ip6 quorate_sources";
/// Before the proxy translates the destination (-100), after connection tracking (-200).
const PRIORITY: i32 = -110;

/// Fronts that admit the same clients.
#[derive(Debug, PartialEq, Eq)]
struct Restriction {
    fronts: Vec<Key>,
    admitted: Vec<IpNet>,
}

#[derive(Debug)]
pub(crate) struct SourceRanges {
    family: Family,
    table: &'static str,
    services: BTreeMap<ServiceKey, Vec<Restriction>>,
    changed: bool,
}

impl SourceRanges {
    pub(crate) fn new(family: Family, table: &'static str) -> Self {
        Self { family, table, services: BTreeMap::new(), changed: false }
    }

    /// `addresses` are this node's.
    pub(crate) fn set(&mut self, key: &ServiceKey, service: Option<(&Service, &Exposure)>, addresses: &[IpAddr]) {
        let new = service.map_or_default(|(service, exposure)| restrictions(service, exposure, addresses, self.family));
        self.changed |= self.services.remove(key).unwrap_or_default() != new;
        if !new.is_empty() {
            self.services.insert(key.clone(), new);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Statements that bring the table to the current state, whatever was there.
    pub(crate) fn transaction(&self) -> String {
        let table = self.table;
        if self.is_empty() {
            return nft::removal(table);
        }
        let (ip, address, loopback) = (self.family.keyword(), self.family.address_type(), self.family.loopback());
        let mut lines = vec![
            format!("{}add table {table}", nft::removal(table)),
            format!("add map {table} external {{ type {address} . inet_proto . inet_service : verdict; }}"),
            format!("add map {table} node_ports {{ type inet_proto . inet_service : verdict; }}"),
            format!("add chain {table} check"),
            format!("add rule {table} check {ip} daddr . meta l4proto . th dport vmap @external"),
            format!(
                "add rule {table} check fib daddr type local {ip} daddr != {loopback} \
                 meta l4proto . th dport vmap @node_ports"
            ),
        ];
        for hook in ["prerouting", "output"] {
            lines.push(format!("add chain {table} {hook} {{ type filter hook {hook} priority {PRIORITY}; }}"));
            lines.push(format!("add rule {table} {hook} ct state new jump check"));
        }
        let (mut chains, mut fronts) = (BTreeMap::new(), BTreeMap::new());
        for restriction in self.services.values().flatten() {
            let next = chains.len();
            let number = *chains.entry(&restriction.admitted).or_insert(next);
            fronts.extend(restriction.fronts.iter().map(|front| (*front, number)));
        }
        for (admitted, number) in chains {
            let others = if admitted.is_empty() {
                String::new()
            } else {
                format!("{ip} saddr != {{ {} }} ", nft::list(admitted))
            };
            lines.push(format!("add chain {table} ranges_{number}\nadd rule {table} ranges_{number} {others}drop"));
        }
        for (front, number) in fronts {
            lines.push(format!("add element {table} {} {{ {front} : jump ranges_{number} }}", front.container()));
        }
        lines.join("\n") + "\n"
    }
}

fn restrictions(service: &Service, exposure: &Exposure, addresses: &[IpAddr], family: Family) -> Vec<Restriction> {
    let Addresses { cluster, ingress, .. } = Addresses::of(service, Some(exposure), family);
    if family == Family::V6 && cluster.is_empty() {
        return Vec::new();
    }
    let of_family = |ranges: &Vec<IpNet>| ranges.iter().copied().filter(|it| family.has(it.addr())).collect::<Vec<_>>();
    let load_balancer = exposure.load_balancer_ranges.as_ref().map(of_family).map(|ranges| {
        let admits = |address: &IpAddr| ranges.iter().any(|range| range.contains(address));
        // A node that holds the load balancer's address connects from it, so it is admitted if the node is.
        let own = ingress.iter().filter(|address| addresses.iter().any(admits) && !admits(address));
        let served = ingress.iter().take(most_external_addresses(service));
        let fronts = served
            .flat_map(|address| service.ports.iter().map(|port| Key::External(*address, port.protocol, port.port)));
        let admitted = ranges.iter().copied().chain(own.map(|address| IpNet::from(*address)));
        Restriction { fronts: fronts.collect(), admitted: admitted.collect() }
    });
    let node_ports = exposure.node_port_ranges.as_ref().map(|ranges| {
        let fronts = service.ports.iter().filter_map(|port| Some(Key::NodePort(port.protocol, port.node_port?)));
        Restriction { fronts: fronts.collect(), admitted: of_family(ranges) }
    });
    load_balancer.into_iter().chain(node_ports).filter(|restriction| !restriction.fronts.is_empty()).collect()
}
