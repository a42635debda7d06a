//! Updates of a pod's status: the node's word, within what a status can be.

use std::collections::{BTreeMap, VecDeque};

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Map, Value, json};

use super::super::super::defaulting::{each, ensure, with};
use super::super::super::formats;
use super::super::super::keep::keep_in_metadata;
use super::super::super::rules::{At, Errors};
use super::super::container_status;
use super::super::pod_spec::{defaults, qos};
use super::{claims, update};

const ADDRESSES: &str = "[]core.PodIP";
/// Written by the claim controller.
const CLAIM_FIELDS: [&str; 3] =
    ["resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"];

/// The class never changes; a writer that leaves it out does not take it away, nor what it does not know of: the
/// claims' fields and how far the node has got. Owners are not for the node to say.
pub(super) fn prepare(new: &mut Object, old: &Object) {
    keep_in_metadata(new, old, "ownerReferences");
    let class = old.get("/status/qosClass").cloned().or_else(|| new.get("/spec").map(|spec| qos::class(spec).into()));
    let Some(status) = ensure(new.as_map_mut(), "status").as_object_mut() else { return };
    if let Some(class) = class.filter(|_| status.get("qosClass").is_none_or(|given| given.is_null() || given == "")) {
        status.insert("qosClass".to_owned(), class);
    }
    for field in CLAIM_FIELDS {
        if let (Some(value), true) = (old.get(&format!("/status/{field}")), is_unset(status.get(field))) {
            status.insert(field.to_owned(), value.clone());
        }
    }
    keep_observed(status, old.get("/status"));
}

fn is_unset(value: Option<&Value>) -> bool {
    value.is_none_or(Value::is_null)
}

/// A generation once seen stays seen, in the status and in each condition.
fn keep_observed(status: &mut Map<String, Value>, old: Option<&Value>) {
    const OBSERVED: &str = "observedGeneration";
    let seen =
        |of: Option<&Value>| of.and_then(|of| of.get(OBSERVED)).and_then(Value::as_i64).filter(|seen| *seen != 0);
    let put = |fields: &mut Map<String, Value>, before: Option<i64>| {
        let unset = fields.get(OBSERVED).and_then(Value::as_i64).unwrap_or(0) == 0;
        if let Some(before) = before.filter(|_| unset) {
            fields.insert(OBSERVED.to_owned(), before.into());
        }
    };
    put(status, seen(old));
    let kind = |condition: &Value| condition.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
    // Several conditions may have one type: each takes after its own counterpart.
    let mut before: BTreeMap<String, VecDeque<Option<i64>>> = BTreeMap::new();
    for condition in old.and_then(|old| old.get("conditions")).and_then(Value::as_array).into_iter().flatten() {
        before.entry(kind(condition)).or_default().push_back(seen(Some(condition)));
    }
    for condition in status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        let own = before.get_mut(&kind(condition)).and_then(VecDeque::pop_front).flatten();
        if let Some(fields) = condition.as_object_mut() {
            put(fields, own);
        }
    }
}

/// The first address stands in two fields; where they disagree, the single one is meant: it is all that old nodes know.
pub(super) fn default(pod: &mut Object) {
    if let Some(status) = pod.as_map_mut().get_mut("status") {
        round_amounts(status);
        for (list, _) in container_status::LISTS {
            each(status, list, round_amounts);
        }
    }
    let Some(status) = pod.as_map_mut().get_mut("status").and_then(Value::as_object_mut) else { return };
    let one = status.get("podIP").filter(|ip| ip.as_str().is_some_and(|ip| !ip.is_empty())).cloned();
    let first = status.get("podIPs").and_then(|all| all.pointer("/0/ip")).cloned();
    match (one, first) {
        (Some(one), first) if first.as_ref() != Some(&one) => {
            status.insert("podIPs".to_owned(), json!([{"ip": one}]));
        }
        (None, Some(first)) => {
            status.insert("podIP".to_owned(), first);
        }
        _ => {}
    }
}

