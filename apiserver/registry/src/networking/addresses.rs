//! ServiceCIDR and IPAddress: where cluster IPs come from, and whose they are.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::super::display::{AGE, NAME, NONE, age, items_at, name, text, text_at};
use super::super::keep::keep_metadata;
use super::super::rules::{At, Errors, IMMUTABLE};
use super::super::strategy::Strategy;
use super::super::{formats, references};

const MAX_FAMILIES: usize = 2;

pub(crate) static SERVICE_CIDR: Strategy = Strategy {
    prepare_status: keep_metadata,
    validate_create: validate_cidr,
    validate_update: validate_cidr_update,
    guards: Some(|request| Box::pin(crate::pod_cidr::keep_apart(request))),
    columns: &[NAME, text("CIDRs", "The networks."), AGE],
    cells: |cidr, now| {
        let networks: Vec<&str> = items_at(cidr, "/spec/cidrs").iter().filter_map(Value::as_str).collect();
        vec![name(cidr), Value::from(networks.join(",")), age(cidr, now)]
    },
    ..Strategy::DEFAULT
};

fn validate_cidr(cidr: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let networks = At::top(cidr, "spec").field("cidrs");
    if networks.is_empty() {
        errors.required(&networks, "at least one CIDR required");
    }
    if networks.len() > MAX_FAMILIES {
        errors.invalid_as(
            &At::top(cidr, "spec").filed_under(&networks),
            "networking.ServiceCIDRSpec",
            "may only hold up to 2 values",
        );
        return errors.into_vec();
    }
    for network in networks.items() {
        errors.invalid_each(&network, formats::canonical_cidr(network.text()));
    }
    let [first, second] =
        [0, 1].map(|index| formats::sloppy_cidr(networks.index(index).text()).map(|range| range.addr().is_ipv6()));
    if first.is_some() && first == second {
        errors.invalid(
            &networks,
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
        );
    }
    errors.into_vec()
}

/// A second family may be added, and nothing else changed.
fn validate_cidr_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let [now, before] = [new, old].map(|cidr| At::top(cidr, "spec").field("cidrs"));
    if !(before.len()..=MAX_FAMILIES).contains(&now.len()) {
        errors.invalid(&now, IMMUTABLE);
        return errors.into_vec();
    }
    now.items().zip(before.items()).for_each(|(now, before)| errors.immutable(&now, &before));
    if now.len() > before.len() {
        errors.extend(validate_cidr(new));
    }
    errors.into_vec()
}

/// That the parent is required and immutable are declared rules.
fn validate_address(address: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let parent = At::top(address, "spec").field("parentRef");
    if parent.is_set() {
        references::typed(&parent, ["group", "resource"], &mut errors);
        let namespace = parent.field("namespace");
        errors.invalid_each(&namespace, names::name_is_path_segment(namespace.text(), false));
    }
    errors.into_vec()
}

pub(crate) static IP_ADDRESS: Strategy = Strategy {
    rechecks_prefix: true,
    validate_name: |name, _prefix| formats::canonical_ip(name),
    random_suffix: false,
    validate_create: validate_address,
    validate_update: |new, _| validate_address(new),
    columns: &[NAME, text("ParentRef", "Whose address it is.")],
    // Upstream sends a cell more than it has columns.
    cells: |address, now| vec![name(address), Value::from(parent(address)), age(address, now)],
    ..Strategy::DEFAULT
};

fn parent(address: &Object) -> String {
    let part = |field: &str| text_at(address, &format!("/spec/parentRef/{field}"));
    if part("name").is_empty() {
        return NONE.to_owned();
    }
    let group = if part("group").is_empty() { String::new() } else { format!(".{}", part("group")) };
    let namespace = if part("namespace").is_empty() { String::new() } else { format!("/{}", part("namespace")) };
    format!("{}{group}{namespace}/{}", part("resource").to_lowercase(), part("name"))
}
