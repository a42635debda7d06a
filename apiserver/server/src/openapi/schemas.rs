//! The schemas of a document, from the same table by which bodies are read and merged.

use quorate_api::name::Gvk;
use quorate_api::schema::{self, Field, FieldType, ListKind, Presence, Shape, Type};
use quorate_apiserver_registry::Row;
use serde_json::{Map, Value, json};

use super::Dialect;
use super::descriptions::Descriptions;

pub(super) const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.";
pub(super) const VERSION_INFO: &str = "io.k8s.apimachinery.pkg.version.Info";
pub(super) const KINDS: &str = "x-kubernetes-group-version-kind";

/// Those of these names, and what they refer to.
pub(super) fn of(dialect: Dialect, names: &[String], rows: &[&Row]) -> Map<String, Value> {
    let mut schemas = Schemas { dialect, rows, made: Map::new() };
    for name in names {
        match schema::named(name) {
            Some(of) => schemas.message(of),
            None if name == VERSION_INFO => schemas.define(name, version_info()),
            None => schemas.define(name, json!({"type": "object"})),
        };
    }
    let mut made = schemas.made;
    // An old name of a kind shares the schema of a newer one.
    for row in rows {
        let (mark, kinds) = (kind_mark(&row.gvk()), made.get_mut(&row.message).and_then(|of| of.get_mut(KINDS)));
        if let Some(kinds) = kinds.and_then(Value::as_array_mut).filter(|kinds| !kinds.contains(&mark)) {
            kinds.push(mark);
        }
    }
    let descriptions = Descriptions::of(made.keys(), rows);
    for (name, schema) in &mut made {
        descriptions.add_to(name, schema);
        let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
        for property in properties.into_iter().flatten().filter_map(|(_, property)| property.as_object_mut()) {
            match dialect {
                // Older clients refuse a default beside a reference, so upstream's v2 has none at all.
                Dialect::V2 => drop(property.remove("default")),
                Dialect::V3 => wrap_reference(property),
            }
        }
    }
    made
}

pub(super) fn kind_mark(kind: &Gvk) -> Value {
    json!({"group": kind.group, "version": kind.version, "kind": kind.kind})
}

struct Schemas<'a> {
    rows: &'a [&'a Row],
    dialect: Dialect,
    made: Map<String, Value>,
}

impl Schemas<'_> {
    /// Returns a reference to it.
    fn define(&mut self, name: &str, schema: Value) -> Value {
        self.made.insert(name.to_owned(), schema);
        self.dialect.reference(name)
    }

    /// Returns a reference to it.
    fn message(&mut self, of: &'static Type) -> Value {
        if self.made.contains_key(of.name) {
            return self.dialect.reference(of.name);
        }
        // A type may contain itself.
        self.made.insert(of.name.to_owned(), Value::Null);
        let mut schema = json!({"type": "object"});
        for field in &of.fields {
            schema["properties"][field.name] = self.property(of, field);
        }
        if of.has_type_meta {
            schema["properties"]["apiVersion"] = json!({"type": "string"});
            schema["properties"]["kind"] = json!({"type": "string"});
        }
        if of.has_type_meta || of.short_name() == "WatchEvent" {
            let mut kinds = kinds(of);
            // Of the kinds that every version has, a document of v3 names its own and the core group's.
            if self.dialect == Dialect::V3 && of.name.starts_with(META) {
                kinds.retain(|kind| {
                    kind.group.is_empty() || self.rows.iter().any(|row| row.api_version == kind.api_version())
                });
            }
            schema[KINDS] = kinds.iter().map(kind_mark).collect();
        }
        if of.atomic {
            schema["x-kubernetes-map-type"] = "atomic".into();
        }
        if let Some(constraints) = of.constraints() {
            if !constraints.required.is_empty() {
                schema["required"] = json!(constraints.required);
            }
            if let Some(unions) = constraints.unions.and_then(|json| json.parse().ok()) {
                schema["x-kubernetes-unions"] = unions;
            }
        }
        self.define(of.name, schema)
    }

    fn property(&mut self, of: &Type, field: &Field) -> Value {
        let mut element = self.element(of, field.of);
        if let Some(values) = of.constraints().and_then(|constraints| constraints.enums.get(field.name)) {
            element["enum"] = json!(values);
        }
        let mut property = match field.shape {
            Shape::List => json!({"type": "array", "items": element}),
            Shape::Map => json!({"type": "object", "additionalProperties": element}),
            Shape::One => element,
        };
        mark_merging(field, &mut property);
        if let Some(default) = default(field) {
            property["default"] = default;
        }
        property
    }

    fn element(&mut self, owner: &Type, of: FieldType) -> Value {
        let formatted = |kind, format| json!({"type": kind, "format": format});
        let either = |one, other| match self.dialect {
            Dialect::V2 => json!({"type": "string"}),
            Dialect::V3 => json!({"oneOf": [{"type": one}, {"type": other}]}),
        };
        let own = owner.name.trim_end_matches(owner.short_name());
        let (package, name, schema) = match of {
            FieldType::String | FieldType::Duration => return json!({"type": "string"}),
            FieldType::Bool => return json!({"type": "boolean"}),
            FieldType::Int32 => return formatted("integer", "int32"),
            FieldType::Int64 => return formatted("integer", "int64"),
            FieldType::Double => return formatted("number", "double"),
            FieldType::Bytes => return formatted("string", "byte"),
            FieldType::Strings => return json!({"type": "array", "items": {"type": "string"}}),
            FieldType::Message(of) => return self.message(of.get()),
            FieldType::Quantity => ("io.k8s.apimachinery.pkg.api.resource.", "Quantity", either("string", "number")),
            FieldType::IntOrString => {
                let mut schema = either("integer", "string");
                schema["format"] = "int-or-string".into();
                ("io.k8s.apimachinery.pkg.util.intstr.", "IntOrString", schema)
            }
            FieldType::Time => (META, "Time", formatted("string", "date-time")),
            FieldType::MicroTime => (META, "MicroTime", formatted("string", "date-time")),
            FieldType::Object => ("io.k8s.apimachinery.pkg.runtime.", "RawExtension", json!({"type": "object"})),
            FieldType::Raw if own == META => (META, "FieldsV1", json!({"type": "object"})),
            FieldType::Raw => (own, "JSON", json!({})),
            FieldType::SchemaOrArray(_) => (own, "JSONSchemaPropsOrArray", json!({})),
            FieldType::SchemaOrBool(_) => (own, "JSONSchemaPropsOrBool", json!({})),
            FieldType::SchemaOrStrings(_) => (own, "JSONSchemaPropsOrStringArray", json!({})),
        };
        self.define(&format!("{package}{name}"), schema)
    }
}

