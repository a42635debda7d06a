//! What is declared about a variable: its type, how large it can be, and how its JSON is read.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::{Value as Json, json};

use crate::Type;

/// Where a schema sets no limit, the size of a request does.
const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;
const CONTENT_BYTES_MAX: u64 = REQUEST_BYTES_MAX - 2;
const BYTES_PER_CHARACTER: u64 = 4;

const KEYWORDS: &str = "true false null in as break const continue else for function if import let loop package namespace return var void while";

#[derive(Clone, Debug)]
pub struct Shape(pub(crate) Arc<Facts>);

#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) ty: Type,
    /// In items, entries or bytes.
    pub(crate) size_max: u64,
    json_bytes_min: u64,
    pub(crate) key: Option<Shape>,
    element: Option<Shape>,
    pub(crate) identity: Identity,
}

/// What tells the items of a list apart.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Identity {
    Position,
    Whole,
    Keys(Box<[String]>),
}

/// The fields of an object, sorted by their names in JSON.
#[derive(Debug)]
pub struct Record {
    name: Option<Box<str>>,
    fields: Box<[(Box<str>, Shape)]>,
}

impl Record {
    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("selfType")
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Shape> {
        self.fields.binary_search_by(|field| (*field.0).cmp(name)).ok().map(|index| &self.fields[index].1)
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (self.name.is_some() && self.name == other.name)
    }
}

impl Shape {
    fn new(ty: Type, size_max: u64, json_bytes_min: u64) -> Self {
        Self(Arc::new(Facts { ty, size_max, json_bytes_min, key: None, element: None, identity: Identity::Position }))
    }

    fn changed(mut self, change: impl FnOnce(&mut Facts)) -> Self {
        change(Arc::make_mut(&mut self.0));
        self
    }

    pub fn of(ty: Type) -> Self {
        Self::new(ty, 0, 1)
    }

    pub fn any() -> Self {
        Self::of(Type::Dyn)
    }

    pub fn bool() -> Self {
        Self::new(Type::Bool, 0, 4)
    }

    pub fn int() -> Self {
        Self::of(Type::Int)
    }

    pub fn double() -> Self {
        Self::of(Type::Double)
    }

    pub fn string() -> Self {
        Self::new(Type::String, CONTENT_BYTES_MAX, 2)
    }

    pub fn list(items: Shape) -> Self {
        Self::new(Type::list(items.0.ty.clone()), CONTENT_BYTES_MAX / (items.0.json_bytes_min + 1), 2)
            .changed(|list| list.element = Some(items))
    }

    /// Its keys count as empty in estimates, as upstream's do: rules in use rely on that.
    pub fn map(values: Shape) -> Self {
        Self::new(Type::map(Type::String, values.0.ty.clone()), CONTENT_BYTES_MAX / (values.0.json_bytes_min + 6), 2)
            .changed(|map| map.element = Some(values))
            .keys_at_most(0)
    }

    pub fn object(name: &str, fields: &[(&str, Shape)]) -> Self {
        Self::record(Some(name), fields.iter().map(|(name, shape)| ((*name).into(), shape.clone())).collect(), 2)
    }

    fn record(name: Option<&str>, mut fields: Vec<(Box<str>, Shape)>, json_bytes_min: u64) -> Self {
        fields.sort_by(|left, right| left.0.cmp(&right.0));
        Self::new(
            Type::Object(Arc::new(Record { name: name.map(Box::from), fields: fields.into() })),
            0,
            json_bytes_min,
        )
    }

    pub fn optional(self) -> Self {
        self.changed(|facts| facts.ty = facts.ty.clone().optional())
    }

    pub fn at_most(self, size: u64) -> Self {
        self.changed(|facts| facts.size_max = size)
    }

    pub(crate) fn keys_at_most(self, bytes: u64) -> Self {
        self.changed(|map| map.key = Some(Self::string().at_most(bytes)))
    }

