//! The annotations that named seccomp and AppArmor profiles before there were fields for them.

use std::collections::BTreeSet;

use quorate_api::object::Object;
use quorate_api::quote::quote;
use serde_json::{Value, json};

use super::super::super::defaulting::{each, ensure, set, text};
use super::super::super::rules::{At, Errors};
use super::security::MAX_APP_ARMOR_PATH;
use super::windows::is_windows;
use super::{all_containers, paths};

pub(super) const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
pub(super) const SECCOMP_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
pub(crate) const APP_ARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
pub(super) const USE_APP_ARMOR_FIELD: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";

/// The field that an AppArmor annotation stands for.
pub(super) fn app_armor(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        _ => annotation.strip_prefix("localhost/").map(|path| json!({"type": "Localhost", "localhostProfile": path})),
    }
}

fn seccomp(annotation: &str) -> Option<Value> {
    app_armor(if annotation == "docker/default" { "runtime/default" } else { annotation })
}

pub(super) fn validate(annotations: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let of_pod = annotations.entries().filter(|(key, _)| *key == POD_SECCOMP);
    for (key, value) in of_pod.chain(annotations.entries().filter(|(key, _)| key.starts_with(SECCOMP_PREFIX))) {
        let at = annotations.field(key);
        match seccomp(value.text()) {
            Some(field) => paths::descending(&At::with_path(field.get("localhostProfile"), at.path().clone()), errors),
            None => errors.invalid(&at, "must be a valid seccomp profile"),
        }
    }
    let mut containers: Option<BTreeSet<&str>> = None;
    for (key, at) in annotations.entries() {
        let Some(container) = key.strip_prefix(APP_ARMOR_PREFIX) else { continue };
        let known =
            containers.get_or_insert_with(|| all_containers(spec).map(|one| one.field("name").text()).collect());
        if !known.contains(container) {
            errors.invalid_value(&at, container, "container not found");
        }
        if !at.is_empty() && app_armor(at.text()).is_none() {
            errors.invalid(&at, format!("invalid AppArmor profile name: {}", quote(at.text())));
        }
    }
}

/// Where there is both an annotation and a field, they say the same.
pub(crate) fn match_fields(annotations: &At<'_>, spec: &At<'_>, errors: &mut Errors) {
    let names_profile =
        |key: &str| key == POD_SECCOMP || key.starts_with(SECCOMP_PREFIX) || key.starts_with(APP_ARMOR_PREFIX);
    if !annotations.entries().any(|(key, _)| names_profile(key)) {
        return;
    }
    let about =
        |prefix: &str, container: &At<'_>| annotations.key(&format!("{prefix}{}", container.field("name").text()));
    let of_containers = all_containers(spec).map(|container| (about(SECCOMP_PREFIX, &container), container));
    for (annotation, owner) in std::iter::once((annotations.key(POD_SECCOMP), spec.clone())).chain(of_containers) {
        if annotation.is_set() {
            same(
                "seccomp",
                seccomp(annotation.text()),
                &owner.field("securityContext").field("seccompProfile"),
                errors,
            );
        }
    }
    for container in all_containers(spec).filter(|_| !is_windows(spec)) {
        let annotation = about(APP_ARMOR_PREFIX, &container);
        let [own, pods] = [&container, spec].map(|owner| owner.field("securityContext").field("appArmorProfile"));
        if annotation.is_set() {
            let effective = if own.is_set() { own } else { pods.filed_under(&own) };
            same("apparmor", app_armor(annotation.text()), &effective, errors);
        }
    }
}

fn same(module: &str, annotated: Option<Value>, field: &At<'_>, errors: &mut Errors) {
    let annotated = annotated.unwrap_or_default();
    let parts: &[(&str, &str)] = match field.field("type").text() {
        "Localhost" => &[("type", "type"), ("localhostProfile", "profile")],
        "RuntimeDefault" | "Unconfined" => &[("type", "type")],
        _ => &[],
    };
    if let Some((part, word)) = parts.iter().find(|(part, _)| field.field(part).value() != annotated.get(part)) {
        errors.forbidden(&field.field(part), format!("{module} {word} in annotation and field must match"));
    }
}

/// Gives the containers of a new pod the profiles that only annotations name. Answers the warnings.
pub fn adopt_app_armor(pod: &mut Object) -> Vec<String> {
    let mut warnings = Vec::new();
    let annotated = pod.annotations().iter().any(|(key, _)| key.starts_with(APP_ARMOR_PREFIX));
    if !annotated || is_windows(&At::top(pod, "spec")) {
        return warnings;
    }
    let annotations = pod.get("/metadata/annotations").cloned().unwrap_or_default();
    let pods = pod.get("/spec/securityContext/appArmorProfile").cloned();
    let usable = |path: &str| path.trim() == path && (1..=MAX_APP_ARMOR_PATH).contains(&path.len());
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        each(ensure(pod.as_map_mut(), "spec"), list, |container| {
            let key = format!("{APP_ARMOR_PREFIX}{}", text(container, "name"));
            let Some(annotation) = annotations[&key].as_str() else { return };
            let field = app_armor(annotation).filter(|field| field["localhostProfile"].as_str().is_none_or(usable));
            if container["securityContext"]["appArmorProfile"].is_object() || (field.is_some() && field == pods) {
                return;
            }
            warnings.push(format!("metadata.annotations[{key}]: {USE_APP_ARMOR_FIELD}"));
            if let (Some(field), Some(container)) = (field, container.as_object_mut()) {
                set(ensure(container, "securityContext"), "appArmorProfile", field);
            }
        });
    }
    warnings
}
