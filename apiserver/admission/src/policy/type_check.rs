//! `status.typeChecking`: what would be wrong with a policy's validations if `object` had the types of the kinds that it names.

use std::collections::BTreeMap;

use quorate_api::object::Object;
use quorate_api::schema::{self, FieldType};
use quorate_apiserver_registry::admission_registration::language::{self, Language};
use quorate_apiserver_registry::display::field;
use quorate_apiserver_registry::{Registry, Row};
use quorate_cel::{CompileError, Shape, Type};
use serde_json::{Value as Json, json};

use super::{items, kind_shown, spec};

const KINDS_MAX: usize = 10;
/// So that the status can be stored, whatever the policy says.
const WARNINGS_BYTES_MAX: usize = 256 * 1024;

pub fn warnings(policy: &Object, registry: &Registry) -> Vec<Json> {
    let spec = spec(policy);
    let mut base = language::environment().composition();
    if let Some(kind) = spec.get("paramKind") {
        let row = registry.by_kind(field(kind, "apiVersion"), field(kind, "kind"));
        base = base.variable("params", row.map_or_else(Shape::any, |row| shape(row)));
    }
    let mut languages = Vec::new();
    for (kind, row) in named_kinds(spec, registry).into_iter().take(KINDS_MAX) {
        let shape = shape(row);
        let mut language =
            Language::new(base.clone().variable("object", shape.clone()).variable("oldObject", shape), false);
        language.declare_all(&spec["variables"]);
        languages.push((kind, language));
    }
    let (mut warnings, mut bytes) = (Vec::new(), 0);
    for (index, validation) in items(&spec["validations"]).iter().enumerate() {
        for name in ["expression", "messageExpression"] {
            let faults = languages.iter().filter_map(|(kind, language)| {
                match language.general.compile(validation[name].as_str()?) {
                    Err(CompileError::Check(report)) => Some(format!("{kind}: {report}\n")),
                    _ => None,
                }
            });
            let warning = faults.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() && bytes + warning.len() <= WARNINGS_BYTES_MAX {
                bytes += warning.len();
                warnings.push(json!({"fieldRef": format!("spec.validations[{index}].{name}"), "warning": warning}));
            }
        }
    }
    warnings
}

/// Wildcards and subresources name none.
fn named_kinds<'a>(spec: &Json, registry: &'a Registry) -> BTreeMap<String, &'a Row> {
    let is_named = |row: &Row| {
        let names =
            [("apiGroups", &row.resource.group), ("apiVersions", &row.version), ("resources", &row.resource.plural)];
        let mut rules = items(&spec["matchConstraints"]["resourceRules"]).iter();
        rules.any(|rule| names.iter().all(|&(list, name)| items(&rule[list]).iter().any(|given| given == name)))
    };
    let rows = registry.rows().iter().chain(registry.custom_rows()).filter(|row| is_named(row));
    rows.map(|row| (kind_shown(&row.api_version, &row.gvk().kind), &**row)).collect()
}

fn shape(row: &Row) -> Shape {
    let Some(custom) = &row.custom else {
        return schema::for_gvk(&row.gvk()).map_or_else(Shape::any, |of| built_in(of, &mut Vec::new()));
    };
    let source = custom.source();
    let (Some(own), Some(properties)) = (Shape::of_schema(&source, false), source["properties"].as_object()) else {
        return Shape::any();
    };
    let mut fields: BTreeMap<_, _> =
        properties.keys().filter_map(|name| Some((name.as_str(), own.property(name)?.clone()))).collect();
    let metadata = schema::for_version_kind("v1", "Namespace").and_then(|any| any.field("metadata")?.message());
    fields.insert("metadata", metadata.map_or_else(Shape::any, |of| built_in(of, &mut Vec::new())));
    fields.extend(type_fields());
    Shape::object(&row.gvk().kind, &Vec::from_iter(fields))
}

fn type_fields() -> [(&'static str, Shape); 2] {
    [("apiVersion", Shape::string()), ("kind", Shape::string())]
}

/// `within` names the types around this one: a schema contains schemas.
fn built_in(of: &'static schema::Type, within: &mut Vec<&'static str>) -> Shape {
    within.push(of.name);
    let mut fields = if of.has_type_meta { type_fields().to_vec() } else { Vec::new() };
    for field in &of.fields {
        let one = match field.of {
            FieldType::String | FieldType::Duration => Shape::string(),
            FieldType::Bool => Shape::bool(),
            FieldType::Int32 | FieldType::Int64 => Shape::int(),
            FieldType::Double => Shape::double(),
            FieldType::Bytes => Shape::of(Type::Bytes),
            FieldType::Time | FieldType::MicroTime => Shape::of(Type::Timestamp),
            FieldType::Message(inner) if !within.contains(&inner.get().name) => built_in(inner.get(), within),
            _ => Shape::any(),
        };
        let shape = match field.shape {
            schema::Shape::One => one,
            schema::Shape::List => Shape::list(one),
            schema::Shape::Map => Shape::map(one),
        };
        fields.push((field.name, shape));
    }
    within.pop();
    Shape::object(of.name, &fields)
}
