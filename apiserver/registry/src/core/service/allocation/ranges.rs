//! The ranges that cluster IPs come from: those of the ServiceCIDRs that are ready.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use ipnet::IpNet;
use quorate_api::status::Status;
use quorate_apiserver_storage::{Home, stored_status};
use quorate_raft_store::{Compare, Consistency};

use crate::display::items_at;
use crate::guard::GuardRequest;
use crate::settings::DEFAULT_SERVICE_CIDR;

/// Upstream allocates from no wider range.
const MAX_HOST_BITS: u8 = 64;
/// Of a range's addresses the first one in `SPARED_STEP` are spared, within these bounds. A range of no more than
/// `SPARED_MIN` addresses spares none.
const SPARED_STEP: u64 = 16;
const SPARED_MIN: u64 = 16;
const SPARED_MAX: u64 = 256;

#[derive(Debug)]
pub(super) struct ServiceRange {
    pub(super) network: Network,
    /// Holds while the ServiceCIDR is as it was read: nothing is allocated from one whose deletion has begun.
    pub(super) unchanged: Compare,
}

/// The default ServiceCIDR's first. While that is absent, which the leader soon repairs, the flags stand in for it.
pub(super) async fn ready(request: &GuardRequest<'_>, consistency: Consistency) -> Result<Vec<ServiceRange>, Status> {
    let home = Home::new("networking.k8s.io", "servicecidrs");
    let key = home.object("", DEFAULT_SERVICE_CIDR);
    // The list is local, and at least as new as this read.
    let default = request.storage.get_key(key.clone(), consistency).await?;
    let (all, _) = request.storage.all(&home, "").await?;
    let mut ranges = Vec::new();
    let mut add = |networks: Vec<IpNet>, unchanged: Compare| {
        let usable = networks.into_iter().map(Network).filter(|network| network.host_bits() <= MAX_HOST_BITS);
        ranges.extend(usable.map(|network| ServiceRange { network, unchanged: unchanged.clone() }));
    };
    if default.is_none() {
        add(request.cluster.service_cidrs(), Compare::Absent { key: key.clone() });
    }
    for stored in default.iter().chain(all.iter().filter(|stored| stored.key != key)) {
        let cidr = stored.object().map_err(stored_status)?;
        let condition = items_at(&cidr, "/status/conditions").iter().find(|condition| condition["type"] == "Ready");
        if !cidr.is_deleting() && condition.is_none_or(|ready| ready["status"] == "True") {
            let networks = items_at(&cidr, "/spec/cidrs").iter().filter_map(|text| text.as_str()?.parse().ok());
            add(networks.collect(), Compare::ModRevision { key: stored.key.clone(), revision: stored.revision });
        }
    }
    Ok(ranges)
}

/// Offsets count from the network's own address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network(pub(super) IpNet);

impl Network {
    pub(super) fn is_ipv6(self) -> bool {
        self.0.addr().is_ipv6()
    }

    fn host_bits(self) -> u8 {
        self.0.max_prefix_len() - self.0.prefix_len()
    }

    fn size(self) -> u64 {
        1_u64.checked_shl(self.host_bits().into()).unwrap_or(u64::MAX)
    }

    /// All but the network's own address and, in IPv4, its broadcast.
    pub(super) fn hosts(self) -> Range<u64> {
        1..self.size() - u64::from(!self.is_ipv6())
    }

    pub(super) fn spared(self) -> u64 {
        if self.size() <= SPARED_MIN { 0 } else { (self.size() / SPARED_STEP).clamp(SPARED_MIN, SPARED_MAX) }
    }

    pub(super) fn address(self, offset: u64) -> Option<IpAddr> {
        Some(match self.0.network() {
            IpAddr::V4(base) => Ipv4Addr::from(u32::from(base) | u32::try_from(offset).ok()?).into(),
            IpAddr::V6(base) => Ipv6Addr::from(u128::from(base) | u128::from(offset)).into(),
        })
    }

    pub(super) fn has(self, ip: IpAddr) -> bool {
        self.0.contains(&ip) && ip != self.0.network() && (self.is_ipv6() || ip != self.0.broadcast())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_a_network_are_not_given_out() {
        for (text, first_unasked, last) in [
            ("10.96.0.0/16", "10.96.1.1", "10.96.255.254"),
            ("10.43.0.0/24", "10.43.0.17", "10.43.0.254"),
            ("10.43.0.16/28", "10.43.0.17", "10.43.0.30"),
            ("fd00::/120", "fd00::11", "fd00::ff"),
            ("fd00::/64", "fd00::101", "fd00::ffff:ffff:ffff:fffe"),
        ] {
            let network = Network(text.parse().unwrap());
            let hosts = network.hosts();
            let ends = [hosts.start + network.spared(), hosts.end - 1].map(|offset| network.address(offset).unwrap());
            assert_eq!(ends.map(|ip| ip.to_string()), [first_unasked, last]);
            assert_eq!(
                [network.0.network(), ends[1], network.0.broadcast()].map(|ip| network.has(ip)),
                [false, true, network.is_ipv6()]
            );
        }
        assert!(Network("10.43.0.0/32".parse().unwrap()).hosts().is_empty());
    }
}
