//! Choosing the cluster IPs of a service: one for each family that has none stored.

use std::net::IpAddr;

use quorate_api::field::{FieldError, FieldPath};
use quorate_api::status::Status;
use quorate_raft_store::Consistency;
use serde_json::Value;

use super::super::{is_headless, needs_cluster_ip, spec_of};
use super::ranges::{self, ServiceRange};
use super::{invalid, parse_ip, pool};
use crate::defaulting::set;
use crate::display::items;
use crate::guard::GuardRequest;

/// A ServiceCIDR may have been created a moment ago by another member, so only the newest state refuses.
const READS: [Consistency; 2] = [Consistency::Local, Consistency::Linearizable];

pub(super) async fn choose(request: &GuardRequest<'_>, service: &str, spec: &mut Value) -> Result<(), Status> {
    let old = request.old.map_or(&Value::Null, spec_of);
    if !needs_cluster_ip(spec) || is_headless(spec) || is_headless(old) {
        return Ok(());
    }
    let mut ips = items(spec.get("clusterIPs")).to_vec();
    // A change of a stored address is refused by validation.
    for index in items(old.get("clusterIPs")).len()..items(spec.get("ipFamilies")).len() {
        let Some(asked) = ips.get(index).and_then(parse_ip) else {
            ips.push(free(request, service, spec["ipFamilies"][index] == "IPv6").await?.to_string().into());
            continue;
        };
        range_of(request, service, spec, asked).await?;
        if !request.dry_run && pool::is_taken(request.storage, asked).await? {
            return Err(refusal(service, spec, asked, "provided IP is already allocated"));
        }
    }
    set(spec, "clusterIP", ips.first().cloned());
    set(spec, "clusterIPs", ips);
    Ok(())
}

/// A dry run gets the network's own address, as upstream's does: it is plainly nobody's.
async fn free(request: &GuardRequest<'_>, service: &str, ipv6: bool) -> Result<IpAddr, Status> {
    for consistency in READS {
        for ServiceRange { network, .. } in ranges::ready(request, consistency).await? {
            if network.is_ipv6() != ipv6 {
                continue;
            }
            if request.dry_run {
                return Ok(network.0.network());
            }
            if let Some(ip) =
                pool::free(request, network.hosts(), network.spared(), &|offset| network.address(offset)).await?
            {
                return Ok(ip);
            }
        }
    }
    Err(Status::internal(format!("failed to allocate a serviceIP for Service {service:?}: range is full")))
}

/// A ready range that has `ip`, or the refusal of the service.
pub(super) async fn range_of(
    request: &GuardRequest<'_>,
    service: &str,
    spec: &Value,
    ip: IpAddr,
) -> Result<ServiceRange, Status> {
    let mut all = Vec::new();
    for consistency in READS {
        all = ranges::ready(request, consistency).await?;
        if let Some(found) = all.iter().position(|range| range.network.has(ip)) {
            return Ok(all.swap_remove(found));
        }
    }
    let why = match all.iter().find(|range| request.dry_run && range.network.is_ipv6() == ip.is_ipv6()) {
        Some(range) => {
            format!("the provided IP ({ip}) is not in the valid range. The range of valid IPs is {}", range.network.0)
        }
        None => "the provided network does not match the current range".to_owned(),
    };
    Err(refusal(service, spec, ip, &why))
}

fn refusal(service: &str, spec: &Value, ip: IpAddr, why: &str) -> Status {
    let mut shown = items(spec.get("clusterIPs")).to_vec();
    shown.resize(items(spec.get("ipFamilies")).len(), "".into());
    let detail = format!("failed to allocate IP {ip}: {why}");
    invalid(service, &[FieldError::invalid(&FieldPath::new("spec.clusterIPs"), shown, detail)])
}
