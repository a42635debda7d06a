//! `status.loadBalancer`, which services and ingresses have alike.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;

use super::formats;
use super::rules::{At, Errors};

pub(crate) fn ingress_points(object: &Object) -> At<'_> {
    At::top(object, "status").field("loadBalancer").field("ingress")
}

/// `own_rule` is what the kind asks of each ingress point besides.
pub(crate) fn validate(new: &Object, old: &Object, own_rule: fn(&At<'_>, &mut Errors)) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let stored: BTreeSet<&str> = ingress_points(old).items().map(|point| point.field("ip").text()).collect();
    for point in ingress_points(new).items() {
        let (ip, host) = (point.field("ip"), point.field("hostname"));
        if !ip.is_empty() && !stored.contains(ip.text()) {
            errors.invalid_each(&ip, formats::ip(ip.text()));
        }
        own_rule(&point, &mut errors);
        if !host.is_empty() {
            errors.invalid_each(&host, names::dns1123_subdomain(host.text()));
            not_an_ip(&host, &mut errors);
        }
    }
    errors.into_vec()
}

pub(crate) fn not_an_ip(host: &At<'_>, errors: &mut Errors) {
    if formats::sloppy_ip(host.text()).is_some() {
        errors.invalid(host, "must be a DNS name, not an IP address");
    }
}

pub(crate) fn warnings(object: &Object) -> Vec<String> {
    ingress_points(object)
        .items()
        .filter_map(|point| formats::ip_warning(point.path(), point.field("ip").text()))
        .collect()
}
