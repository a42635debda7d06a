//! What `kubectl explain` says of types and fields: the texts of the k8s-openapi dependency.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::kinds::{self, Documentation};
use schemars::SchemaGenerator;
use serde_json::{Map, Value};

/// The types that are no kinds of the registry, or not their stored version.
const OTHER_TYPES: &[Documentation] = &[
    Documentation::of::<k8s_openapi::api::core::v1::Binding>(),
    Documentation::of::<k8s_openapi::api::authentication::v1::SelfSubjectReview>(),
    Documentation::of::<k8s_openapi::api::authentication::v1::TokenReview>(),
    Documentation::of::<k8s_openapi::api::authorization::v1::LocalSubjectAccessReview>(),
    Documentation::of::<k8s_openapi::api::authorization::v1::SelfSubjectAccessReview>(),
    Documentation::of::<k8s_openapi::api::authorization::v1::SelfSubjectRulesReview>(),
    Documentation::of::<k8s_openapi::api::authorization::v1::SubjectAccessReview>(),
    Documentation::of::<k8s_openapi::api::autoscaling::v1::HorizontalPodAutoscaler>(),
    Documentation::of::<k8s_openapi::api::policy::v1::Eviction>(),
    Documentation::of::<k8s_openapi::api::autoscaling::v1::Scale>(),
    Documentation::of::<k8s_openapi::api::authentication::v1::TokenRequest>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::Status>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::Patch>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroup>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroupList>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::apis::meta::v1::APIVersions>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::runtime::RawExtension>(),
    Documentation::of::<k8s_openapi::apimachinery::pkg::version::Info>(),
];

/// By schema name.
static TYPES: LazyLock<BTreeMap<String, Documentation>> = LazyLock::new(|| {
    let all = kinds::documentation().chain(OTHER_TYPES.iter().copied());
    all.map(|source| ((source.schema_name)().into_owned(), source)).collect()
});

/// Of the fields of lists, which the dependency has as one generic type.
const LIST_FIELDS: [(&str, &str); 4] = [
    ("apiVersion", "The group and version of the list."),
    ("items", "The objects of the list."),
    ("kind", "The kind of the list."),
    ("metadata", "The version that the list shows, and where it goes on."),
];

pub(super) struct Descriptions<'a> {
    schemas: Map<String, Value>,
    rows: &'a [&'a Row],
}

impl<'a> Descriptions<'a> {
    /// For the schemas of these names, which serve these rows.
    pub(super) fn of<'n>(names: impl Iterator<Item = &'n String>, rows: &'a [&'a Row]) -> Self {
        let mut generator = SchemaGenerator::default();
        let stored = rows.iter().filter_map(|row| TYPES.get(&row.storage_message));
        for source in names.filter_map(|name| TYPES.get(name)).chain(stored) {
            (source.register)(&mut generator);
        }
        Self { schemas: generator.take_definitions(false), rows }
    }

    pub(super) fn add_to(&self, name: &str, schema: &mut Value) {
        if let Some(source) = self.find(name) {
            describe(schema, &source["description"]);
            for (field, property) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
                describe(property, &source["properties"][field]["description"]);
            }
        } else if name.ends_with(".WatchEvent") {
            schema["description"] = "One change that a watch tells.".into();
            schema["properties"]["object"]["description"] = "The object's last state; of an ERROR, a Status.".into();
        } else if let Some(row) = self.rows.iter().find(|row| name.strip_suffix("List") == Some(&row.message)) {
            schema["description"] = format!("A list of {}.", row.resource.plural).into();
            for (field, text) in LIST_FIELDS {
                schema["properties"][field]["description"] = text.into();
            }
        }
    }

    /// A type of a removed version is explained by its namesake in the version that is stored.
    fn find(&self, name: &str) -> Option<&Value> {
        let package = |name: &'a str| name.rsplit_once('.').map(|(package, _)| package);
        let (own, short) = name.rsplit_once('.')?;
        let mut related = self.rows.iter().filter(|row| package(&row.message) == Some(own));
        let namesake = |row: &&'a Row| self.schemas.get(&format!("{}.{short}", package(&row.storage_message)?));
        self.schemas.get(name).or_else(|| related.find_map(namesake))
    }
}

fn describe(schema: &mut Value, description: &Value) {
    if description.is_string() {
        schema["description"] = description.clone();
    }
}
