//! The schema of one version of a custom resource, without its prose: what pruning, defaulting, server-side apply and
//! validation go by.
//!
//! Start at [`Structural::read`]. It judges nothing: what a definition must not say is refused when that is written.

mod defaults;
mod embedded;
mod prune;

pub use defaults::{MAX_DEFAULT_BYTES, TooManyDefaults};
pub use embedded::{Malformed, coerce_metadata};
pub use prune::normalize_numbers;

use serde_json::Value;

/// What every resource has, embedded or not, whatever its schema says.
pub const RESOURCE_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];
pub(crate) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// One node of an `openAPIV3Schema`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Structural {
    pub kind: Kind,
    pub nullable: bool,
    /// `x-kubernetes-preserve-unknown-fields`.
    pub preserves_unknown: bool,
    /// `x-kubernetes-embedded-resource`.
    pub embedded: bool,
    /// `x-kubernetes-int-or-string`.
    pub int_or_string: bool,
    pub merge: Merge,
    /// Sorted by name.
    pub properties: Box<[(Box<str>, Structural)]>,
    pub additional: Additional,
    pub items: Option<Box<Structural>>,
    pub default: Option<Box<Value>>,
    /// Whether anything below this node has a default.
    pub holds_defaults: bool,
    /// Absent where the node says nothing beyond its structure, as most do.
    pub limits: Option<Box<Limits>>,
}

/// The keyword `type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
}

/// `x-kubernetes-list-type` with its keys, or `x-kubernetes-map-type`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Merge {
    /// A list as a whole, an object field by field.
    #[default]
    Unset,
    Atomic,
    Set,
    Map(Box<[Box<str>]>),
}

/// The keyword `additionalProperties`.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Additional {
    #[default]
    Unset,
    Allowed(bool),
    Schema(Box<Structural>),
}

/// What a node says of values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    pub format: Box<str>,
    pub pattern: Box<str>,
    pub minimum: Option<f64>,
    pub maximum: Option<f64>,
    pub exclusive_minimum: bool,
    pub exclusive_maximum: bool,
    pub multiple_of: Option<f64>,
    pub min_length: Option<i64>,
    pub max_length: Option<i64>,
    pub min_items: Option<i64>,
    pub max_items: Option<i64>,
    pub min_properties: Option<i64>,
    pub max_properties: Option<i64>,
    pub required: Box<[Box<str>]>,
    /// `enum`.
    pub choices: Box<[Value]>,
    pub all_of: Box<[Structural]>,
    pub any_of: Box<[Structural]>,
    pub one_of: Box<[Structural]>,
    pub not: Option<Box<Structural>>,
}

impl Structural {
    /// As deep as `schema`, which the codecs have bounded.
    pub fn read(schema: &Value) -> Self {
        let named = schema["properties"].as_object().into_iter().flatten();
        let mut properties: Box<[(Box<str>, Self)]> =
            named.map(|(name, schema)| (name.as_str().into(), Self::read(schema))).collect();
        properties.sort_by(|one, other| one.0.cmp(&other.0));
        let limits = Limits::read(schema);
        let node = Self {
            kind: Kind::ALL.into_iter().find(|kind| schema["type"] == kind.as_str()).unwrap_or_default(),
            nullable: schema["nullable"] == true,
            preserves_unknown: schema["x-kubernetes-preserve-unknown-fields"] == true,
            embedded: schema["x-kubernetes-embedded-resource"] == true,
            int_or_string: schema["x-kubernetes-int-or-string"] == true,
            merge: match schema["x-kubernetes-list-type"].as_str().or(schema["x-kubernetes-map-type"].as_str()) {
                Some("atomic") => Merge::Atomic,
                Some("set") => Merge::Set,
                Some("map") => Merge::Map(each(&schema["x-kubernetes-list-map-keys"], text)),
                _ => Merge::Unset,
            },
            properties,
            additional: match &schema["additionalProperties"] {
                Value::Bool(allowed) => Additional::Allowed(*allowed),
                other => boxed(other).map_or(Additional::Unset, Additional::Schema),
            },
            items: boxed(&schema["items"]),
            default: schema.get("default").filter(|value| !value.is_null()).cloned().map(Box::new),
            holds_defaults: false,
            limits: (limits != Limits::default()).then(|| Box::new(limits)),
        };
        let holds_defaults = node.children().any(|child| child.default.is_some() || child.holds_defaults);
        Self { holds_defaults, ..node }
    }

    pub fn property(&self, name: &str) -> Option<&Self> {
        let at = self.properties.binary_search_by(|(own, _)| (**own).cmp(name)).ok()?;
        Some(&self.properties[at].1)
    }

    /// The schema of a map's values.
    pub fn values(&self) -> Option<&Self> {
        match &self.additional {
            Additional::Schema(values) => Some(values),
            Additional::Unset | Additional::Allowed(_) => None,
        }
    }

    /// The schema of what an object has under `name`, as a property or as a value of a map.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.property(name).or_else(|| self.values())
    }

    /// The nodes right below, without those of `allOf` and its like.
    pub fn children(&self) -> impl Iterator<Item = &Self> {
        self.properties.iter().map(|(_, child)| child).chain(self.values()).chain(self.items.as_deref())
    }
}

impl Kind {
    const ALL: [Self; 6] = [Self::Object, Self::Array, Self::String, Self::Integer, Self::Number, Self::Boolean];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Any => "",
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

impl Limits {
    fn read(schema: &Value) -> Self {
        Self {
            format: text(&schema["format"]),
            pattern: text(&schema["pattern"]),
            minimum: schema["minimum"].as_f64(),
            maximum: schema["maximum"].as_f64(),
            exclusive_minimum: schema["exclusiveMinimum"] == true,
            exclusive_maximum: schema["exclusiveMaximum"] == true,
            multiple_of: schema["multipleOf"].as_f64(),
            min_length: schema["minLength"].as_i64(),
            max_length: schema["maxLength"].as_i64(),
            min_items: schema["minItems"].as_i64(),
            max_items: schema["maxItems"].as_i64(),
            min_properties: schema["minProperties"].as_i64(),
            max_properties: schema["maxProperties"].as_i64(),
            required: each(&schema["required"], text),
            choices: each(&schema["enum"], Value::clone),
            all_of: each(&schema["allOf"], Structural::read),
            any_of: each(&schema["anyOf"], Structural::read),
            one_of: each(&schema["oneOf"], Structural::read),
            not: boxed(&schema["not"]),
        }
    }
}

fn text(value: &Value) -> Box<str> {
    value.as_str().unwrap_or_default().into()
}

fn each<T>(list: &Value, read: fn(&Value) -> T) -> Box<[T]> {
    list.as_array().into_iter().flatten().map(read).collect()
}

fn boxed(schema: &Value) -> Option<Box<Structural>> {
    schema.is_object().then(|| Box::new(Structural::read(schema)))
}