/// Every kind that is read by this type. The machinery's own groups are no part of what is served.
fn kinds(of: &'static Type) -> Vec<Gvk> {
    let reads =
        |version: &&str| schema::for_version_kind(version, of.short_name()).is_some_and(|found| found.name == of.name);
    let all = schema::types()
        .api_versions()
        .filter(reads)
        .filter_map(|version| Gvk::from_type_fields(version, of.short_name()).ok());
    let mut kinds: Vec<Gvk> =
        all.filter(|kind| !matches!(&*kind.group, "meta.k8s.io" | "apidiscovery.k8s.io")).collect();
    // Upstream has forgotten this version.
    kinds.retain(|kind| !of.name.starts_with(META) || kind.api_version() != "autoscaling/v2beta1");
    kinds.sort();
    kinds
}

/// What is declared, else the zero that Go prints for a field that was left out.
fn default(field: &Field) -> Option<Value> {
    match (field.default, field.presence, field.shape, field.of) {
        (Some(json), ..) => json.parse().ok(),
        (_, Presence::Pointer, ..) | (_, _, Shape::List | Shape::Map, _) => None,
        (.., FieldType::Message(_)) => Some(json!({})),
        (_, Presence::Always, _, FieldType::String) => Some("".into()),
        (_, Presence::Always, _, FieldType::Bool) => Some(false.into()),
        (_, Presence::Always, _, FieldType::Int32 | FieldType::Int64 | FieldType::Double) => Some(0.into()),
        _ => None,
    }
}

fn mark_merging(field: &Field, property: &mut Value) {
    let is_list = field.shape == Shape::List || (field.shape, field.of) == (Shape::One, FieldType::Bytes);
    let word = if is_list { "x-kubernetes-list-type" } else { "x-kubernetes-map-type" };
    match field.list {
        ListKind::Unset => {}
        ListKind::Atomic => property[word] = "atomic".into(),
        ListKind::Granular => property[word] = "granular".into(),
        ListKind::Set => property[word] = "set".into(),
        ListKind::Map(keys) => (property[word], property["x-kubernetes-list-map-keys"]) = ("map".into(), json!(keys)),
    }
    let patch = &field.patch;
    let strategies = [(patch.merge, "merge"), (patch.replace, "replace"), (patch.retain_keys, "retainKeys")];
    let strategies: Vec<&str> = strategies.iter().filter(|(set, _)| *set).map(|(_, name)| *name).collect();
    if !strategies.is_empty() {
        property["x-kubernetes-patch-strategy"] = strategies.join(",").into();
    }
    if let Some(key) = patch.merge_key {
        property["x-kubernetes-patch-merge-key"] = key.into();
    }
}

/// In v3 nothing counts that stands beside a reference.
pub(super) fn wrap_reference(property: &mut Map<String, Value>) {
    if property.len() > 1
        && let Some(reference) = property.remove("$ref")
    {
        property.insert("allOf".to_owned(), json!([{"$ref": reference}]));
    }
}

/// The answer of `/version`, which is no message of the API.
fn version_info() -> Value {
    let required =
        ["major", "minor", "gitVersion", "gitCommit", "gitTreeState", "buildDate", "goVersion", "compiler", "platform"];
    let optional = ["emulationMajor", "emulationMinor", "minCompatibilityMajor", "minCompatibilityMinor"];
    let always = required.map(|name| (name, json!({"type": "string", "default": ""})));
    let properties: Value = always.into_iter().chain(optional.map(|name| (name, json!({"type": "string"})))).collect();
    json!({"type": "object", "required": required, "properties": properties})
}