pub(super) fn validate(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    update::annotations(new, old, &mut errors);
    let (status, before) = (At::top(new, "status"), At::top(old, "status"));
    for condition in status.field("conditions").items() {
        observed_generation(&condition, &mut errors);
        let kind = condition.field("type").filed_under(&condition.field("Type"));
        errors.invalid_each(&kind, names::qualified_name(kind.text()));
    }
    if At::top(new, "spec").field("nodeName").value() != At::top(old, "spec").field("nodeName").value() {
        errors.forbidden(&status.field("nodeName"), "may not be changed directly");
    }
    let nominated = status.field("nominatedNodeName");
    if !nominated.is_empty() && nominated.text() != before.field("nominatedNodeName").text() {
        errors.invalid_each(&nominated, names::name_is_dns_subdomain(nominated.text(), false));
        if !At::top(old, "spec").field("nodeName").is_empty() {
            errors.forbidden(&nominated, "may not be set on pods that are already bound to a node");
        }
    }
    observed_generation(&status, &mut errors);
    if before.field("qosClass").is_set() {
        errors.immutable(&status.field("qosClass"), &before.field("qosClass"));
    }
    container_status::transitions(new, old, &mut errors);
    let spec = At::top(new, "spec");
    claims::generated(&status, &spec, &mut errors);
    claims::extended(&status, &spec, &mut errors);
    addresses(&status.field("podIPs"), &before.field("podIPs"), &mut errors);
    if status.field("podIP").is_empty() && !status.field("podIPs").is_empty() {
        errors.invalid_as(
            &status.field("podIPs"),
            ADDRESSES,
            "podIP and podIPs must either both be set or both be unset",
        );
    }
    if let Some(first) = status.field("hostIPs").items().next()
        && first.field("ip").text() != status.field("hostIP").text()
    {
        errors.invalid(&first.field("ip"), "must be equal to `hostIP`");
    }
    addresses(&status.field("hostIPs"), &before.field("hostIPs"), &mut errors);
    container_status::users(&status, &spec, &mut errors);
    claims::health(&status, &spec, &mut errors);
    errors.into_vec()
}

fn round_amounts(status: &mut Value) {
    with(status, "allocatedResources", defaults::amounts);
    with(status, "resources", defaults::requirements);
}

fn observed_generation(of: &At<'_>, errors: &mut Errors) {
    let at = of.field("observedGeneration");
    if at.number() < 0 {
        errors.invalid(&at, "must be a non-negative integer");
    }
}

/// One address, or one of each family. Those that are stored already are not judged again.
fn addresses(all: &At<'_>, old: &At<'_>, errors: &mut Errors) {
    for address in all.items().filter(|address| old.items().all(|known| known.value() != address.value())) {
        let at = address.field("ip").filed_under(&address);
        errors.invalid_each(&at, formats::ip(at.text()));
    }
    if all.len() < 2 {
        return;
    }
    let texts = || all.items().map(|address| address.field("ip").text());
    let unreadable = texts().enumerate().find(|(_, text)| formats::sloppy_ip(text).is_none());
    if let Some((index, text)) = unreadable {
        errors.push(FieldError::internal(
            all.path(),
            format!("failed to check for dual stack with error:invalid IP[{index}]: {text}"),
        ));
    }
    if all.len() > 2 || unreadable.is_some() || !formats::is_dual_stack(texts()) {
        errors.invalid_as(all, ADDRESSES, "may specify no more than one IP for each IP family");
    }
}

pub(super) fn warnings(pod: &Object) -> Vec<String> {
    let status = At::top(pod, "status");
    let all = status.field("podIPs").items().chain(status.field("hostIPs").items()).map(|address| address.field("ip"));
    all.filter_map(|at| formats::ip_warning(at.path(), at.text())).collect()
}
