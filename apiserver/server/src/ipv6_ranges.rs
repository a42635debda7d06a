//! Gives a Node its IPv6 pod range. The range derives from the node's IPv4 range, which is reserved in the same
//! transaction, so it needs no record of its own. An IPv6-only cluster reserves such a range too, and never shows it.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::pod_cidr::PodNetwork;
use quorate_apiserver_registry::settings::Settings;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug)]
pub struct Ipv6Ranges {
    ipv4: PodNetwork,
    ipv6: Ipv6Net,
    is_only: bool,
}

impl Ipv6Ranges {
    pub fn of(cluster: &Settings) -> Option<Self> {
        let families = cluster.pod_families;
        Some(Self { ipv4: cluster.pod_network, ipv6: families.ipv6()?, is_only: families.ipv6_only().is_some() })
    }

    /// Whether an update may still set the Node's ranges.
    pub(crate) fn is_open(node: &Object) -> bool {
        first(node).is_empty()
    }

    /// The `spec.podCIDR` of the node that has reserved `range`.
    pub fn first_of(self, range: Ipv4Net) -> IpNet {
        self.ipv4.ipv6_range(self.ipv6, range).filter(|_| self.is_only).map_or(range.into(), IpNet::V6)
    }

    /// The IPv4 range from which `range` derives.
    fn reserved_for(self, range: Ipv6Net) -> Option<Ipv4Net> {
        let offset = range.network().to_bits().checked_sub(self.ipv6.network().to_bits())?;
        let index = u32::try_from(offset.checked_shr(128 - u32::from(range.prefix_len()))?).ok()?;
        let size = 1_u32.checked_shl(32 - u32::from(self.ipv4.node_prefix))?;
        let start = self.ipv4.cidr.network().to_bits().checked_add(index.checked_mul(size)?)?;
        let reserved = Ipv4Net::new(start.into(), self.ipv4.node_prefix).ok()?;
        (self.ipv4.ipv6_range(self.ipv6, reserved) == Some(range)).then_some(reserved)
    }

    /// In an IPv6-only cluster, turns the range that a Node asks for into the one that is reserved for it.
    pub(crate) fn before_reserving(self, node: &mut Object) -> Result<(), Status> {
        let asked = first(node).parse().ok().filter(|_| self.is_only);
        match asked.and_then(|range| self.reserved_for(range)) {
            Some(range) if node.get("/spec/podCIDRs/1").is_none() => set(node, &[range.into()]),
            _ => Ok(()),
        }
    }

    /// Names the ranges in a failed reservation as the cluster's Nodes have them.
    pub(crate) fn with_own_ranges(self, refusal: Status) -> Status {
        let shown =
            |word: &str| word.parse().map_or_else(|_| word.to_owned(), |range| self.first_of(range).to_string());
        let message = refusal.message.split(' ').map(shown).collect::<Vec<_>>().join(" ");
        Status { message, ..refusal }
    }

    /// A Node whose creator chose ranges outside of the cluster's networks keeps them.
    pub(crate) fn assign(self, node: &mut Object) -> Result<(), Status> {
        let reserved = first(node).parse::<Ipv4Net>().ok();
        let derived = reserved.and_then(|range| self.ipv4.ipv6_range(self.ipv6, range));
        let chosen = ipv6_range(node);
        match (chosen, reserved.zip(derived)) {
            (Some(range), _) if chosen != derived && (self.ipv6.contains(&range) || range.contains(&self.ipv6)) => {
                let why =
                    format!("pod CIDR {range} may belong to another node; leave it out, and the cluster assigns one");
                Err(Status::forbidden(&GroupResource::new("", "nodes"), node.name(), why))
            }
            (None, Some((_, ipv6))) if self.is_only => set(node, &[ipv6.into()]),
            (None, Some((ipv4, ipv6))) => set(node, &[ipv4.into(), ipv6.into()]),
            _ => Ok(()),
        }
    }

    /// The Node's IPv6 range, if no reservation keeps it apart from those of other nodes.
    pub(crate) fn outside(self, node: &Object) -> Option<Ipv6Net> {
        ipv6_range(node).filter(|range| !self.ipv6.contains(range))
    }
}

fn ipv6_range(node: &Object) -> Option<Ipv6Net> {
    node.get("/spec/podCIDRs")?.as_array()?.iter().find_map(|range| range.as_str()?.parse().ok())
}

fn first(node: &Object) -> &str {
    node.get("/spec/podCIDR").and_then(Value::as_str).unwrap_or_default()
}

fn set(node: &mut Object, ranges: &[IpNet]) -> Result<(), Status> {
    let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    node.set("/spec/podCIDR", json!(ranges.first())).map_err(Status::internal)?;
    node.set("/spec/podCIDRs", json!(ranges)).map_err(Status::internal)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The range that is reserved, and those that are stored.
    fn created(ranges: &[&str], is_only: bool) -> Result<(String, Value), u16> {
        let cluster = Ipv6Ranges { ipv4: PodNetwork::default(), ipv6: "fd00:10:244::/56".parse().unwrap(), is_only };
        let mut node = Object::default();
        set(&mut node, &ranges.iter().map(|range| range.parse().unwrap()).collect::<Vec<_>>()).unwrap();
        cluster.before_reserving(&mut node).unwrap();
        let reserved = first(&node).to_owned();
        cluster.assign(&mut node).map_err(|status| status.code)?;
        Ok((reserved, node.get("/spec/podCIDRs").unwrap().clone()))
    }

    #[test]
    fn a_node_gets_the_range_at_the_position_of_its_ipv4_range_and_no_other() {
        let assigned = |ranges: &[&str]| created(ranges, false).map(|(_, stored)| stored);
        let last = ["10.244.255.0/24", "fd00:10:244:ff::/64"];
        assert_eq!(assigned(&last[..1]), Ok(json!(last)));
        assert_eq!(assigned(&last), Ok(json!(last)));
        for own in [&["10.9.0.0/24"][..], &["10.244.0.0/25"], &["10.244.1.0/24", "2001:db8::/64"]] {
            assert_eq!(assigned(own), Ok(json!(own)));
        }
        for other in ["fd00:10:244:2::/64", "fd00::/16"] {
            assert_eq!(assigned(&["10.244.1.0/24", other]), Err(403));
        }
    }

    #[test]
    fn an_ipv6_only_node_reserves_the_position_of_its_range() {
        let third = Ok(("10.244.2.0/24".to_owned(), json!(["fd00:10:244:2::/64"])));
        assert_eq!(created(&["fd00:10:244:2::/64"], true), third);
        assert_eq!(created(&["10.244.2.0/24"], true), third);
        assert_eq!(created(&["2001:db8::/64"], true).unwrap().1, json!(["2001:db8::/64"]));
        assert_eq!(created(&["fd00:10:244:2::/80"], true), Err(403));
    }
}
