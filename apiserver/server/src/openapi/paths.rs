//! Routes as the `paths` of a document. Clients look for the kind of a PATCH and its `fieldValidation` parameter.

use std::collections::BTreeMap;

use http::StatusCode;
use serde_json::{Value, json};

use super::routes::Route;
use super::schemas::kind_mark;
use super::{Dialect, parameters};

pub(super) fn of(dialect: Dialect, routes: &[Route]) -> Value {
    let mut by_path: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
    for route in routes {
        by_path.entry(&route.path).or_default().push(route);
    }
    by_path.into_iter().map(|(path, routes)| (path, item(dialect, path, &routes))).collect()
}

/// Parameters that all operations of a path have stand once, with the path.
fn item(dialect: Dialect, path: &str, routes: &[&Route]) -> Value {
    let mut shared = routes[0].query.clone();
    shared.retain(|name| routes.iter().all(|route| route.query.contains(name)));
    let mut item: Value = routes.iter().map(|route| (route.method, operation(dialect, route, &shared))).collect();
    let variables = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let all = variables.map(|name| (name, "path")).chain(shared.iter().map(|name| (*name, "query")));
    set_parameters(&mut item, all.map(|(name, place)| parameter(dialect, name, place)).collect());
    item
}

fn set_parameters(of: &mut Value, mut parameters: Vec<Value>) {
    if !parameters.is_empty() {
        parameters.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
        of["parameters"] = Value::Array(parameters);
    }
}

fn parameter(dialect: Dialect, name: &str, place: &str) -> Value {
    let (kind, description) = parameters::describe(name);
    let mut parameter = json!({"name": name, "in": place, "description": description});
    if place == "path" {
        parameter["required"] = true.into();
    }
    let schema = if dialect == Dialect::V2 { &mut parameter } else { &mut parameter["schema"] };
    schema["type"] = kind.into();
    schema["uniqueItems"] = true.into();
    parameter
}

fn operation(dialect: Dialect, route: &Route, shared: &[&str]) -> Value {
    let mut operation = json!({"tags": [route.tag], "operationId": route.id, "description": route.description});
    if let Some((action, kind)) = &route.action {
        operation["x-kubernetes-action"] = (*action).into();
        operation["x-kubernetes-group-version-kind"] = kind_mark(kind);
    }
    operation["responses"]["401"] = json!({"description": "Unauthorized"});
    for code in [200].iter().chain(route.codes) {
        let mut response = payload(dialect, route.answer.as_deref(), &route.produces);
        response["description"] = StatusCode::from_u16(*code).ok().and_then(|code| code.canonical_reason()).into();
        operation["responses"][code.to_string()] = response;
    }
    let own = route.query.iter().filter(|name| !shared.contains(name));
    let mut parameters: Vec<Value> = own.map(|name| parameter(dialect, name, "query")).collect();
    if let Some(name) = &route.body {
        let mut body = payload(dialect, Some(name), &route.consumes);
        if route.method != "delete" {
            body["required"] = true.into();
        }
        if dialect == Dialect::V2 {
            (body["name"], body["in"]) = ("body".into(), "body".into());
            parameters.push(body);
        } else {
            operation["requestBody"] = body;
        }
    }
    set_parameters(&mut operation, parameters);
    if dialect == Dialect::V2 {
        operation["schemes"] = json!(["https"]);
        operation["produces"] = json!(route.produces);
        if !route.consumes.is_empty() {
            operation["consumes"] = json!(route.consumes);
        }
    }
    operation
}

fn payload(dialect: Dialect, schema: Option<&str>, media_types: &[&str]) -> Value {
    let typed = json!({"schema": schema.map_or_else(|| json!({"type": "string"}), |name| dialect.reference(name))});
    match dialect {
        Dialect::V2 => typed,
        Dialect::V3 => json!({"content": media_types.iter().map(|name| (*name, typed.clone())).collect::<Value>()}),
    }
}
