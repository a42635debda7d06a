//! `dataSource` and its successor `dataSourceRef`, which say the same.

use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::{Value, json};

use super::super::super::defaulting::{default_value, ensure, remove, text};
use super::super::super::rules::{At, Errors};

const OLDER: &str = "dataSource";
const NEWER: &str = "dataSourceRef";
/// The groups and kinds that the older field takes by itself.
const BUILT_IN: [(&str, &str); 2] = [("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot")];

/// Drops sources that upstream ignores (another namespace is behind a feature gate), and mirrors the rest.
pub(super) fn prepare(claim: &mut Object, old: Option<&Object>) {
    let had = |field: &str| old.is_some_and(|old| At::top(old, "spec").field(field).is_set());
    let spec = ensure(claim.as_map_mut(), "spec");
    if !text(&spec[NEWER], "namespace").is_empty() && !had(NEWER) {
        remove(spec, NEWER);
    }
    let built_in = BUILT_IN.contains(&(text(&spec[OLDER], "apiGroup"), text(&spec[OLDER], "kind")));
    if !built_in && spec[NEWER].is_null() && !had(OLDER) && !had(NEWER) {
        remove(spec, OLDER);
    }
    mirror(spec);
}

pub(super) fn mirror(spec: &mut Value) {
    for (from, to) in [(OLDER, NEWER), (NEWER, OLDER)] {
        let mut source = spec[from].clone();
        if source.is_object() && remove(&mut source, "namespace").is_none_or(|namespace| namespace == "") {
            default_value(spec, to, source);
        }
    }
}

pub(super) fn validate(spec: &At<'_>, errors: &mut Errors) {
    let (older, newer) = (spec.field(OLDER), spec.field(NEWER));
    for source in [&older, &newer].into_iter().filter(|source| source.is_set()) {
        reference(source, errors);
    }
    let namespace = newer.field("namespace");
    let differ = ["apiGroup", "kind", "name"].iter().any(|part| older.field(part).value() != newer.field(part).value());
    if !namespace.is_empty() {
        errors.invalid_each(&namespace, names::dns1123_label(namespace.text()));
        if older.is_set() {
            errors.invalid_value(spec, json!({}), "may not be specified when dataSourceRef.namespace is specified");
        }
    } else if older.is_set() && newer.is_set() && differ {
        errors.invalid_value(spec, json!({}), "must match dataSourceRef");
    }
}

fn reference(at: &At<'_>, errors: &mut Errors) {
    errors.need(&at.field("name"));
    errors.need(&at.field("kind"));
    let (group, kind) = (at.field("apiGroup"), at.field("kind"));
    if !group.is_empty() {
        errors.invalid_each(&group, names::dns1123_subdomain(group.text()));
    } else if kind.text() != "PersistentVolumeClaim" {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.invalid_value(at, kind.text(), detail);
    }
}
