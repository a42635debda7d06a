//! VolumeAttachment: a volume that is, or shall be, attached to a node.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use serde_json::Value;

use super::super::core::persistent_volume::validate_inline;
use super::super::core::pod_spec::defaults;
use super::super::core::pod_spec::volume_sources::csi_driver_name;
use super::super::display::{AGE, NAME, age, bool_at, boolean, name, text, text_at};
use super::super::keep::keep_metadata;
use super::super::lists::map_bytes;
use super::super::naming::subdomain;
use super::super::rules::{At, Errors};
use super::super::strategy::{Column, Generation, Strategy};

const MAX_METADATA_BYTES: usize = 256 * 1024;
const MAX_MESSAGE: usize = 1024;
const ONE_SOURCE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    prepare_status: keep_metadata,
    default: |attachment| {
        if let Some(inline) = attachment.get_mut("/spec/source/inlineVolumeSpec") {
            defaults::volume_source(inline);
        }
    },
    validate_create: validate,
    validate_update: |new, _| validate(new),
    validate_status: |new, _| validate(new),
    return_deleted_object: true,
    columns: &[
        NAME,
        Column { format: "name", ..text("Attacher", "The driver that attaches it.") },
        text("PV", "The volume."),
        text("Node", "The node."),
        boolean("Attached", "Whether it is done."),
        AGE,
    ],
    cells: |attachment, now| {
        vec![
            name(attachment),
            Value::from(text_at(attachment, "/spec/attacher")),
            Value::from(text_at(attachment, "/spec/source/persistentVolumeName")),
            Value::from(text_at(attachment, "/spec/nodeName")),
            Value::from(bool_at(attachment, "/status/attached").unwrap_or_default()),
            age(attachment, now),
        ]
    },
    generation: Generation::None,
    ..Strategy::DEFAULT
};

fn validate(attachment: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (spec, status) = (At::top(attachment, "spec"), At::top(attachment, "status"));
    csi_driver_name(&spec.field("attacher"), &mut errors);
    let source = spec.field("source");
    let (volume, inline) = (source.field("persistentVolumeName"), source.field("inlineVolumeSpec"));
    match (volume.is_set(), inline.is_set()) {
        (false, false) => errors.required(&source, ONE_SOURCE),
        (true, true) => errors.forbidden(&source, ONE_SOURCE),
        (true, false) if volume.is_empty() => errors.required(&volume, "must specify non empty persistentVolumeName"),
        (true, false) => {}
        (false, true) => validate_inline(&inline, &mut errors),
    }
    subdomain(&spec.field("nodeName"), &mut errors);
    if map_bytes(&status.field("attachmentMetadata")) > MAX_METADATA_BYTES {
        errors.too_long(&status.field("attachmentMetadata"), MAX_METADATA_BYTES);
    }
    for failure in [status.field("attachError"), status.field("detachError")] {
        if failure.field("message").text().len() > MAX_MESSAGE {
            errors.too_long(&failure.field("message"), MAX_MESSAGE);
        }
        errors.within(&failure.field("errorCode"), 0, i32::MAX.into());
    }
    if volume.is_set() {
        subdomain(&volume, &mut errors);
    }
    errors.into_vec()
}
