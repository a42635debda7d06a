//! All that is known of each built-in kind. A kind is one entry in the `KINDS` of its group's module.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use k8s_openapi::Resource;
use quorate_api::field::FieldError;
use quorate_api::object::Object;
use schemars::{JsonSchema, SchemaGenerator};

use super::core::{self, event};
use super::declared::Fields;
use super::strategy::{Conversion, Strategy};
use super::{
    admission_registration, api_service, apps, autoscaling, batch, certificates, coordination, devices, discovery,
    extensions, flow_control, legacy, networking, node, policy, rbac, scheduling, storage, storage_migration,
};

/// What an update through a subresource must keep to.
pub type DoorRules = fn(new: &Object, old: &Object) -> Vec<FieldError>;

/// Searched for each write, so the groups that are written most come first.
const GROUPS: &[&[Kind]] = &[
    core::KINDS,
    apps::KINDS,
    coordination::KINDS,
    discovery::KINDS,
    batch::KINDS,
    admission_registration::KINDS,
    api_service::KINDS,
    autoscaling::KINDS,
    certificates::KINDS,
    devices::KINDS,
    extensions::KINDS,
    flow_control::KINDS,
    networking::KINDS,
    node::KINDS,
    policy::KINDS,
    rbac::KINDS,
    scheduling::KINDS,
    storage::KINDS,
    storage_migration::KINDS,
];

/// A built-in kind with a strategy of its own, which is the same for all its versions.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) group: &'static str,
    pub(crate) name: &'static str,
    plural: &'static str,
    /// The stored version.
    api_version: &'static str,
    strategy: &'static Strategy,
    declared: Fields,
    pub(crate) gated: &'static [&'static str],
    pub(crate) pod_spec: Option<&'static str>,
    documentation: Documentation,
}

impl Kind {
    /// `T` is the kind's stored version. It gives the names, and the texts of `kubectl explain`.
    pub(crate) const fn of<T: Resource + JsonSchema>(strategy: &'static Strategy) -> Self {
        Self {
            group: T::GROUP,
            name: T::KIND,
            plural: T::URL_PATH_SEGMENT,
            api_version: T::API_VERSION,
            strategy,
            declared: &[],
            gated: &[],
            pod_spec: None,
            documentation: Documentation::of::<T>(),
        }
    }

    /// The rules that upstream declares on its fields. Gated fields have none.
    pub(crate) const fn declared(self, declared: Fields) -> Self {
        Self { declared, ..self }
    }

    /// The fields outside its pod spec whose feature gate is off, as paths of [`crate::gated`].
    pub(crate) const fn gated(self, gated: &'static [&'static str]) -> Self {
        Self { gated, ..self }
    }

    /// Where it holds a pod spec.
    pub(crate) const fn pod_spec(self, path: &'static str) -> Self {
        Self { pod_spec: Some(path), ..self }
    }
}

/// The source of the descriptions of a type and its fields.
#[derive(Clone, Copy, Debug)]
pub struct Documentation {
    pub schema_name: fn() -> Cow<'static, str>,
    /// Adds the type, and all that it refers to.
    pub register: fn(&mut SchemaGenerator),
}

impl Documentation {
    pub const fn of<T: JsonSchema>() -> Self {
        Self { schema_name: T::schema_name, register: |generator| drop(generator.subschema_for::<T>()) }
    }
}

pub(crate) fn all() -> impl Iterator<Item = &'static Kind> {
    GROUPS.iter().copied().flatten()
}

pub(crate) fn find(group: &str, name: &str) -> Option<&'static Kind> {
    all().find(|kind| kind.name == name && kind.group == group)
}

/// The strategy of a built-in resource.
pub(crate) fn strategy(group: &str, plural: &str) -> &'static Strategy {
    all().find(|kind| kind.plural == plural && kind.group == group).map_or(&Strategy::DEFAULT, |kind| kind.strategy)
}

pub(crate) fn declared(api_version: &str, name: &str) -> Fields {
    all().find(|kind| kind.name == name && kind.api_version == api_version).map_or(&[], |kind| kind.declared)
}

/// The path of a kind's pod spec, such as `spec/template/spec`.
pub fn pod_spec(group: &str, name: &str) -> Option<&'static str> {
    find(group, name)?.pod_spec
}

pub fn documentation() -> impl Iterator<Item = Documentation> {
    all().map(|kind| kind.documentation)
}

/// How one served version maps to the stored form; `None` where their fields are the same.
pub(crate) fn conversion(group: &str, version: &str, plural: &str) -> Option<&'static Conversion> {
    match (group, version, plural) {
        ("events.k8s.io", _, "events") => Some(&event::CONVERSION),
        ("autoscaling", "v1", "horizontalpodautoscalers") => Some(&autoscaling::horizontal_pod_autoscaler::CONVERSION),
        _ => legacy::conversion(group, version, plural),
    }
}

/// Validation of updates through subresources that let part of an object through.
const DOOR_RULES: &[(&str, &str, &str, DoorRules)] = &[
    ("certificates.k8s.io", "certificatesigningrequests", "approval", certificates::signing_request::validate_approval),
    ("", "namespaces", "finalize", core::namespace::validate_finalize),
    ("", "pods", "ephemeralcontainers", core::pod::validate_ephemeral_containers),
    ("", "pods", "resize", core::pod::validate_resize),
];

pub fn door_rules(group: &str, plural: &str, subresource: &str) -> Option<DoorRules> {
    let found = DOOR_RULES.iter().find(|(own, name, part, _)| (*own, *name, *part) == (group, plural, subresource));
    found.map(|(_, _, _, rules)| *rules)
}
