//! The sources of persistent volumes. They are in no namespace, so what they refer to must name one.

use quorate_api::validate as names;

use super::{
    BAD_ISCSI_NAME, Rule, TWO_SOURCES, aws_disk, azure_disk, cinder, csi_driver_name, fibre_channel, flex, flocker,
    gce_disk, host_path, iscsi_initiator, iscsi_interface, iscsi_target, needs, nfs, paths, present, quobyte,
    storage_os,
};
use crate::rules::{At, Errors};

/// The sources that a persistent volume may have.
const SOURCES: &[(&str, Rule)] = &[
    ("hostPath", host_path),
    ("gcePersistentDisk", gce_disk),
    ("awsElasticBlockStore", aws_disk),
    ("glusterfs", gluster),
    ("flocker", flocker),
    ("nfs", nfs),
    ("rbd", |at, errors| needs(at, &["monitors", "image"], errors)),
    ("quobyte", quobyte),
    ("cephfs", |at, errors| needs(at, &["monitors"], errors)),
    ("iscsi", iscsi),
    ("cinder", cinder),
    ("fc", fibre_channel),
    ("flexVolume", flex),
    ("azureFile", azure_file),
    ("vsphereVolume", |at, errors| needs(at, &["volumePath"], errors)),
    ("photonPersistentDisk", |at, errors| needs(at, &["pdID"], errors)),
    ("portworxVolume", |at, errors| needs(at, &["volumeID"], errors)),
    ("azureDisk", azure_disk),
    ("scaleIO", |at, errors| needs(at, &["gateway", "system", "volumeName"], errors)),
    ("local", local),
    ("storageos", storage_os),
    ("csi", csi),
];

pub(crate) fn is_source(field: &str) -> bool {
    SOURCES.iter().any(|(source, _)| *source == field)
}

/// Exactly one source. `placed` says whether the volume has a node affinity.
pub(crate) fn validate(spec: &At<'_>, name: &str, placed: bool, errors: &mut Errors) {
    for (index, (kind, rule, at)) in present(spec, SOURCES, errors).into_iter().enumerate() {
        // Upstream lets this one stand beside an earlier source.
        if index > 0 && kind != "flexVolume" {
            errors.forbidden(&at, TWO_SOURCES);
            continue;
        }
        if kind == "iscsi" {
            let portal = at.field("targetPortal");
            errors.need(&portal);
            iscsi_interface(&at, name, &portal.filed_under(&at.field("targetportal")), errors);
        }
        rule(&at, errors);
        match kind {
            "cinder" | "storageos" => secret_needs(&at, "namespace", errors),
            "local" if !placed => errors.required(&spec.field("nodeAffinity"), "Local volume requires node affinity"),
            _ => {}
        }
    }
}

fn secret_needs(source: &At<'_>, field: &str, errors: &mut Errors) {
    let secret = source.field("secretRef");
    if secret.is_set() {
        errors.need(&secret.field(field));
    }
}

fn iscsi(at: &At<'_>, errors: &mut Errors) {
    iscsi_target(at, BAD_ISCSI_NAME, errors);
    secret_needs(at, "name", errors);
    iscsi_initiator(at, BAD_ISCSI_NAME, errors);
}

fn gluster(at: &At<'_>, errors: &mut Errors) {
    needs(at, &["endpoints", "path"], errors);
    let namespace = at.field("endpointsNamespace");
    if !namespace.is_empty() {
        errors.invalid_each(&namespace, names::dns1123_label(namespace.text()));
    } else if namespace.is_set() {
        errors.invalid(&namespace, "if the endpointnamespace is set, it must be a valid namespace name");
    }
}

fn azure_file(at: &At<'_>, errors: &mut Errors) {
    needs(at, &["secretName", "shareName"], errors);
    if at.field("secretNamespace").is_set() {
        errors.need(&at.field("secretNamespace"));
    }
}

fn csi(at: &At<'_>, errors: &mut Errors) {
    csi_driver_name(&at.field("driver"), errors);
    errors.need(&at.field("volumeHandle"));
    let secrets = ["controllerPublish", "controllerExpand", "nodePublish", "nodeExpand"]
        .map(|call| at.field(&format!("{call}SecretRef")));
    for secret in secrets.into_iter().filter(At::is_set) {
        let (name, namespace) = (secret.field("name"), secret.field("namespace"));
        if errors.need(&name) {
            errors.invalid_each(&name, names::dns1123_subdomain(name.text()));
        }
        if errors.need(&namespace) {
            errors.invalid_each(&namespace, names::dns1123_label(namespace.text()));
        }
    }
}

fn local(at: &At<'_>, errors: &mut Errors) {
    if errors.need(&at.field("path")) {
        paths::no_backsteps(&at.field("path"), errors);
    }
}
