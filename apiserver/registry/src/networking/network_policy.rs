//! NetworkPolicy: who may talk to some pods, and to whom they may talk.

use std::collections::BTreeSet;

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::defaulting::{default_value, each, ensure};
use super::super::display::{AGE, NAME, age, label_selector, name, text};
use super::super::rules::{At, Errors};
use super::super::strategy::{Generation, Strategy};
use super::super::{formats, selectors};

const TYPES: &[&str] = &["Ingress", "Egress"];
const PROTOCOLS: &[&str] = &["TCP", "UDP", "SCTP"];
/// The lists of rules, and what each calls its peers.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];
const MAX_TYPES: usize = 2;

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    validate_create: |policy| validate(policy, &BTreeSet::new()),
    validate_update: |new, old| validate(new, &ranges(old).map(|range| range.text()).collect()),
    warnings: |policy, _| {
        ranges(policy).filter_map(|range| formats::cidr_warning(range.path(), range.text())).collect()
    },
    columns: &[NAME, text("Pod-Selector", "The pods it is about."), AGE],
    cells: |policy, now| {
        let pods = label_selector(policy.get("/spec/podSelector"));
        vec![name(policy), Value::from(pods), age(policy, now)]
    },
    generation: Generation::OnSpecChange,
    ..Strategy::DEFAULT
};

fn default(policy: &mut Object) {
    let spec = ensure(policy.as_map_mut(), "spec");
    for direction in ["ingress", "egress"] {
        each(spec, direction, |rule| each(rule, "ports", |port| default_value(port, "protocol", "TCP")));
    }
    let has_egress = spec.get("egress").and_then(Value::as_array).is_some_and(|rules| !rules.is_empty());
    let unset = spec.get("policyTypes").and_then(Value::as_array).is_none_or(Vec::is_empty);
    if unset {
        let types = if has_egress { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) };
        super::super::defaulting::set(spec, "policyTypes", types);
    }
}

fn ranges(policy: &Object) -> impl Iterator<Item = At<'_>> {
    let peers = DIRECTIONS.into_iter().flat_map(|(direction, peers)| {
        At::top(policy, "spec").field(direction).items().flat_map(move |rule| rule.field(peers).items())
    });
    peers
        .map(|peer| peer.field("ipBlock"))
        .flat_map(|block| [block.field("cidr")].into_iter().chain(block.field("except").items()))
        .filter(At::is_set)
}

/// The ranges that are `stored` pass however they are spelled.
fn validate(policy: &Object, stored: &BTreeSet<&str>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let spec = At::top(policy, "spec");
    selectors::label_selector(&spec.field("podSelector"), &mut errors);
    for (direction, peers) in DIRECTIONS {
        for rule in spec.field(direction).items() {
            rule.field("ports").items().for_each(|port| judge_port(&port, &mut errors));
            rule.field(peers).items().for_each(|peer| judge_peer(&peer, stored, &mut errors));
        }
    }
    let types = spec.field("policyTypes");
    if types.len() > MAX_TYPES {
        errors.invalid(&types, "may not specify more than two policyTypes");
        return errors.into_vec();
    }
    for kind in types.items() {
        errors.one_of(&kind, TYPES);
    }
    errors.into_vec()
}

fn judge_port(port: &At<'_>, errors: &mut Errors) {
    errors.if_set_one_of(&port.field("protocol"), PROTOCOLS);
    let (first, last) = (port.field("port"), port.field("endPort"));
    let misfit = match first.value() {
        None => Some("may not be specified when `port` is not specified"),
        Some(Value::String(_)) => Some("may not be specified when `port` is non-numeric"),
        Some(_) => (last.number() < first.number()).then_some("must be greater than or equal to `port`"),
    };
    errors.invalid_each(&first, first.integer().into_iter().flat_map(names::port_number));
    errors.invalid_each(&last, misfit.filter(|_| last.is_set()).map(str::to_owned));
    errors.invalid_each(&last, first.integer().and(last.integer()).into_iter().flat_map(names::port_number));
    errors.invalid_each(&first, first.value().and_then(Value::as_str).into_iter().flat_map(names::port_name));
}

fn judge_peer(peer: &At<'_>, stored: &BTreeSet<&str>, errors: &mut Errors) {
    let (pods, namespaces, block) = (peer.field("podSelector"), peer.field("namespaceSelector"), peer.field("ipBlock"));
    selectors::label_selector(&pods, errors);
    selectors::label_selector(&namespaces, errors);
    if block.is_set() && errors.need(&block.field("cidr")) {
        ip_block(&block, stored, errors);
    }
    match (pods.is_set() || namespaces.is_set(), block.is_set()) {
        (false, false) => errors.required(peer, "must specify a peer"),
        (true, true) => errors.forbidden(peer, "may not specify both ipBlock and another peer"),
        (true, false) | (false, true) => {}
    }
}

fn ip_block(block: &At<'_>, stored: &BTreeSet<&str>, errors: &mut Errors) {
    let parse = |range: &At<'_>, errors: &mut Errors| {
        if !stored.contains(range.text()) {
            errors.invalid_each(range, formats::cidr(range.text()));
        }
        formats::sloppy_cidr(range.text()).map(|range| range.trunc())
    };
    let Some(whole) = parse(&block.field("cidr"), errors) else { return };
    for except in block.field("except").items() {
        if parse(&except, errors).is_some_and(|part| part == whole || !whole.contains(&part)) {
            errors.invalid(&except, "must be a strict subset of `cidr`");
        }
    }
}
