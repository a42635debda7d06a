//! PersistentVolume: a piece of storage.

mod rules;

use jiff::Timestamp;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::super::defaulting::{default_text, default_value, ensure};
use super::super::display::{AGE, NAME, UNSET, age, name, or, text, text_at, wide};
use super::super::rules::Errors;
use super::super::strategy::{Column, Strategy};
use super::persistent_volume_claim::{access_modes, class};
use super::pod_spec::defaults;

pub(crate) use rules::validate_inline;

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    default: |volume| {
        let spec = ensure(volume.as_map_mut(), "spec");
        default_text(spec, "persistentVolumeReclaimPolicy", "Retain");
        default_value(spec, "volumeMode", "Filesystem");
        defaults::volume_source(spec);
        defaults::amounts_in(spec, &["capacity"]);
        default_text(ensure(volume.as_map_mut(), "status"), "phase", "Pending");
    },
    prepare_create: |volume| {
        let status = json!({"phase": "Pending", "lastPhaseTransitionTime": volume.get("/metadata/creationTimestamp")});
        volume.as_map_mut().insert("status".to_owned(), status);
    },
    validate_create: |new| Errors::of(new, rules::create),
    validate_update: rules::update,
    warnings: |new, _| rules::warnings(new),
    columns: COLUMNS,
    cells,
    return_deleted_object: true,
    ..Strategy::DEFAULT
};

const COLUMNS: &[Column] = &[
    NAME,
    text("Capacity", "Its size."),
    text("Access Modes", "How it can be mounted."),
    text("Reclaim Policy", "What becomes of it when its claim goes."),
    text("Status", "Whether it is free, bound or released."),
    text("Claim", "The claim it is bound to."),
    text("StorageClass", "The kind of storage it is."),
    text("VolumeAttributesClass", "Its changeable attributes."),
    text("Reason", "Why it failed."),
    AGE,
    wide(text("VolumeMode", "Whether it is a file system or a block device.")),
];

fn cells(volume: &Object, now: Timestamp) -> Vec<Value> {
    let phase = if volume.is_deleting() { "Terminating" } else { text_at(volume, "/status/phase") };
    let claim = volume.get("/spec/claimRef").map_or_else(String::new, |_| {
        format!("{}/{}", text_at(volume, "/spec/claimRef/namespace"), text_at(volume, "/spec/claimRef/name"))
    });
    vec![
        name(volume),
        Value::from(or(text_at(volume, "/spec/capacity/storage"), "0")),
        Value::from(access_modes(volume, "/spec/accessModes")),
        Value::from(text_at(volume, "/spec/persistentVolumeReclaimPolicy")),
        Value::from(phase),
        Value::from(claim),
        Value::from(class(volume)),
        Value::from(or(text_at(volume, "/spec/volumeAttributesClassName"), UNSET)),
        Value::from(text_at(volume, "/status/reason")),
        age(volume, now),
        Value::from(or(text_at(volume, "/spec/volumeMode"), UNSET)),
    ]
}
