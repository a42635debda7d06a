//! Finding a volume in a node's trash, and getting it back.

use quorate_api::quorate::volumes::annotations;
pub(crate) use quorate_api::quorate::volumes::node::TrashEntry as Entry;
use quorate_api::quorate::volumes::volume::{BACKUP_REQUEST, FILL, FINALIZER, Fill, MOVING_UNTIL, VolumeId};
use serde_json::{Value, json};

use super::name;

/// The entry of a deleted PersistentVolume. An outdated copy does not count.
pub(crate) fn find(node: &Value, volume: &Value) -> Option<Entry> {
    let id = VolumeId::of(name(volume), &annotations(volume));
    Entry::of(&annotations(node), &id).filter(|entry| entry.expires.is_some())
}

/// The PersistentVolume to create in place of a deleted one. It names the claim's UID, so no other claim can bind it.
pub(crate) fn revived(volume: &Value, claim: &Value) -> Value {
    let mut annotations = annotations(volume);
    annotations.remove(MOVING_UNTIL);
    annotations.remove(BACKUP_REQUEST);
    annotations.insert(FILL.to_owned(), Fill::Trash.to_string());

    let mut spec = volume["spec"].clone();
    spec["claimRef"] = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "namespace": claim["metadata"]["namespace"], "name": name(claim), "uid": claim["metadata"]["uid"],
    });

    let labels = &volume["metadata"]["labels"];
    let metadata =
        json!({"name": name(volume), "labels": labels, "annotations": annotations, "finalizers": [FINALIZER]});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
}
