//! The networks that this machine has routes to, which the pod range of another cluster must not hide.

use ipnet::Ipv4Net;
use rtnetlink::packet_route::route::{RouteMessage, RouteProtocol, RouteType};

use crate::network::routes;

/// Networks in the Node's annotation.
const MAX_NETWORKS: usize = 32;
/// A route to more than this is a default route, such as the two halves that a VPN adds.
const MIN_PREFIX: u8 = 8;
/// Our own direct routes, VXLAN and WireGuard.
const OUR_PROTOCOLS: std::ops::RangeInclusive<u8> = 81..=83;

/// The destinations of other programs' routes in `table`. Pure.
pub(super) fn of(table: &[RouteMessage], local_pods: Option<Ipv4Net>) -> Vec<Ipv4Net> {
    let is_foreign = |route: &&RouteMessage| {
        let is_ours = matches!(route.header.protocol, RouteProtocol::Other(it) if OUR_PROTOCOLS.contains(&it));
        route.header.kind == RouteType::Unicast && !is_ours
    };
    let is_network =
        |range: &Ipv4Net| range.prefix_len() >= MIN_PREFIX && !local_pods.is_some_and(|pods| pods.contains(range));
    summarize(table.iter().filter(is_foreign).filter_map(routes::destination).filter(is_network).collect())
}

/// Widens the narrowest networks until few enough are left, so that none goes unreported.
fn summarize(mut networks: Vec<Ipv4Net>) -> Vec<Ipv4Net> {
    loop {
        networks = Ipv4Net::aggregate(&networks);
        if networks.len() <= MAX_NETWORKS {
            return networks;
        }
        let longest = networks.iter().map(Ipv4Net::prefix_len).max();
        for network in networks.iter_mut().filter(|network| Some(network.prefix_len()) == longest) {
            *network = network.supernet().unwrap_or(*network);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rtnetlink::RouteMessageBuilder;

    use super::*;

    fn route(range: &str, protocol: RouteProtocol) -> RouteMessage {
        let range: Ipv4Net = range.parse().unwrap();
        let builder = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(range.network(), range.prefix_len());
        builder.protocol(protocol).build()
    }

    #[test]
    fn default_routes_and_those_of_pods_are_no_networks() {
        let table = [
            route("0.0.0.0/0", RouteProtocol::Dhcp),
            route("128.0.0.0/1", RouteProtocol::Boot),
            route("10.5.0.0/16", RouteProtocol::Static),
            route("192.168.1.0/24", RouteProtocol::Kernel),
            route("10.244.0.7/32", RouteProtocol::Static),
            route("10.244.1.0/24", RouteProtocol::Other(81)),
            route("10.1.0.0/24", RouteProtocol::Other(83)),
        ];
        let networks = of(&table, "10.244.0.0/24".parse().ok());
        assert_eq!(crate::proxy::nft::list(networks), "10.5.0.0/16, 192.168.1.0/24");
    }

    #[test]
    fn a_summary_covers_every_network() {
        let many: Vec<Ipv4Net> = (0..200).map(|at| format!("10.{at}.7.0/24").parse().unwrap()).collect();
        let summary = summarize(many.clone());
        assert!(summary.len() <= MAX_NETWORKS);
        assert!(many.iter().all(|network| summary.iter().any(|wide| wide.contains(network))));
    }
}
