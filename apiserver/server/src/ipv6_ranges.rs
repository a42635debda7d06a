//! Gives a new Node of a dual-stack cluster its IPv6 pod range. The range derives from the node's IPv4 range, which is
//! reserved in the same transaction, so it needs no record of its own.

use ipnet::Ipv6Net;
use quorate_api::name::GroupResource;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_apiserver_registry::pod_cidr::PodNetwork;
use serde_json::{Value, json};

/// A Node whose creator chose ranges outside of the cluster's networks keeps them.
pub(super) fn assign(node: &mut Object, ipv4: PodNetwork, ipv6: Ipv6Net) -> Result<(), Status> {
    let first = node.get("/spec/podCIDR").and_then(Value::as_str).unwrap_or_default().to_owned();
    let derived = first.parse().ok().and_then(|range| ipv4.ipv6_range(ipv6, range));
    let mut given = node.get("/spec/podCIDRs").and_then(Value::as_array).into_iter().flatten();
    let chosen = given.find_map(|range| range.as_str()?.parse::<Ipv6Net>().ok());
    match (chosen, derived) {
        (None, Some(range)) => {
            node.set("/spec/podCIDRs", json!([first, range.to_string()])).map_err(Status::internal)?;
            Ok(())
        }
        (Some(range), _) if chosen != derived && (ipv6.contains(&range) || range.contains(&ipv6)) => {
            let why = format!("pod CIDR {range} may belong to another node; leave it out, and the cluster assigns one");
            Err(Status::forbidden(&GroupResource::new("", "nodes"), node.name(), why))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(ranges: &[&str]) -> Result<Value, u16> {
        let mut node = Object::default();
        node.set("/spec/podCIDR", ranges[0]).unwrap();
        node.set("/spec/podCIDRs", json!(ranges)).unwrap();
        assign(&mut node, PodNetwork::default(), "fd00:10:244::/56".parse().unwrap()).map_err(|status| status.code)?;
        Ok(node.get("/spec/podCIDRs").unwrap().clone())
    }

    #[test]
    fn a_node_gets_the_range_at_the_position_of_its_ipv4_range_and_no_other() {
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
}
