//! The picks of one claim as its `status.allocation`.

use serde_json::{Value, json};

use super::allocator::{Pick, Problem};
use super::claim::{Choice, list};
use super::pool::{Device, Reach};

/// `uid` is the claim's, or its pod's if it has none yet.
pub(super) fn allocation(problem: &Problem<'_>, claim: usize, uid: &str, picks: &[Pick]) -> Value {
    let spec = problem.claims[claim].1;
    let (mut results, mut chosen, mut devices) = (Vec::new(), Vec::<&Choice>::new(), Vec::new());
    for (number, pick) in (1..).zip(picks.iter().filter(|pick| pick.claim == claim)) {
        let (choice, layout) = (&spec.requests[pick.request][pick.choice], problem.offers[pick.offer].layout);
        let device = layout.devices[pick.device].as_ref();
        let mut result =
            json!({"request": choice.name, "driver": layout.driver, "pool": layout.name, "device": device.name});
        if choice.is_admin {
            result["adminAccess"] = true.into();
        }
        if !choice.tolerations.is_empty() {
            result["tolerations"] = json!(choice.tolerations);
        }
        if let Some(share) = &pick.share {
            result["shareID"] = share_id(uid, number).into();
            result["consumedCapacity"] =
                share.iter().map(|(name, amount)| (name.clone(), amount.to_string())).collect();
        }
        for name in ["bindingConditions", "bindingFailureConditions"] {
            if let Some(conditions) = device.json.get(name) {
                result[name] = conditions.clone();
            }
        }
        results.push(result);
        devices.push(device);
        if chosen.len() == pick.request {
            chosen.push(choice);
        }
    }
    let mut allocation = json!({"devices": {"results": results, "config": config(problem, &spec.config, &chosen)}});
    if let Some(term) = node_term(&problem.node.name, &devices) {
        allocation["nodeSelector"] = json!({"nodeSelectorTerms": [term]});
    }
    allocation
}

/// A UUID that differs for each share, derived from a random one so that allocation stays pure.
fn share_id(uid: &str, number: u128) -> String {
    let digits = uid.chars().filter_map(|digit| digit.to_digit(16));
    let hex = format!("{:032x}", digits.fold(0_u128, |sum, digit| sum << 4 | u128::from(digit)) ^ number);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// That of each chosen class, then that of the claim. One that applies to all requests names none.
fn config(problem: &Problem<'_>, own: &[Value], chosen: &[&Choice]) -> Vec<Value> {
    let mut all = Vec::new();
    let mut add = |config: &Value, source: &str, requests: &[Value]| {
        let mut entry = json!({"source": source, "opaque": config["opaque"]});
        if !chosen.iter().all(|choice| choice.is_among(requests)) {
            entry["requests"] = requests.into();
        }
        all.push(entry);
    };
    for (at, choice) in chosen.iter().enumerate() {
        let is_first = chosen[..at].iter().all(|earlier| earlier.class != choice.class);
        for config in problem.classes.get(&choice.class).filter(|_| is_first).into_iter().flat_map(|own| &own.config) {
            let of_class = chosen.iter().filter(|own| own.class == choice.class);
            add(config, "FromClass", &of_class.map(|own| own.name.as_str().into()).collect::<Vec<Value>>());
        }
    }
    for config in own {
        let requests = list(config, "requests");
        if requests.is_empty() || chosen.iter().any(|choice| choice.is_among(requests)) {
            add(config, "FromClaim", requests);
        }
    }
    all
}

/// The nodes that reach all of the devices; none if every node does.
fn node_term(node: &str, devices: &[&Device]) -> Option<Value> {
    if devices.iter().any(|device| device.reach.node().is_some() || device.json["bindsToNode"] == true) {
        return Some(json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}));
    }
    let terms =
        devices.iter().filter_map(|device| if let Reach::Terms(terms) = &device.reach { terms.first() } else { None });
    let mut merged = serde_json::Map::new();
    for kind in ["matchExpressions", "matchFields"] {
        let mut requirements: Vec<Value> = Vec::new();
        for requirement in terms.clone().flat_map(|term| list(term, kind)) {
            if !requirements.contains(requirement) {
                requirements.push(requirement.clone());
            }
        }
        merged.extend((!requirements.is_empty()).then(|| (kind.to_owned(), requirements.into())));
    }
    (!merged.is_empty()).then(|| merged.into())
}
