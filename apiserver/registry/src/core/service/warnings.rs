//! What the writer of a service is told: fields that are ignored or deprecated, addresses that are spelled oddly.

use quorate_api::object::Object;

use super::rules::{TOPOLOGY_HINTS, TOPOLOGY_MODE};
use crate::formats;
use crate::rules::At;

pub(super) fn of(service: &Object) -> Vec<String> {
    let spec = At::top(service, "spec");
    let is = |field: &str, value: &str| spec.field(field).text() == value;
    let has = |field: &str| !spec.field(field).is_empty();
    let when = |applies: bool, text: &str| applies.then(|| text.to_owned());
    let odd_ip = |ip: At<'_>| formats::ip_warning(ip.path(), ip.text());
    let (headless, alias, external_ips) = (is("clusterIP", "None"), is("type", "ExternalName"), has("externalIPs"));

    let mut all = Vec::new();
    if service.annotation(TOPOLOGY_HINTS).is_some() {
        all.push(format!("annotation {TOPOLOGY_HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"));
    }
    all.extend(spec.field("clusterIPs").items().filter_map(odd_ip));
    let of_proxies = [
        ("loadBalancerIP", has("loadBalancerIP")),
        ("externalIPs", external_ips),
        ("SessionAffinity", !is("sessionAffinity", "None")),
    ];
    for (field, _) in of_proxies.iter().filter(|(_, is_set)| headless && *is_set) {
        all.push(format!("spec.{field} is ignored for headless services"));
    }
    all.extend(spec.field("externalIPs").items().filter_map(odd_ip));
    all.extend(when(
        external_ips && !headless && !alias,
        "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
    ));
    all.extend(odd_ip(spec.field("loadBalancerIP")));
    let ranges = spec.field("loadBalancerSourceRanges").items();
    all.extend(ranges.filter_map(|range| formats::cidr_warning(range.path(), range.text())));
    all.extend(when(alias && external_ips, "spec.externalIPs is ignored when spec.type is \"ExternalName\""));
    all.extend(when(
        !alias && has("externalName"),
        "spec.externalName is ignored when spec.type is not \"ExternalName\"",
    ));
    all.extend(when(
        is("trafficDistribution", "PreferClose"),
        "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
    ));
    all
}
