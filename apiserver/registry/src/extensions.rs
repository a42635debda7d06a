//! CustomResourceDefinition, as an object.

mod definition;
mod merging;
mod schema;
mod structural;
mod versions;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1;
use quorate_api::object::Object;
use serde_json::{Value, json};

use super::defaulting::{default_text, default_value, ensure, set, with};
use super::display::{
    CREATED_AT_COLUMNS, NAME, boolean, field, has_true_condition, items_at, name, text, text_at, wide,
};
use super::lists::{name_of, texts};
use super::rules::{At, Errors};
use super::strategy::{Generation, Strategy};
use super::webhook_client;
use crate::custom::lifecycle;
use crate::kinds::Kind;
pub(crate) use definition::has_roots;

pub(crate) const KINDS: &[Kind] = &[Kind::of::<v1::CustomResourceDefinition>(&STRATEGY)];

pub(crate) static STRATEGY: Strategy = Strategy {
    default,
    prepare_create: note_storage_version,
    prepare_update: |new, _| note_storage_version(new),
    validate_create: |new| definition::validate(new, None),
    validate_update: |new, old| definition::validate(new, Some(old)),
    // The name depends on the spec.
    validate_name: |_, _| Vec::new(),
    validate_status: |new, _| {
        let mut errors = Errors::default();
        definition::resource_names(&At::top(new, "status").field("acceptedNames"), &mut errors);
        errors.into_vec()
    },
    warnings: |new, old| {
        let known: BTreeSet<String> = old.into_iter().flat_map(schema::warnings).collect();
        schema::warnings(new).into_iter().filter(|warning| !known.contains(warning)).collect()
    },
    compiles: true,
    subresources_have_tables: false,
    columns: &[
        NAME,
        text("Scope", "Whether its objects are in namespaces."),
        text("Versions", "The versions that are served."),
        CREATED_AT_COLUMNS[1],
        wide(text("Group", "The API group.")),
        wide(text("Kind", "The kind of its objects.")),
        wide(text("ShortNames", "Other names of the resource.")),
        wide(boolean("Established", "Whether the resource is served.")),
    ],
    cells,
    begin_deletion: Some(lifecycle::begin_deletion),
    guards: Some(lifecycle::write_terms),
    guards_only_read: true,
    generation: Generation::OnSpecChange,
    allow_unconditional_update: false,
    ..Strategy::DEFAULT
};

fn default(definition: &mut Object) {
    let spec = ensure(definition.as_map_mut(), "spec");
    with(spec, "names", |names| {
        let kind = field(names, "kind").to_owned();
        if !kind.is_empty() {
            default_text(names, "singular", &kind.to_lowercase());
            default_text(names, "listKind", &format!("{kind}List"));
        }
    });
    default_value(spec, "conversion", json!({"strategy": "None"}));
    if let Some(client) = spec.pointer_mut("/conversion/webhook/clientConfig") {
        webhook_client::default(client);
    }
    if items_at(definition, "/status/storedVersions").is_empty() {
        note_storage_version(definition);
    }
}

fn note_storage_version(definition: &mut Object) {
    let mut stored = items_at(definition, "/status/storedVersions").to_vec();
    let current = items_at(definition, "/spec/versions").iter().find(|version| version["storage"] == true);
    if let Some(name) = current.map(|version| Value::from(field(version, "name"))).filter(|name| !stored.contains(name))
    {
        stored.push(name);
        set(ensure(definition.as_map_mut(), "status"), "storedVersions", stored);
    }
}

fn is_established(definition: &Object) -> bool {
    has_true_condition(definition, "/status/conditions", "Established")
}

fn cells(definition: &Object, _now: Timestamp) -> Vec<Value> {
    let spec = At::top(definition, "spec");
    let served = spec.field("versions").items().filter(|version| version.field("served").truth());
    let mut versions: Vec<String> = served
        .map(|version| {
            format!("{}{}", name_of(&version), if version.field("storage").truth() { "(storage)" } else { "" })
        })
        .collect();
    versions.sort();
    let cell = |pointer| Value::from(text_at(definition, pointer));
    vec![
        name(definition),
        cell("/spec/scope"),
        versions.join(",").into(),
        cell("/metadata/creationTimestamp"),
        cell("/spec/group"),
        cell("/spec/names/kind"),
        texts(&spec.field("names").field("shortNames")).collect::<Vec<_>>().join(",").into(),
        is_established(definition).into(),
    ]
}
