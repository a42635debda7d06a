//! ResourceClaim and ResourceClaimTemplate: which devices are asked for.

use std::collections::BTreeSet;

use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::{claim_status, class, limits, taint};
use crate::core::pod_spec::template::embedded_metadata;
use crate::defaulting::{default_number, default_text, each, with};
use crate::display::{AGE, NAME, NAME_AND_AGE, age, field, items_at, name, name_and_age, text};
use crate::ledger;
use crate::lists::{bounded, name_of};
use crate::naming::{dns_label, subdomain};
use crate::rules::{At, Errors, NOT_POSITIVE};
use crate::strategy::Strategy;

const ONE_FORM: &str = "exactly one of `exactly` or `firstAvailable` is required";
const ONE_ATTRIBUTE: &str =
    "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
const NO_REQUEST: &str =
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";

pub(crate) static STRATEGY: Strategy = Strategy {
    compiles: true,
    rechecks_prefix: true,
    default: |claim| {
        default_requests(claim, "/spec/devices");
        if let Some(devices) = claim.get_mut("/status/allocation/devices") {
            each(devices, "results", taint::default_tolerations);
        }
    },
    validate_create: |claim| {
        let mut errors = Errors::default();
        validate_spec(&At::top(claim, "spec"), &mut errors);
        errors.into_vec()
    },
    prepare_status: claim_status::prepare,
    validate_status: claim_status::validate,
    guards: Some(ledger::claim_guards),
    guards_only_read: true,
    subresources_have_tables: false,
    columns: &[NAME, text("State", "Whether it is allocated and reserved."), AGE],
    cells: |claim, now| vec![name(claim), Value::from(state(claim)), age(claim, now)],
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

pub(crate) static TEMPLATE: Strategy = Strategy {
    compiles: true,
    rechecks_prefix: true,
    default: |template| default_requests(template, "/spec/spec/devices"),
    validate_create: |template| validate_template(template).into_vec(),
    validate_update: |new, old| {
        let mut errors = validate_template(new);
        errors.immutable_as(&At::top(new, "spec"), &At::top(old, "spec"), "resource.ResourceClaimTemplateSpec");
        errors.into_vec()
    },
    columns: NAME_AND_AGE,
    cells: name_and_age,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

fn state(claim: &Object) -> String {
    let mut words = Vec::new();
    if claim.is_deleting() {
        words.push("deleted");
    }
    if claim.get("/status/allocation").is_some() {
        words.push("allocated");
        if !items_at(claim, "/status/reservedFor").is_empty() {
            words.push("reserved");
        }
    } else if !claim.is_deleting() {
        words.push("pending");
    }
    words.join(",")
}

fn default_requests(object: &mut Object, devices: &str) {
    let default = |request: &mut Value| {
        default_text(request, "allocationMode", "ExactCount");
        if field(request, "allocationMode") == "ExactCount" {
            default_number(request, "count", 1);
        }
        taint::default_tolerations(request);
    };
    if let Some(devices) = object.get_mut(devices) {
        each(devices, "requests", |request| {
            with(request, "exactly", default);
            each(request, "firstAvailable", default);
        });
    }
}

fn validate_template(template: &Object) -> Errors {
    let mut errors = Errors::default();
    let spec = At::top(template, "spec");
    embedded_metadata(&spec.field("metadata"), &mut errors);
    validate_spec(&spec.field("spec"), &mut errors);
    errors
}

fn validate_spec(spec: &At<'_>, errors: &mut Errors) {
    let (devices, requests) = (spec.field("devices"), Requests::of(spec));
    bounded(&devices.field("requests"), limits::REQUESTS, errors).for_each(|item| request(&item, errors));
    for constraint in bounded(&devices.field("constraints"), limits::CONSTRAINTS, errors) {
        requests.references(&constraint, errors);
        if !constraint.field("matchAttribute").is_set() && !constraint.field("distinctAttribute").is_set() {
            errors.required(&constraint, ONE_ATTRIBUTE);
        }
    }
    requests.configurations(&devices.field("config"), limits::CONFIGS, errors);
}

fn request(request: &At<'_>, errors: &mut Errors) {
    dns_label(&request.field("name"), errors);
    let (exact, choices) = (request.field("exactly"), request.field("firstAvailable"));
    match (exact.is_set(), !choices.is_empty()) {
        (false, false) => errors.required(request, ONE_FORM),
        (true, true) => errors.invalid_value(request, Value::Null, format!("{ONE_FORM}, but multiple fields are set")),
        (true, false) => wanted_devices(&exact, errors),
        (false, true) => {
            for choice in bounded(&choices, limits::SUBREQUESTS, errors) {
                dns_label(&choice.field("name"), errors);
                wanted_devices(&choice, errors);
            }
        }
    }
}

fn wanted_devices(request: &At<'_>, errors: &mut Errors) {
    let (class, count) = (request.field("deviceClassName"), request.field("count"));
    if errors.need(&class) {
        subdomain(&class, errors);
    }
    class::selectors(&request.field("selectors"), errors);
    match request.field("allocationMode").text() {
        "All" if count.number() != 0 => errors.invalid(&count, "must not be specified when allocationMode is 'All'"),
        "ExactCount" if count.number() <= 0 => errors.invalid(&count, NOT_POSITIVE),
        _ => {}
    }
    taint::tolerations(request, errors);
}

/// The requests and subrequests of a claim, which its other parts refer to.
pub(super) struct Requests<'a>(BTreeSet<Vec<&'a str>>);

impl<'a> Requests<'a> {
    pub(super) fn of(spec: &At<'a>) -> Self {
        let mut all = BTreeSet::new();
        for request in spec.field("devices").field("requests").items() {
            let own = name_of(&request);
            all.insert(vec![own]);
            all.extend(request.field("firstAvailable").items().map(|choice| vec![own, name_of(&choice)]));
        }
        Self(all)
    }

    pub(super) fn reference(&self, at: &At<'_>, errors: &mut Errors) {
        let parts: Vec<&str> = at.text().split('/').collect();
        for part in parts.iter().filter(|_| parts.len() <= 2) {
            errors.extend(names::invalid_each(at.path(), part, names::dns1123_label(part)));
        }
        if !self.0.contains(&parts) {
            errors.invalid(at, NO_REQUEST);
        }
    }

    fn references(&self, owner: &At<'_>, errors: &mut Errors) {
        bounded(&owner.field("requests"), limits::REQUESTS, errors).for_each(|name| self.reference(&name, errors));
    }

    pub(super) fn configurations(&self, list: &At<'_>, max: usize, errors: &mut Errors) {
        for config in bounded(list, max, errors) {
            self.references(&config, errors);
            class::configuration(&config, errors);
        }
    }
}
