//! Validation of persistent volumes, and warnings about them.

use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::quantity::Quantity;
use quorate_api::quorate::volumes::volume::{GENERATION, PROVISIONER};
use serde_json::Value;

use super::super::super::defaulting::{remove, with};
use super::super::super::printed::difference;
use super::super::super::rules::{At, Errors, NOT_POSITIVE};
use super::super::persistent_volume_claim::{VOLUME_MODES, access_mode_list, class_warning, size_not_negative};
use super::super::pod_spec::affinity::node_selector;
use super::super::pod_spec::object_name;
use super::super::pod_spec::resources::quantity;
use super::super::pod_spec::volume_sources::persistent;
use super::super::pod_spec::warnings::node_term;
use super::super::pod_spec::warnings::volumes::deprecated_source;

const RECLAIM: &str = "persistentVolumeReclaimPolicy";
const ATTRIBUTES: &str = "volumeAttributesClassName";
const INLINE: &str = "in the context of inline volumes";
const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
const WITH_MOUNT_OPTIONS: &[&str] = &[
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "gcePersistentDisk",
    "glusterfs",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "quobyte",
    "rbd",
    "vsphereVolume",
];
const RENAMED_LABELS: [(&str, &str); 5] = [
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
];
const RECYCLED: &str =
    "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";

pub(super) fn create(volume: &Object, errors: &mut Errors) {
    whole_spec(volume, errors);
    let (spec, options) =
        (At::top(volume, "spec"), At::top(volume, "metadata").field("annotations").field(MOUNT_OPTIONS));
    if options.is_set() && !WITH_MOUNT_OPTIONS.iter().any(|source| spec.field(source).is_set()) {
        errors.forbidden(&options, "may not specify mount options for this volume type");
    }
}

fn whole_spec(volume: &Object, errors: &mut Errors) {
    let spec = At::top(volume, "spec");
    access(&spec, errors);
    capacity(&spec.field("capacity"), errors);
    errors.if_set_one_of(&spec.field(RECLAIM), &["Delete", "Recycle", "Retain"]);
    let affinity = spec.field("nodeAffinity");
    if affinity.field("required").is_set() {
        node_selector(&affinity.field("required"), errors);
    } else if affinity.is_set() {
        errors.required(&affinity.field("required"), "must specify required node constraints");
    }
    persistent::validate(&spec, volume.name(), affinity.is_set(), errors);
    root_is_not_recycled(&spec, errors);
    object_name(&spec.field("storageClassName"), errors);
    errors.if_set_one_of(&spec.field("volumeMode"), VOLUME_MODES);
    let attributes = spec.field(ATTRIBUTES);
    if !attributes.is_set() {
        return;
    }
    if attributes.is_empty() {
        errors.required(&attributes, "an empty string is disallowed");
    } else {
        object_name(&attributes, errors);
    }
    if !spec.field("csi").is_set() {
        errors.required(&spec.field("csi"), "has to be specified when using volumeAttributesClassName");
    }
}

/// The spec inside a VolumeAttachment: a CSI volume, without anything about claims.
pub(crate) fn validate_inline(spec: &At<'_>, errors: &mut Errors) {
    let forbid = |field: &str, errors: &mut Errors| {
        if spec.field(field).is_set() {
            errors.forbidden(&spec.field(field), format!("may not be specified {INLINE}"));
        }
    };
    forbid("claimRef", errors);
    forbid("capacity", errors);
    if !spec.field("csi").is_set() {
        errors.required(&spec.field("csi"), &format!("has to be specified {INLINE}"));
    }
    access(spec, errors);
    if !matches!(spec.field(RECLAIM).text(), "" | "Retain") {
        errors.forbidden(&spec.field(RECLAIM), format!("may only be Retain {INLINE}"));
    }
    forbid("nodeAffinity", errors);
    persistent::validate(spec, "", false, errors);
    root_is_not_recycled(spec, errors);
    forbid("storageClassName", errors);
    let mode = spec.field("volumeMode");
    if mode.is_set() && mode.text() != "Filesystem" {
        errors.forbidden(&mode, format!("may not specify volumeMode other than Filesystem {INLINE}"));
    }
}

fn access(spec: &At<'_>, errors: &mut Errors) {
    errors.need(&spec.field("accessModes"));
    access_mode_list(&spec.field("accessModes"), errors);
}