    /// The shape of an OpenAPI schema, if it states a type.
    pub fn of_schema(schema: &Json, resource_root: bool) -> Option<Self> {
        let limited = |shape: Self, limit: &str, factor: u64| match schema[limit].as_i64() {
            Some(limit) => shape.at_most(limit.max(0).unsigned_abs().saturating_mul(factor)),
            None => shape,
        };
        if schema["x-kubernetes-int-or-string"] == true {
            return Some(limited(Self::any().at_most(CONTENT_BYTES_MAX), "maxLength", BYTES_PER_CHARACTER));
        }
        Some(match (schema["type"].as_str()?, schema["format"].as_str()) {
            ("boolean", _) => Self::bool(),
            ("integer", _) => Self::int(),
            ("number", _) => Self::double(),
            ("string", Some("byte")) => limited(Self::new(Type::Bytes, CONTENT_BYTES_MAX, 2), "maxLength", 1),
            ("string", Some("duration")) => Self::new(Type::Duration, 32, 3),
            ("string", Some("date")) => Self::new(Type::Timestamp, 12, 12),
            ("string", Some("date-time")) => Self::new(Type::Timestamp, 32, 21),
            ("string", _) => {
                let longest = texts(&schema["enum"]).map(|text| text.len() as u64).max();
                limited(Self::string().at_most(longest.unwrap_or(CONTENT_BYTES_MAX)), "maxLength", BYTES_PER_CHARACTER)
            }
            ("array", _) => limited(Self::list(Self::below(&schema["items"])?), "maxItems", 1).changed(|list| {
                list.identity = match schema["x-kubernetes-list-type"].as_str() {
                    Some("set") => Identity::Whole,
                    Some("map") => {
                        Identity::Keys(texts(&schema["x-kubernetes-list-map-keys"]).map(str::to_owned).collect())
                    }
                    _ => Identity::Position,
                };
            }),
            ("object", _) if schema["additionalProperties"].is_object() => {
                limited(Self::map(Self::below(&schema["additionalProperties"])?), "maxProperties", 1)
            }
            ("object", _) => Self::of_properties(schema, resource_root),
            _ => return None,
        })
    }

    fn below(schema: &Json) -> Option<Self> {
        Self::of_schema(schema, schema["x-kubernetes-embedded-resource"] == true)
    }

    fn of_properties(schema: &Json, resource_root: bool) -> Self {
        let stated = &schema["properties"];
        let metadata = &stated["metadata"]["properties"];
        let head = [&stated["kind"], &stated["apiVersion"], &metadata["name"], &metadata["generateName"]];
        let implied = if resource_root && head.iter().any(|field| field["type"] != "string") {
            let text = json!({"type": "string"});
            let metadata = json!({"type": "object", "properties": {"name": text, "generateName": text}});
            json!({"kind": text, "apiVersion": text, "metadata": metadata})
        } else {
            Json::Null
        };
        let own = stated.as_object().into_iter().flatten().filter(|(name, _)| implied.get(name).is_none());
        let required: std::collections::BTreeSet<_> = texts(&schema["required"]).collect();
        let (mut fields, mut bytes) = (Vec::new(), 2);
        for (name, property) in own.chain(implied.as_object().into_iter().flatten()) {
            let Some(shape) = Self::below(property) else { continue };
            if required.contains(name.as_str()) && property["default"].is_null() {
                bytes += name.len() as u64 + shape.0.json_bytes_min + 4;
            }
            fields.push((name.as_str().into(), shape));
        }
        Self::record(None, fields, bytes)
    }

    pub fn property(&self, json_name: &str) -> Option<&Shape> {
        match self.present() {
            Type::Object(record) => record.field(json_name),
            _ => None,
        }
    }

    /// Of the items of a list or the values of a map.
    pub fn element(&self) -> Option<&Shape> {
        self.0.element.as_ref()
    }

    /// How many values of this shape fit into a request.
    pub fn max_cardinality(&self) -> u64 {
        REQUEST_BYTES_MAX / (self.0.json_bytes_min + 1)
    }

    /// The type of the value where there is one.
    pub(crate) fn present(&self) -> &Type {
        match &self.0.ty {
            Type::Optional(inner) => inner,
            ty => ty,
        }
    }
}

fn texts(list: &Json) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str)
}

/// The name in JSON of a field that an expression spells `x__dash__y` or `__if__`.
pub(crate) fn unescape(field: &str) -> Cow<'_, str> {
    if !field.contains("__") {
        return field.into();
    }
    let inner = field.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(keyword) = KEYWORDS.split(' ').find(|keyword| Some(*keyword) == inner) {
        return keyword.into();
    }
    let escapes = [("__dash__", "-"), ("__dot__", "."), ("__slash__", "/"), ("__underscores__", "__")];
    let (mut name, mut rest) = (String::new(), field);
    while let Some(first) = rest.chars().next() {
        let first = &rest[..first.len_utf8()];
        let (written, meant) = escapes.into_iter().find(|escape| rest.starts_with(escape.0)).unwrap_or((first, first));
        name.push_str(meant);
        rest = &rest[written.len()..];
    }
    name.into()
}
