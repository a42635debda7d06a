//! `matchLabelKeys`: the pod's own label values become part of its selectors when it is created.

use std::cell::Cell;

use quorate_api::codec::MAX_BODY_BYTES;
use quorate_api::object::Object;
use serde_json::{Map, Value, json};

use super::super::super::defaulting::{each, ensure, with};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const EMPTY_EXPRESSION_BYTES: usize = r#"{"key":"","operator":"In","values":[""]}"#.len();

pub(super) fn merge(pod: &mut Object) {
    let labels: Map<String, Value> =
        pod.get("/metadata/labels").and_then(Value::as_object).cloned().unwrap_or_default();
    // Each mention of a key copies its value. A pod that has used up this room is too large to be created, whatever else is added.
    let room = Cell::new(MAX_BODY_BYTES);
    let spec = ensure(pod.as_map_mut(), "spec");
    each(spec, "topologySpreadConstraints", |constraint| add(constraint, &labels, "matchLabelKeys", "In", &room));
    let term = |term: &mut Value| {
        add(term, &labels, "matchLabelKeys", "In", &room);
        add(term, &labels, "mismatchLabelKeys", "NotIn", &room);
    };
    with(spec, "affinity", |affinity| {
        for kind in ["podAffinity", "podAntiAffinity"] {
            with(affinity, kind, |affinity| {
                each(affinity, REQUIRED, term);
                each(affinity, PREFERRED, |weighted| with(weighted, "podAffinityTerm", term));
            });
        }
    });
}

fn add(owner: &mut Value, labels: &Map<String, Value>, keys: &str, operator: &str, room: &Cell<usize>) {
    let keys: Vec<String> = owner
        .get(keys)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|key| key.as_str().map(str::to_owned))
        .collect();
    let Some(selector) = owner.get_mut("labelSelector").and_then(Value::as_object_mut) else { return };
    for key in keys {
        let Some(value) = labels.get(&key).filter(|_| room.get() > 0) else { continue };
        room.set(room.get().saturating_sub(EMPTY_EXPRESSION_BYTES + key.len() + value.as_str().map_or(0, str::len)));
        let expressions = selector.entry("matchExpressions").or_insert_with(|| json!([]));
        if let Some(expressions) = expressions.as_array_mut() {
            expressions.push(json!({"key": key, "operator": operator, "values": [value]}));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_is_copied_than_could_be_stored() {
        let spread = json!({"labelSelector": {}, "matchLabelKeys": ["a", "a", "a"]});
        let metadata = json!({"labels": {"a": "x".repeat(MAX_BODY_BYTES / 4)}});
        let spec = json!({"topologySpreadConstraints": [spread, spread]});
        let mut pod = Object::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        merge(&mut pod);
        let added = [0, 1].map(|index| {
            let pointer = format!("/spec/topologySpreadConstraints/{index}/labelSelector/matchExpressions");
            pod.get(&pointer).unwrap().as_array().unwrap().len()
        });
        assert_eq!(added, [3, 1]);
    }
}
