//! The part of an object that stays in memory: what a plan reads when it decides about *other* objects.
//!
//! An outline has the shape of its object, so the same code reads both. The plan's tests run on outlines, and fail if a
//! field is missing here.

use quorate_reflector::client::{items, text};
use serde_json::{Value, json};

use super::mounts::POD_VOLUMES;
use super::object::{LEADER_ANNOTATIONS, name};

/// They are small, and the search for a claim's volume reads most of their fields.
const WHOLE_KINDS: [&str; 3] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim"];
const FIELDS: [&[&str]; 16] = [
    &["apiVersion"],
    &["kind"],
    &["metadata", "name"],
    &["metadata", "namespace"],
    &["metadata", "uid"],
    &["metadata", "ownerReferences"],
    &["metadata", "creationTimestamp"],
    &["metadata", "deletionTimestamp"],
    &["metadata", "labels", "endpoints.kubernetes.io/managed-by"],
    &["metadata", "labels", "owner"],
    &["metadata", "annotations", "meta.helm.sh/release-name"],
    &["metadata", "annotations", LEADER_ANNOTATIONS[0]],
    &["metadata", "annotations", LEADER_ANNOTATIONS[1]],
    &["spec", "replicas"],
    &["spec", "ordinals", "start"],
    &["status", "phase"],
];
const HELM_LABELS: [&str; 3] = ["name", "version", "status"];

/// None for what is kept whole.
pub(crate) fn outline(object: &Value) -> Option<Value> {
    if !object.is_object() || (object["apiVersion"] == "v1" && WHOLE_KINDS.contains(&text(object, "/kind"))) {
        return None;
    }

    let mut outline = json!({});
    let mut copy = |path: &[&str]| {
        if let Some(value) = path.iter().try_fold(object, |parent, key| parent.get(key)) {
            set(&mut outline, path.iter().copied(), value.clone());
        }
    };
    for path in FIELDS {
        copy(path);
    }
    if object["metadata"]["labels"]["owner"] == "helm" {
        for label in HELM_LABELS {
            copy(&["metadata", "labels", label]);
        }
    }
    if object["apiVersion"] == "batch/v1" {
        copy(&["status", "conditions"]);
    }

    let mut set_list = |pointer: &str, list: Vec<Value>| {
        if !list.is_empty() {
            set(&mut outline, pointer.split('/').skip(1), list.into());
        }
    };
    for pointer in POD_VOLUMES {
        let claims = items(object, pointer).iter().filter(|volume| volume.get("persistentVolumeClaim").is_some());
        set_list(pointer, claims.cloned().collect());
    }
    let templates = items(object, "/spec/volumeClaimTemplates").iter();
    set_list("/spec/volumeClaimTemplates", templates.map(|it| json!({"metadata": {"name": name(it)}})).collect());
    Some(outline)
}

/// For an object of which nothing else will be needed.
pub(crate) fn shrunk(object: Value) -> Value {
    outline(&object).unwrap_or(object)
}

fn set<'a>(object: &mut Value, path: impl Iterator<Item = &'a str>, value: Value) {
    *path.fold(object, |parent, key| &mut parent[key]) = value;
}
