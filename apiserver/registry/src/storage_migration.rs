//! StorageVersionMigration: the wish that all objects of a resource be stored anew.

use k8s_openapi::api::storagemigration::v1;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use quorate_api::validate as names;
use serde_json::Value;

use super::display::{NAME, field, items_at, name, text, text_at};
use super::keep::keep_metadata;
use super::naming::in_one;
use super::rules::{At, Errors, IMMUTABLE};
use super::strategy::{Column, Strategy};
use crate::kinds::Kind;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v1::StorageVersionMigration>(&STRATEGY)];

const SUCCEEDED: &str = "Succeeded";
const FAILED: &str = "Failed";
const RUNNING: &str = "Running";

pub(crate) static STRATEGY: Strategy = Strategy {
    rechecks_prefix: true,
    allow_unconditional_update: false,
    validate_create: |migration| {
        let mut errors = Errors::default();
        let resource = At::top(migration, "spec").field("resource");
        let (group, plural) = (resource.field("group"), resource.field("resource"));
        if plural.is_empty() {
            errors.required(&plural, "resource is required to be set");
        } else {
            in_one(&plural, plural.text(), names::dns1035_label, &mut errors);
        }
        if !group.is_empty() {
            in_one(&group, group.text(), names::dns1123_subdomain, &mut errors);
        }
        errors.into_vec()
    },
    validate_update: |new, old| {
        let mut errors = Errors::default();
        errors.extend((STRATEGY.validate_create)(new));
        errors.immutable_as(
            &At::top(new, "spec"),
            &At::top(old, "spec"),
            "storagemigration.StorageVersionMigrationSpec",
        );
        errors.into_vec()
    },
    prepare_status: keep_metadata,
    validate_status,
    columns: &[
        Column { format: "", ..NAME },
        text("Resource", "Whose objects are stored anew."),
        text("Status", "How far it has come."),
    ],
    cells: |migration, _now| {
        let resource = field(migration.get("/spec/resource").unwrap_or(&Value::Null), "resource");
        let group = text_at(migration, "/spec/resource/group");
        let full = if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") };
        let mut kinds = items_at(migration, "/status/conditions").iter().map(|condition| field(condition, "type"));
        let state = kinds.rfind(|kind| [SUCCEEDED, FAILED, RUNNING].contains(kind) && is_true(migration, kind));
        vec![name(migration), Value::from(full), Value::from(state.unwrap_or("Unknown"))]
    },
    ..Strategy::DEFAULT
};

fn is_true(migration: &Object, kind: &str) -> bool {
    items_at(migration, "/status/conditions")
        .iter()
        .any(|condition| field(condition, "type") == kind && field(condition, "status") == "True")
}

/// It ends once, and in one way.
fn validate_status(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (status, before) = (At::top(new, "status"), At::top(old, "status"));
    let (version, conditions) = (status.field("resourceVersion"), status.field("conditions"));
    if version.text().starts_with('0') || !version.text().bytes().all(|byte| byte.is_ascii_digit()) {
        errors.invalid(&version, format!("resource version is not well formed: {}", version.text()));
    }
    super::conditions::validate(&conditions, &mut errors);
    let earlier = before.field("resourceVersion");
    if !earlier.is_empty() && earlier.text() != version.text() {
        errors.invalid_value(&version, version.text(), IMMUTABLE);
    }
    let (succeeded, failed) = (is_true(new, SUCCEEDED), is_true(new, FAILED));
    for (wrong, why) in [
        (succeeded && failed, "Both success and failed conditions cannot be true at the same time"),
        (!succeeded && is_true(old, SUCCEEDED), "Success condition cannot be set to false once it is true"),
        (!failed && is_true(old, FAILED), "Failed condition cannot be set to false once it is true"),
    ] {
        if wrong {
            errors.invalid_as(&conditions, "[]meta.Condition", why);
        }
    }
    errors.into_vec()
}
