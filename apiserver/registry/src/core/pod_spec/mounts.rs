//! Where a container mounts the pod's volumes, as file systems and as block devices.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::super::super::rules::{At, Errors};
use super::{Context, paths};

const PROPAGATIONS: &[&str] = &["Bidirectional", "HostToContainer", "None"];
const RECURSIVE_READ_ONLY: &[&str] = &["Disabled", "Enabled", "IfPossible"];
const BLOCK_SOURCES: [&str; 2] = ["persistentVolumeClaim", "ephemeral"];

pub(super) fn mounts(container: &At<'_>, context: &Context<'_>, errors: &mut Errors) {
    let all = container.field("volumeMounts");
    let (device_names, device_paths) = names_and_paths(&container.field("volumeDevices"), "devicePath");
    let mut taken = BTreeSet::new();
    for mount in all.items() {
        let name = mount.field("name");
        let path = mount.field("mountPath");
        errors.need(&name);
        let volume = context.volumes.get(name.text());
        if volume.is_none() {
            errors.not_found(&name);
        }
        errors.need(&path);
        if !taken.insert(path.text()) {
            errors.invalid(&path, "must be unique");
        }
        if device_names.contains(name.text()) {
            errors.invalid(&name, "must not already exist in volumeDevices");
        }
        if device_paths.contains(path.text()) {
            errors.invalid(&path, "must not already exist as a path in volumeDevices");
        }
        sub_path(&all, &mount, errors);
        propagation(&all, &mount, container, errors);
        recursive_read_only(&all, &mount, errors);
    }
}

fn sub_path(all: &At<'_>, mount: &At<'_>, errors: &mut Errors) {
    let (plain, expression) = (mount.field("subPath"), mount.field("subPathExpr"));
    if !plain.is_empty() {
        paths::descending(&plain.filed_under(&all.field("subPath")), errors);
    }
    if !expression.is_empty() {
        if !plain.is_empty() {
            errors.invalid(&expression, "subPathExpr and subPath are mutually exclusive");
        }
        paths::descending(&expression.filed_under(&all.field("subPathExpr")), errors);
    }
}

fn propagation(all: &At<'_>, mount: &At<'_>, container: &At<'_>, errors: &mut Errors) {
    let mode = mount.field("mountPropagation");
    if !mode.is_set() {
        return;
    }
    let at = mode.filed_under(&all.field("mountPropagation"));
    errors.one_of(&at, PROPAGATIONS);
    if mode.text() == "Bidirectional" && !container.field("securityContext").field("privileged").truth() {
        errors.forbidden(&at, "Bidirectional mount propagation is available only to privileged containers");
    }
}

fn recursive_read_only(all: &At<'_>, mount: &At<'_>, errors: &mut Errors) {
    let mode = mount.field("recursiveReadOnly");
    let at = mode.filed_under(&all.field("recursiveReadOnly"));
    match mode.text() {
        _ if !mode.is_set() => {}
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if !mount.field("readOnly").truth() {
                errors.forbidden(&at, "may only be specified when readOnly is true");
            }
            if mount.field("mountPropagation").value().is_some_and(|mode| mode != "None") {
                errors.forbidden(&at, "may only be specified when mountPropagation is None or not specified");
            }
        }
        _ => errors.not_supported(&at, RECURSIVE_READ_ONLY),
    }
}

pub(super) fn devices(container: &At<'_>, context: &Context<'_>, errors: &mut Errors) {
    let (mount_names, mount_paths) = names_and_paths(&container.field("volumeMounts"), "mountPath");
    let (mut names, mut device_paths) = (BTreeSet::new(), BTreeSet::new());
    for device in container.field("volumeDevices").items() {
        let (name, path) = (device.field("name"), device.field("devicePath"));
        errors.need(&name);
        if names.contains(name.text()) {
            errors.invalid(&name, "must be unique");
        }
        match context.volumes.get(name.text()) {
            Some(volume) if !can_be_block(volume) => errors
                .invalid(&name, "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"),
            Some(_) => {}
            None => errors.not_found(&name),
        }
        errors.need(&path);
        if device_paths.contains(path.text()) {
            errors.invalid(&path, "must be unique");
        }
        if paths::has_backsteps(path.text()) {
            errors.invalid(&path, "can not contain backsteps ('..')");
        } else {
            device_paths.insert(path.text());
        }
        if mount_names.contains(name.text()) {
            errors.invalid(&name, "must not already exist in volumeMounts");
        }
        if mount_paths.contains(path.text()) {
            errors.invalid(&path, "must not already exist as a path in volumeMounts");
        }
        if !name.is_empty() {
            names.insert(name.text());
        }
    }
}

fn can_be_block(volume: &Value) -> bool {
    BLOCK_SOURCES.iter().any(|source| volume.get(source).is_some_and(|source| !source.is_null()))
}

/// Of a volume that is used several times only the last path counts, as upstream has it.
fn names_and_paths<'a>(uses: &At<'a>, path: &str) -> (BTreeSet<&'a str>, BTreeSet<&'a str>) {
    let by_name: BTreeMap<_, _> = uses.items().map(|one| (one.field("name").text(), one.field(path).text())).collect();
    by_name.into_iter().unzip()
}
