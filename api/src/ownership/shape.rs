//! What the schema says of a value: whether it is owned as a whole, by its fields, or by its elements.

use serde_json::Value;

use super::PathElement;
use super::custom::Node;
use crate::schema::{self, Field, FieldType, ListKind, Presence, Type};

/// How a value is told apart into parts.
#[derive(Clone, Copy, Debug)]
pub enum Shape<'a> {
    /// A struct whose fields are owned one by one.
    Message(&'static Type),
    /// A map whose entries are owned one by one.
    Map(&'static Field),
    /// A list whose elements are owned one by one.
    List(Items<'a>),
    /// An object in a custom resource whose fields are owned one by one.
    Custom(Node<'a>),
    /// Owned as a whole.
    Leaf(Leaf<'a>),
    /// Without a schema: objects are owned by their fields, all else as a whole.
    Deduced,
}

/// What stands in a [`Shape::Leaf`]; only the check of an applied configuration asks.
#[derive(Clone, Copy, Debug)]
pub enum Leaf<'a> {
    Text,
    Number,
    Bool,
    /// A scalar of any type.
    Scalar,
    /// A list or map of this field's elements.
    Many(&'static Field),
    Struct(&'static Type),
    /// A list or object in a custom resource.
    Custom(Node<'a>),
    Anything,
}

/// What describes a list.
#[derive(Clone, Copy, Debug)]
pub enum Items<'a> {
    Field(&'static Field),
    Custom(Node<'a>),
}

impl<'a> Items<'a> {
    /// What each element is.
    pub(super) fn shape(self) -> Shape<'a> {
        match self {
            Self::Field(field) => Shape::of_element(field),
            Self::Custom(node) => node.element(),
        }
    }
}

impl Shape<'_> {
    /// A built-in kind's; anything else is deduced.
    pub fn of_kind(api_version: &str, kind: &str) -> Self {
        schema::for_version_kind(api_version, kind).map_or(Self::Deduced, Self::Message)
    }

    /// What a field holds.
    pub(super) fn of_field(field: &'static Field) -> Self {
        match field.shape {
            schema::Shape::One if field.list == ListKind::Atomic => match field.of {
                FieldType::Message(of) => Self::Leaf(Leaf::Struct(of.get())),
                _ => Self::of_element(field),
            },
            schema::Shape::One if field.list == ListKind::Granular => {
                field.message().map_or_else(|| Self::of_element(field), Self::Message)
            }
            schema::Shape::One => Self::of_element(field),
            schema::Shape::Map if field.list == ListKind::Atomic => Self::Leaf(Leaf::Many(field)),
            schema::Shape::Map => Self::Map(field),
            schema::Shape::List if is_associative(field) => Self::List(Items::Field(field)),
            schema::Shape::List => Self::Leaf(Leaf::Many(field)),
        }
    }

    /// What an element of a list or map field is; for other fields, the value.
    pub(super) fn of_element(field: &'static Field) -> Self {
        match field.of {
            FieldType::Message(of) if of.get().atomic => Self::Leaf(Leaf::Struct(of.get())),
            FieldType::Message(of) => Self::Message(of.get()),
            FieldType::Raw
            | FieldType::SchemaOrArray(_)
            | FieldType::SchemaOrBool(_)
            | FieldType::SchemaOrStrings(_) => Self::Deduced,
            FieldType::String | FieldType::Bytes | FieldType::Duration => Self::Leaf(Leaf::Text),
            FieldType::Bool => Self::Leaf(Leaf::Bool),
            FieldType::Int32 | FieldType::Int64 | FieldType::Double => Self::Leaf(Leaf::Number),
            FieldType::Quantity | FieldType::Time | FieldType::MicroTime | FieldType::IntOrString => {
                Self::Leaf(Leaf::Scalar)
            }
            FieldType::Object | FieldType::Strings => Self::Leaf(Leaf::Anything),
        }
    }

    /// What stands under a name; `None` if the schema has no such field.
    pub(super) fn child(self, name: &str) -> Option<Self> {
        match self {
            Self::Message(of) => match of.field(name) {
                Some(field) => Some(Self::of_field(field)),
                None if is_type_field(of, name) => Some(Self::Leaf(Leaf::Text)),
                None => None,
            },
            Self::Map(field) => Some(Self::of_element(field)),
            Self::Custom(node) => node.child(name),
            Self::Deduced => Some(Self::Deduced),
            Self::List(_) | Self::Leaf(_) => None,
        }
    }

    /// The step to what stands under a name.
    pub(super) fn step(self, name: &str) -> PathElement {
        match self {
            Self::Message(of) => of.field(name).map(|field| PathElement::known(field.name)),
            _ => None,
        }
        .unwrap_or_else(|| PathElement::field(name))
    }

    /// Whether the schema names this field (a map's entries are not named).
    pub(super) fn names(self, name: &str) -> bool {
        match self {
            Self::Message(of) => of.field(name).is_some() || is_type_field(of, name),
            Self::Custom(node) => node.names(name),
            Self::Map(_) | Self::List(_) | Self::Leaf(_) | Self::Deduced => false,
        }
    }
}

/// Every kind has the two type fields, though no message declares them; so do embedded objects.
fn is_type_field(of: &Type, name: &str) -> bool {
    matches!(name, "apiVersion" | "kind") && of.has_type_meta
}

/// A list that says nothing follows its patch strategy.
fn is_associative(field: &Field) -> bool {
    match field.list {
        ListKind::Set | ListKind::Map(_) => true,
        ListKind::Atomic => false,
        ListKind::Unset | ListKind::Granular => field.patch.merge,
    }
}

/// The fields that tell a list's elements apart; none for a set.
fn keys(field: &Field) -> &[&'static str] {
    match (field.list, &field.patch.merge_key) {
        (ListKind::Map(keys), _) => keys,
        (ListKind::Unset, Some(key)) => std::slice::from_ref(key),
        _ => &[],
    }
}

/// How an element of an associative list is told apart from the others.
pub(super) fn element_of(list: Items<'_>, item: &Value) -> Result<PathElement, String> {
    match list {
        Items::Field(field) => by_keys(keys(field), item, &|key| default_of(field, key)),
        Items::Custom(node) => by_keys(node.keys(), item, &|key| node.default_of(key)),
    }
}

fn by_keys(
    keys: &[impl AsRef<str>],
    item: &Value,
    default: &dyn Fn(&str) -> Option<Value>,
) -> Result<PathElement, String> {
    if keys.is_empty() {
        return match item {
            Value::Object(_) => Err("associative list without keys has an element that's a map type".to_owned()),
            Value::Array(_) => Err("not supported: associative list with lists as elements".to_owned()),
            Value::Null => Err("associative list without keys has an element that's an explicit null".to_owned()),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(PathElement::Value(item.clone())),
        };
    }
    let map = match item {
        Value::Object(map) => map,
        Value::Null => return Err("associative list with keys may not have a null element".to_owned()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            return Err("associative list with keys may not have non-map elements".to_owned());
        }
    };
    let mut found: Vec<(String, Value)> = keys
        .iter()
        .filter_map(|key| {
            let value = crate::lookup::entry(map, key.as_ref()).cloned().or_else(|| default(key.as_ref()))?;
            Some((key.as_ref().to_owned(), value))
        })
        .collect();
    if found.is_empty() {
        let names: Vec<String> = keys.iter().map(|key| crate::quote::quote(key.as_ref())).collect();
        return Err(format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values \
             for any key fields)",
            names.join(" ")
        ));
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(PathElement::Key(found))
}

/// What an absent key field means: the declared default, or the zero of a field that is always printed.
fn default_of(field: &'static Field, key: &str) -> Option<Value> {
    let key = field.message()?.field(key)?;
    if let Some(declared) = key.default {
        return serde_json::from_str(declared).ok();
    }
    if key.presence != Presence::Always || key.shape != schema::Shape::One {
        return None;
    }
    match key.of {
        FieldType::String => Some(Value::from("")),
        FieldType::Bool => Some(Value::from(false)),
        FieldType::Int32 | FieldType::Int64 | FieldType::Double => Some(Value::from(0)),
        _ => None,
    }
}
