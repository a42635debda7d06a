//! Refuses the fields of the federation API that a Raft member of an earlier release does not know. Pure.
//!
//! Each leader installs its own definitions, so an earlier one would prune such a field and act without it. A field
//! names its level in the last sentence of its description, which `kubectl explain` shows too: "Needs feature level 10."
//! Code that depends on the field compares `Config::feature_level` with that same number.
//!
//! The sentences for level 9 must stay, because `--dry-run` of release 0.3.0 searches the definitions for them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::client::{items, text};

/// Every member that may lead knows the fields of this level, so they are never refused.
pub(super) const LOWEST_LEVEL: u32 = 9;
const MARKER: &str = "Needs feature level ";
const RULES: &str = "x-kubernetes-validations";
const REFUSING_RULE: &str = "false";

/// Makes a definition refuse each field that needs more than `level`. Returns the lowest level that one of them needs.
pub(super) fn refuse_above(level: u32, schema: &mut Value) -> Option<u32> {
    if let Some(needed) = needed_level(schema).filter(|needed| *needed > level.max(LOWEST_LEVEL)) {
        let message =
            format!("needs feature level {needed}; upgrade all members of the hub, then run quorate upgrade --finish");
        schema[RULES] = json!([{"rule": REFUSING_RULE, "message": message}]);
        return Some(needed);
    }

    match schema {
        Value::Object(fields) => fields.values_mut().filter_map(|field| refuse_above(level, field)).min(),
        Value::Array(items) => items.iter_mut().filter_map(|item| refuse_above(level, item)).min(),
        _ => None,
    }
}

fn needed_level(schema: &Value) -> Option<u32> {
    let (_, rest) = schema["description"].as_str()?.rsplit_once(MARKER)?;
    rest.trim_end().strip_suffix('.')?.parse().ok()
}

/// The fields that a definition neither prunes nor refuses, such as `v1alpha1/spec/taints/key`.
pub(super) fn accepted(definition: &Value) -> BTreeSet<String> {
    let versions = items(definition, "/spec/versions").iter();
    let mut open: Vec<(String, &Value)> =
        versions.map(|version| (text(version, "/name").to_owned(), &version["schema"]["openAPIV3Schema"])).collect();

    let mut fields = BTreeSet::new();
    while let Some((path, schema)) = open.pop() {
        if schema[RULES][0]["rule"] == REFUSING_RULE {
            continue;
        }

        let properties = schema["properties"].as_object().into_iter().flatten();
        open.extend(properties.map(|(name, field)| (format!("{path}/{name}"), field)));
        let elements = ["items", "additionalProperties"].into_iter().filter_map(|key| schema.get(key));
        open.extend(elements.map(|element| (path.clone(), element)));
        fields.insert(path);
    }
    fields
}
