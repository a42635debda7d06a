//! Cluster IPs and node ports, taken and given back in the service's own transaction (docs/decisions/0014).
//!
//! [`choose`] only reads: it fills in what looks free. [`claim`] turns the difference between the stored and the new
//! service into compares and operations. Each claim is a key that names its holder, and taking it compares its absence;
//! a write that loses that race chooses again. So nothing is ever held without a service, or by two.

mod addresses;
pub mod ip_address;
mod pool;
mod ports;
mod ranges;

use std::collections::BTreeSet;
use std::net::IpAddr;

use bytes::Bytes;
use quorate_api::field::FieldError;
use quorate_api::name::GroupKind;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_raft_store::{Compare, Op};
use serde_json::Value;

use super::families::{self, FAMILIES};
use super::{may_have_node_ports, node_ports, number, spec_of};
use crate::defaulting::ensure;
use crate::display::items;
use crate::guard::{GuardRequest, Guards};
use pool::{Claim, Port};

/// Settles the families of a service and fills in the addresses and ports that it lacks.
pub(super) async fn choose(mut request: GuardRequest<'_>) -> Result<(), Status> {
    let Some(service) = request.new.take() else { return Ok(()) };
    let name = service.name().to_owned();
    let spec = ensure(service.as_map_mut(), "spec");
    let ranges = request.cluster.service_cidrs();
    let served: Vec<_> = ranges.iter().map(|range| FAMILIES[usize::from(range.addr().is_ipv6())]).collect();
    families::settle(spec, request.old.map(spec_of), &served).map_err(|errors| invalid(&name, &errors))?;
    addresses::choose(&request, &name, spec).await?;
    ports::choose(&request, &name, spec).await
}

pub(super) async fn claim(request: GuardRequest<'_>) -> Result<Guards, Status> {
    let mut guards = Guards::default();
    if request.dry_run {
        return Ok(guards);
    }
    let new = request.new.as_deref();
    let (before, after) = (Holdings::of(request.old), Holdings::of(new));
    let ips = before.ips.difference(&after.ips).flat_map(|ip| ip.keys());
    let ports = before.ports.difference(&after.ports).flat_map(|port| Port(*port).keys());
    guards.ops.extend(ips.chain(ports).map(|key| Op::Delete { key }));
    let Some(service) = new else { return Ok(guards) };
    let holder = format!("{}/{}", service.namespace().unwrap_or_default(), service.name());
    for &ip in after.ips.difference(&before.ips) {
        guards.compares.push(addresses::range_of(&request, service.name(), spec_of(service), ip).await?.unchanged);
        take(&mut guards, ip.key(), holder.clone().into());
        take(&mut guards, ip_address::key(ip), ip_address::encoded(ip, &holder, request.env)?);
    }
    for &port in after.ports.difference(&before.ports) {
        take(&mut guards, Port(port).key(), holder.clone().into());
    }
    Ok(guards)
}

fn take(guards: &mut Guards, key: Bytes, value: Bytes) {
    guards.compares.push(Compare::Absent { key: key.clone() });
    guards.ops.push(Op::Put { key, value, ttl: None });
}

fn invalid(service: &str, errors: &[FieldError]) -> Status {
    Status::invalid(&GroupKind::new("", "Service"), service, errors)
}

/// What a service holds.
#[derive(Debug, Default)]
struct Holdings {
    ips: BTreeSet<IpAddr>,
    ports: BTreeSet<i64>,
}

impl Holdings {
    fn of(service: Option<&Object>) -> Self {
        let Some(spec) = service.map(spec_of) else { return Self::default() };
        let ips = items(spec.get("clusterIPs")).iter().filter_map(parse_ip).collect();
        let ports = node_ports(spec).into_iter().chain([number(spec, "healthCheckNodePort")]);
        Self { ips, ports: ports.filter(|port| *port != 0 && may_have_node_ports(spec)).collect() }
    }
}

fn parse_ip(text: &Value) -> Option<IpAddr> {
    text.as_str()?.parse().ok()
}