fn capacity(at: &At<'_>, errors: &mut Errors) {
    errors.need(at);
    if at.len() != 1 || !at.key("storage").is_set() {
        errors.push(FieldError::not_supported(at.path(), at.value().cloned().unwrap_or_default(), &["storage"]));
    }
    for (_, amount) in at.entries() {
        size_not_negative(&amount, errors);
        if quantity(&amount).is_some_and(|size| size <= Quantity::zero()) {
            errors.invalid(&amount, NOT_POSITIVE);
        }
    }
}

fn root_is_not_recycled(spec: &At<'_>, errors: &mut Errors) {
    let path = spec.field("hostPath").field("path").text();
    let depth = path.split('/').fold(0_usize, |depth, step| match step {
        "" | "." => depth,
        ".." => depth.saturating_sub(1),
        _ => depth + 1,
    });
    if path.starts_with('/') && depth == 0 && spec.field(RECLAIM).text() == "Recycle" {
        errors.forbidden(&spec.field(RECLAIM), "may not be 'recycle' for a hostPath mount of '/'");
    }
}

/// A built-in volume is given to another node together with a higher generation. Its claim stays bound.
fn is_relocated(new: &Object, old: &Object) -> bool {
    let generation = |volume: &Object| volume.annotation(GENERATION)?.parse::<u64>().ok();

    old.annotation("pv.kubernetes.io/provisioned-by") == Some(PROVISIONER)
        && [new, old].iter().all(|volume| volume.get("/spec/local").is_some())
        && generation(new) > generation(old)
}

pub(super) fn update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();

    errors.ratcheted(new, old, create);

    let (spec, before) = (At::top(new, "spec"), At::top(old, "spec"));
    let [mut source, old_source] = [&spec, &before].map(|spec| {
        let sources = spec.entries().filter(|(field, _)| persistent::is_source(field));
        sources.map(|(field, at)| (field, at.value().cloned())).collect::<Value>()
    });
    if before.field("csi").is_set() && !before.field("csi").field("controllerExpandSecretRef").is_set() {
        with(&mut source, "csi", |csi| drop(remove(csi, "controllerExpandSecretRef")));
    }
    if source != old_source && !is_relocated(new, old) {
        let changes = difference("core.PersistentVolumeSource", &old_source, &source);
        errors.forbidden(
            &spec.field("persistentvolumesource"),
            format!("spec.persistentvolumesource is immutable after creation\n{changes}"),
        );
    }
    errors.immutable(&spec.field("volumeMode").filed_at_top("volumeMode"), &before.field("volumeMode"));
    let affinity = spec.field("nodeAffinity").filed_at_top("nodeAffinity");
    if before
        .field("nodeAffinity")
        .value()
        .is_some_and(|old| !only_renamed(affinity.value().unwrap_or(&Value::Null), old))
        && !is_relocated(new, old)
    {
        errors.invalid_as(
            &affinity,
            "*core.VolumeNodeAffinity",
            "field is immutable, except for updating from beta label to GA",
        );
    }
    if before.field(ATTRIBUTES).is_set() && !spec.field(ATTRIBUTES).is_set() {
        errors.forbidden(&spec.field(ATTRIBUTES), "update from non-nil value to nil is forbidden");
    }
    errors.into_vec()
}

/// Equal, but for keys that went from a label's beta name to today's.
fn only_renamed(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| only_renamed(new, old))
        }
        (Value::Object(new), Value::Object(old)) => {
            new.keys().eq(old.keys()) && new.values().zip(old.values()).all(|(new, old)| only_renamed(new, old))
        }
        // Only a key can have a slash.
        _ => new == old || RENAMED_LABELS.iter().any(|(beta, today)| old == beta && new == today),
    }
}

pub(super) fn warnings(volume: &Object) -> Vec<String> {
    let spec = At::top(volume, "spec");
    let mut warnings: Vec<String> = class_warning(volume).into_iter().collect();
    if volume.annotation(MOUNT_OPTIONS).is_some() {
        warnings.push(format!(
            "metadata.annotations[{MOUNT_OPTIONS}]: deprecated since v1.31; use \"mountOptions\" attribute instead"
        ));
    }
    if spec.field(RECLAIM).text() == "Recycle" {
        warnings.push(format!("spec.{RECLAIM}: {RECYCLED}"));
    }
    for term in spec.field("nodeAffinity").field("required").field("nodeSelectorTerms").items() {
        node_term(&term, false, &mut warnings);
    }
    warnings.extend(deprecated_source(&spec, &["flocker", "quobyte"]));
    warnings
}
