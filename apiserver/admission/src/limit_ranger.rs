//! A namespace's LimitRanges give containers their default resources, and bound containers, pods and claims.

use std::cmp::Ordering;

use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::quota::{Amounts, Side};
use quorate_api::status::Status;
use quorate_api::validate::ANNOTATIONS_MAX_BYTES;
use quorate_apiserver_registry::display::{field, items, items_at};
use quorate_apiserver_storage::by_namespace::ByNamespace;
use quorate_apiserver_storage::stored_status;
use serde_json::{Value, json};

use super::{AdmissionRequest, Plugin, forbidden};

const CLAIM: &str = "PersistentVolumeClaim";
const LISTS: [(&str, &str); 2] = [("containers", "container"), ("initContainers", "init container")];
/// A refusal names no more faults than these.
const MAX_FAULTS: usize = 256;
const TOO_MANY_DEFAULTS: &str = "the limit ranges have too many defaults for its containers";

async fn governing(request: &AdmissionRequest<'_>, ranges: &ByNamespace) -> Result<Vec<Object>, Status> {
    let sizes_a_pod = (request.is("", "pods") && request.old.is_none()) || request.subresource == "resize";
    let applies = sizes_a_pod || request.is("", "persistentvolumeclaims");
    if !applies || !request.meets(Plugin::LimitRanger) || request.old.is_some_and(Object::is_deleting) {
        return Ok(Vec::new());
    }
    let ranges = ranges.of(request.namespace, request.storage()).await?;
    ranges.iter().map(|range| range.object().map_err(stored_status)).collect()
}

pub(super) async fn mutate(
    request: &AdmissionRequest<'_>,
    pod: &mut Object,
    ranges: &ByNamespace,
) -> Result<(), Status> {
    // Defaults times containers can be gigabytes. What is set is told in an annotation, and so has its bound anyway.
    let mut room = ANNOTATIONS_MAX_BYTES;
    for range in governing(request, ranges).await? {
        if let Some(defaults) = items_at(&range, "/spec/limits").iter().find(|limit| limit["type"] == "Container") {
            room = fill_in(pod, defaults, room).ok_or_else(|| forbidden(request, Some(&*pod), TOO_MANY_DEFAULTS))?;
        }
    }
    Ok(())
}

/// Gives what is left of `room`, the bytes for the names of what it sets, if that was enough.
fn fill_in(pod: &mut Object, defaults: &Value, mut room: usize) -> Option<usize> {
    let mut told = Vec::new();
    for (list, called) in LISTS {
        for container in pod.get_mut(&format!("/spec/{list}")).and_then(Value::as_array_mut).into_iter().flatten() {
            for (side, from) in [(Side::Requests, "defaultRequest"), (Side::Limits, "default")] {
                let given = Amounts::of(container, side);
                let missing = Amounts::read(defaults.get(from)).only(|name| given.get(name).is_none());
                for (name, amount) in missing.iter() {
                    container["resources"][side.field()][name] = json!(amount);
                }
                if !missing.is_empty() {
                    let names = missing.names().collect::<Vec<_>>().join(", ");
                    room = room.checked_sub(names.len())?;
                    told.push(format!("{names} {} for {called} {}", word(side), field(container, "name")));
                }
            }
        }
    }
    if !told.is_empty() {
        pod.set_annotation("kubernetes.io/limit-ranger", &format!("LimitRanger plugin set: {}", told.join("; ")));
    }
    Some(room)
}

pub(super) async fn validate(
    request: &AdmissionRequest<'_>,
    object: &Object,
    ranges: &ByNamespace,
) -> Result<(), Status> {
    for range in governing(request, ranges).await? {
        let mut faults = Vec::new();
        for limit in items_at(&range, "/spec/limits") {
            for fault in users(object, field(limit, "type")).iter().flat_map(|user| user.faults(limit)) {
                if faults.len() < MAX_FAULTS && !faults.contains(&fault) {
                    faults.push(fault);
                }
            }
        }
        match &faults[..] {
            [] => {}
            [one] => return Err(forbidden(request, Some(object), one)),
            all => return Err(forbidden(request, Some(object), &format!("[{}]", all.join(", ")))),
        }
    }
    Ok(())
}

fn word(side: Side) -> &'static str {
    side.field().trim_end_matches('s')
}

/// What a limit is about: a container, a pod or a claim.
struct User {
    requests: Amounts,
    limits: Amounts,
}

fn users(object: &Object, of_type: &str) -> Vec<User> {
    let spec = object.get("/spec").unwrap_or(&Value::Null);
    let user = |of: &Value, read: fn(&Value, Side) -> Amounts| User {
        requests: read(of, Side::Requests),
        limits: read(of, Side::Limits),
    };
    let containers = LISTS.iter().flat_map(|(list, _)| items(spec.get(list)));
    match (object.kind(), of_type) {
        ("Pod", "Container") => containers.map(|container| user(container, Amounts::of)).collect(),
        ("Pod", "Pod") => vec![user(spec, Amounts::asked_by)],
        (CLAIM, CLAIM) => vec![user(spec, Amounts::of)],
        _ => Vec::new(),
    }
}

impl User {
    fn get(&self, side: Side, name: &str) -> Option<&Quantity> {
        if side == Side::Requests { self.requests.get(name) } else { self.limits.get(name) }
    }

    fn faults(&self, limit: &Value) -> Vec<String> {
        let per = field(limit, "type");
        let mut faults = Vec::new();
        for (bounds, called, beyond, sides) in [
            ("min", "minimum", Ordering::Less, [Side::Requests, Side::Limits]),
            ("max", "maximum", Ordering::Greater, [Side::Limits, Side::Requests]),
        ] {
            // The first must be given. A claim's limits mean nothing.
            let sides = if per == CLAIM { [Side::Requests; 2] } else { sides };
            for (name, bound) in Amounts::read(limit.get(bounds)).iter() {
                let rule = || format!("{called} {name} usage per {per} is {bound}");
                let mut given = sides.into_iter().filter_map(|side| Some((word(side), self.get(side, name)?)));
                if self.get(sides[0], name).is_none() {
                    faults.push(format!("{}.  No {} is specified", rule(), word(sides[0])));
                } else if let Some((side, own)) = given.find(|(_, own)| (*own).cmp(bound) == beyond) {
                    faults.push(format!("{}, but {side} is {own}", rule()));
                }
            }
        }
        for (name, most) in Amounts::read(limit.get("maxLimitRequestRatio").filter(|_| per != CLAIM)).iter() {
            if let Err(why) = self.within_ratio(name, most) {
                faults.push(format!("{name} max limit to request ratio per {per} is {most}, but {why}"));
            }
        }
        faults
    }

    fn within_ratio(&self, name: &str, most: &Quantity) -> Result<(), String> {
        let given = |side| {
            let found = self.get(side, name).filter(|amount| !amount.is_zero());
            found.ok_or_else(|| format!("no {0} is specified or {0} is 0", word(side)))
        };
        let (request, limit) = (given(Side::Requests)?, given(Side::Limits)?);
        // Multiplied out, so that a ratio exactly at the bound is not lost to rounding.
        let ratio = limit.as_f64() / request.as_f64();
        let exact = limit.checked_mul(1000).zip(request.checked_mul(most.milli_value()));
        if exact.map_or(ratio > most.as_f64(), |(limit, allowed)| limit > allowed) {
            return Err(format!("provided ratio is {ratio:.6}"));
        }
        Ok(())
    }
}
