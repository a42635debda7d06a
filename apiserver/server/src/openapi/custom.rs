//! The schemas of a custom resource and its list, as they are published.

use std::sync::{Arc, LazyLock};

use quorate_apiserver_registry::Row;
use quorate_apiserver_registry::custom::Custom;
use serde_json::{Map, Value, json};

use super::Dialect;
use super::schemas::{self, KINDS, META, kind_mark, wrap_reference};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const SCALE: &str = "io.k8s.api.autoscaling.v1.Scale";

/// Lends its type fields and metadata to objects, with their descriptions, as a Status does to lists.
const OBJECT: &str = "io.k8s.api.core.v1.ConfigMap";

static LENDERS: LazyLock<Map<String, Value>> =
    LazyLock::new(|| schemas::of(Dialect::V2, &[OBJECT.to_owned(), format!("{META}Status")], &[]));

/// The built-in schemas that the pieces of these rows refer to.
pub(super) fn borrowed(rows: &[Arc<Row>]) -> Vec<String> {
    let has_scale = rows.iter().filter_map(|row| row.custom.as_ref()).any(|custom| custom.spec.scale.is_some());
    let always = ["DeleteOptions", "ObjectMeta", "Patch", "Status"].iter().filter(|_| !rows.is_empty());
    always.map(|name| format!("{META}{name}")).chain(has_scale.then(|| SCALE.to_owned())).collect()
}

pub(super) fn list_name(row: &Row) -> String {
    format!("{}{}", row.message.trim_end_matches(|letter| letter != '.'), row.resource.list_kind)
}

pub(super) fn schemas(dialect: Dialect, row: &Row, custom: &Custom) -> Value {
    let mut own = custom.source();
    // Clients of v2 would refuse every field that is not listed.
    if dialect == Dialect::V2 && own[PRESERVE] == true {
        own = json!({"type": "object"});
    } else {
        adapt(dialect, &mut own);
        add_resource_fields(dialect, &mut own, OBJECT, "ObjectMeta");
    }
    let (kind, list_kind) = (&row.resource.kind, &row.resource.list_kind);
    let items =
        json!({"type": "array", "items": dialect.reference(&row.message), "description": "The objects of the list."});
    let description = format!("{list_kind} is a list of {kind}");
    let mut list =
        json!({"type": "object", "description": description, "required": ["items"], "properties": {"items": items}});
    add_resource_fields(dialect, &mut list, &format!("{META}Status"), "ListMeta");
    for (schema, kind) in [(&mut own, kind), (&mut list, list_kind)] {
        schema[KINDS] = json!([kind_mark(&row.gvk())]);
        schema[KINDS][0]["kind"] = kind.as_str().into();
        if !custom.spec.selectable.is_empty() {
            schema["x-kubernetes-selectable-fields"] =
                custom.spec.labels().map(|path| json!({"fieldPath": path})).collect();
        }
    }
    [(row.message.clone(), own), (list_name(row), list)].into_iter().collect()
}

fn add_resource_fields(dialect: Dialect, schema: &mut Value, lender: &str, metadata: &str) {
    let lent = &LENDERS[lender]["properties"];
    let mut metadata = dialect.reference(&format!("{META}{metadata}"));
    metadata["description"] = lent["metadata"]["description"].clone();
    if let (Dialect::V3, Value::Object(metadata)) = (dialect, &mut metadata) {
        wrap_reference(metadata);
    }
    schema["properties"]["metadata"] = metadata;
    for name in ["apiVersion", "kind"] {
        schema["properties"][name] = lent[name].clone();
    }
}

fn adapt(dialect: Dialect, node: &mut Value) {
    match dialect {
        Dialect::V2 => narrow_to_v2(node),
        Dialect::V3 => spell_out_int_or_string(node),
    }
    for (keyword, below) in node.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), below) {
            ("properties", Value::Object(named)) => named.values_mut().for_each(|property| adapt(dialect, property)),
            ("items" | "additionalProperties", below) => adapt(dialect, below),
            _ => {}
        }
    }
    if node["x-kubernetes-embedded-resource"] == true && (dialect == Dialect::V3 || node[PRESERVE] != true) {
        add_resource_fields(dialect, node, OBJECT, "ObjectMeta");
        let own = node["required"].as_array().cloned().unwrap_or_default();
        let more = ["kind", "apiVersion"].map(Value::from).into_iter().filter(|name| !own.contains(name));
        node["required"] = own.iter().cloned().chain(more).collect();
    }
}

fn spell_out_int_or_string(node: &mut Value) {
    if node["x-kubernetes-int-or-string"] != true {
        return;
    }
    let either = json!([{"type": "integer"}, {"type": "string"}]);
    if node["anyOf"] == either || node["allOf"][0]["anyOf"] == either {
        return;
    }
    if node["anyOf"].is_null() {
        node["anyOf"] = either;
    } else {
        let others = node["allOf"].as_array().cloned().unwrap_or_default();
        node["allOf"] = [json!({"anyOf": either})].into_iter().chain(others).collect();
    }
}

/// What v2 cannot say is left out so that its clients accept more than the server does, never less.
fn narrow_to_v2(node: &mut Value) {
    let is_nullable = |node: &Value| node["nullable"] == true;
    let is_open = is_nullable(node) || node[PRESERVE] == true;
    let is_untyped = is_nullable(node) || (is_open && (node["type"] == "object" || node["type"] == "array"));
    let may_be_null = |name: &Value| {
        is_nullable(&node["additionalProperties"])
            || (!is_open && is_nullable(&node["properties"][name.as_str().unwrap_or_default()]))
    };
    let required: Vec<Value> =
        node["required"].as_array().into_iter().flatten().filter(|name| !may_be_null(name)).cloned().collect();
    let Value::Object(keywords) = node else { return };
    keywords.retain(|keyword, _| match keyword.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default" | "required" => false,
        "items" | "properties" => !is_open,
        "type" => !is_untyped,
        _ => true,
    });
    keywords.extend((!required.is_empty()).then(|| ("required".to_owned(), Value::Array(required))));
}
