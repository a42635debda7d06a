//! A document of v3 for an aggregated server that has one of v2 only: `kubectl explain` reads no other.

use bytes::Bytes;
use quorate_apiserver_registry::display::items;
use serde_json::{Map, Value, json};

use super::{Dialect, gnostic};
use crate::negotiate::JSON;
use crate::respond::hash;

/// Of what v2 says once and v3 at each use: shared parameters, and schemas for each media type.
const MAX_REPEATED_BYTES: usize = 8 << 20;
const METHODS: [&str; 7] = ["delete", "get", "head", "options", "patch", "post", "put"];

#[derive(Clone, Debug)]
pub(crate) struct Converted {
    pub(crate) tag: String,
    json: Bytes,
    protobuf: Bytes,
}

impl Converted {
    /// None of a document that is malformed or would grow too much.
    pub(crate) fn of(v2: &Value) -> Option<Self> {
        let document = Conversion { v2, room: MAX_REPEATED_BYTES }.document()?;
        let json = Bytes::from(document.to_string());
        Some(Self { tag: hash(&json), json, protobuf: gnostic::encode(Dialect::V3, &document).into() })
    }

    pub(crate) fn encoded(self, media_type: &str) -> Bytes {
        if media_type == JSON { self.json } else { self.protobuf }
    }
}

struct Conversion<'a> {
    v2: &'a Value,
    room: usize,
}

impl<'a> Conversion<'a> {
    fn document(mut self) -> Option<Value> {
        let mut document = only(self.v2, &["info", "externalDocs"]);
        document["openapi"] = "3.0.0".into();
        document["components"]["schemas"] = schemas(&self.v2["definitions"]);
        let paths = members(&self.v2["paths"]).map(|(path, item)| Some((path, self.path(item)?)));
        document["paths"] = paths.collect::<Option<Value>>()?;
        Some(document)
    }

    fn path(&mut self, old: &'a Value) -> Option<Value> {
        let mut new = only(old, &[]);
        let body = self.parameters(old, &mut new)?;
        for (method, operation) in members(old).filter(|(name, _)| METHODS.contains(&name.as_str())) {
            new[method] = self.operation(operation, body)?;
        }
        Some(new)
    }

    fn operation(&mut self, old: &'a Value, body_of_path: &'a Value) -> Option<Value> {
        let v2 = self.v2;
        let types = |name: &str| items(old.get(name).or(v2.get(name)));
        let mut new = only(old, &["deprecated", "description", "externalDocs", "operationId", "summary", "tags"]);
        if let Some(body) = [self.parameters(old, &mut new)?, body_of_path].into_iter().find(|body| !body.is_null()) {
            new["requestBody"]["content"] = self.content(body, types("consumes"))?;
        }
        for (code, response) in members(&old["responses"]) {
            let response = self.resolved(response)?;
            new["responses"][code] = only(response, &["description"]);
            if let Some(answer) = response.get("schema") {
                new["responses"][code]["content"] = self.content(answer, types("produces"))?;
            }
        }
        Some(new)
    }

    /// The body is no parameter in v3: its schema is returned, or null.
    fn parameters(&mut self, old: &'a Value, new: &mut Value) -> Option<&'a Value> {
        let (mut all, mut body) = (Vec::new(), &Value::Null);
        for parameter in items(old.get("parameters")) {
            let parameter = self.resolved(parameter)?;
            if parameter["in"] == "body" {
                body = &parameter["schema"];
            } else {
                let mut one = only(parameter, &["allowEmptyValue", "description", "in", "name", "required"]);
                one["schema"] = only(parameter, &["format", "items", "type", "uniqueItems"]);
                all.push(one);
            }
        }
        if !all.is_empty() {
            new["parameters"] = all.into();
        }
        Some(body)
    }

    fn content(&mut self, of: &Value, types: &[Value]) -> Option<Value> {
        let entries = types.iter().map(|name| {
            let entry = json!({"schema": schema(of)});
            self.pay(name).and(self.pay(&entry))?;
            Some((name.as_str()?, entry))
        });
        entries.collect()
    }

    /// kubectl looks for parameters by their names, and follows no reference.
    fn resolved(&mut self, value: &'a Value) -> Option<&'a Value> {
        let Some(reference) = value["$ref"].as_str() else { return Some(value) };
        let shared = self.v2.pointer(reference.strip_prefix('#')?)?;
        self.pay(shared).map(|()| shared)
    }

    fn pay(&mut self, repeated: &Value) -> Option<()> {
        self.room = self.room.checked_sub(repeated.to_string().len())?;
        Some(())
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// With the extensions.
fn only(object: &Value, names: &[&str]) -> Value {
    let kept = members(object).filter(|(name, _)| name.starts_with("x-") || names.contains(&name.as_str()));
    kept.map(|(name, value)| (name, value.clone())).collect()
}

fn schemas(by_name: &Value) -> Value {
    members(by_name).map(|(name, old)| (name, schema(old))).collect()
}

fn schema(old: &Value) -> Value {
    let old = match old {
        Value::Object(fields) => fields,
        Value::Array(several) => return several.iter().map(schema).collect(),
        other => return other.clone(),
    };
    let converted = |name: &str, value: &Value| match name {
        "properties" => schemas(value),
        "additionalProperties" | "allOf" | "items" => schema(value),
        _ => value.clone(),
    };
    let mut new: Map<_, _> = old.iter().map(|(name, value)| (name.clone(), converted(name, value))).collect();
    if let Some(Value::String(target)) = new.remove("$ref") {
        let reference = Dialect::V3.reference(target.trim_start_matches("#/definitions/"));
        if new.is_empty() {
            return reference;
        }
        // In v3 nothing counts that stands beside a reference.
        new.insert("allOf".to_owned(), json!([reference]));
    }
    new.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_cannot_multiply_itself() {
        let with_uses = |count| {
            let uses = vec![json!({"$ref": "#/parameters/p"}); count];
            let shared = json!({"p": {"description": "x".repeat(MAX_REPEATED_BYTES / 100)}});
            Converted::of(&json!({"parameters": shared, "paths": {"/": {"parameters": uses}}})).is_some()
        };
        assert_eq!([with_uses(2), with_uses(100)], [true, false]);
    }

    #[test]
    fn a_deep_extension_is_not_indented() {
        let deep = (0..100).fold(json!([0, 0]), |inner, _| json!({"a": inner}));
        let converted = Converted::of(&json!({"definitions": {"Thing": {"x-deep": deep}}})).unwrap();
        assert!(converted.protobuf.ends_with(deep.to_string().as_bytes()));
    }
}
