//! One step of a path: a field, an element of a list by its keys, by its value, or by its place.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::{self, Write};

use serde_json::{Map, Value};

use super::BadFields;
use super::set::json::push_text;
use crate::quote::Quoted;

/// Room for most keys of list elements.
const KEY_BYTES: usize = 48;

/// A step from a value to a part of it.
#[derive(Clone, Debug)]
pub enum PathElement {
    Field(Cow<'static, str>),
    /// The element of a list whose key fields, sorted by name, have these values.
    Key(Vec<(String, Value)>),
    /// The element of a set that has this value.
    Value(Value),
    Index(i64),
}

impl PathElement {
    pub fn field(name: &str) -> Self {
        Self::Field(Cow::Owned(name.to_owned()))
    }

    /// A field that the schema names.
    pub(super) fn known(name: &'static str) -> Self {
        Self::Field(Cow::Borrowed(name))
    }

    /// As the key of a `FieldsV1` object: `f:spec`, `k:{"name":"a"}`.
    pub(super) fn to_key(&self) -> String {
        match self {
            Self::Field(name) => ["f:", name].concat(),
            Self::Key(fields) => {
                let mut out = String::with_capacity(KEY_BYTES);
                out.push_str("k:{");
                for (at, (name, value)) in fields.iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { "," });
                    push_text(&mut out, "", name);
                    out.push(':');
                    match value {
                        Value::String(text) => push_text(&mut out, "", text),
                        other => out.push_str(&other.to_string()),
                    }
                }
                out.push('}');
                out
            }
            Self::Value(value) => format!("v:{value}"),
            Self::Index(index) => format!("i:{index}"),
        }
    }

    /// `None` for a kind of step that this version does not know: it is passed over.
    pub(super) fn from_key(key: &str) -> Result<Option<Self>, BadFields> {
        let bad = || BadFields(key.to_owned());
        if key.len() < 2 || key.as_bytes()[1] != b':' {
            return Err(bad());
        }
        let Some(rest) = key.get(2..) else { return Err(bad()) };
        Ok(Some(match key.as_bytes()[0] {
            b'f' => Self::field(rest),
            b'v' => Self::Value(serde_json::from_str(rest).map_err(|_not_json| bad())?),
            b'k' => match serde_json::from_str(rest) {
                Ok(Value::Object(fields)) => Self::Key(fields.into_iter().collect()),
                _ => return Err(bad()),
            },
            b'i' => Self::Index(rest.parse().map_err(|_not_a_number| bad())?),
            _ => return Ok(None),
        }))
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Field(_) => 0,
            Self::Key(_) => 1,
            Self::Value(_) => 2,
            Self::Index(_) => 3,
        }
    }
}

/// As messages show it: `.spec`, `[name="a"]`, `[="a"]`, `[0]`.
impl fmt::Display for PathElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Key(fields) => {
                f.write_char('[')?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    let comma = if at > 0 { "," } else { "" };
                    write!(f, "{comma}{name}=")?;
                    write_value(f, value)?;
                }
                f.write_char(']')
            }
            Self::Value(value) => {
                f.write_str("[=")?;
                write_value(f, value)?;
                f.write_char(']')
            }
            Self::Index(index) => write!(f, "[{index}]"),
        }
    }
}

fn write_value(f: &mut fmt::Formatter<'_>, value: &Value) -> fmt::Result {
    match value {
        Value::String(text) => write!(f, "{}", Quoted(text)),
        Value::Array(items) => {
            f.write_char('[')?;
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    f.write_char(',')?;
                }
                write_value(f, item)?;
            }
            f.write_char(']')
        }
        Value::Object(fields) => fields.iter().try_for_each(|(name, value)| {
            write!(f, "{name}=")?;
            write_value(f, value)
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) => write!(f, "{value}"),
    }
}

/// A path as messages show it: `.spec.containers[name="a"].image`.
#[derive(Clone, Copy, Debug)]
pub struct Steps<'a>(pub &'a [PathElement]);

impl fmt::Display for Steps<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|element| write!(f, "{element}"))
    }
}

impl Ord for PathElement {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Field(one), Self::Field(other)) => one.cmp(other),
            (Self::Key(one), Self::Key(other)) => compare_keys(one, other),
            (Self::Value(one), Self::Value(other)) => compare_values(one, other),
            (Self::Index(one), Self::Index(other)) => one.cmp(other),
            (Self::Field(_) | Self::Key(_) | Self::Value(_) | Self::Index(_), _) => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for PathElement {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PathElement {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PathElement {}

fn compare_keys(one: &[(String, Value)], other: &[(String, Value)]) -> Ordering {
    for ((one_name, one_value), (other_name, other_value)) in one.iter().zip(other) {
        let order = one_name.cmp(other_name).then_with(|| compare_values(one_value, other_value));
        if order.is_ne() {
            return order;
        }
    }
    one.len().cmp(&other.len())
}

/// Numbers by size, whatever their form; else by type.
pub(super) fn compare_values(one: &Value, other: &Value) -> Ordering {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => match (one.as_i64(), other.as_i64()) {
            (Some(one), Some(other)) => one.cmp(&other),
            _ => one.as_f64().unwrap_or(f64::NAN).total_cmp(&other.as_f64().unwrap_or(f64::NAN)),
        },
        (Value::String(one), Value::String(other)) => one.cmp(other),
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        (Value::Array(one), Value::Array(other)) => {
            let differing = one.iter().zip(other).map(|(one, other)| compare_values(one, other)).find(|o| o.is_ne());
            differing.unwrap_or_else(|| one.len().cmp(&other.len()))
        }
        (Value::Object(one), Value::Object(other)) => {
            let differing = one
                .iter()
                .zip(other)
                .map(|((one, left), (other, right))| one.cmp(other).then_with(|| compare_values(left, right)))
                .find(|order| order.is_ne());
            differing.unwrap_or_else(|| one.len().cmp(&other.len()))
        }
        _ => value_rank(one).cmp(&value_rank(other)),
    }
}

fn value_rank(value: &Value) -> u8 {
    match value {
        Value::Number(_) => 0,
        Value::String(_) => 1,
        Value::Bool(_) => 2,
        Value::Array(_) => 3,
        Value::Object(_) => 4,
        Value::Null => 5,
    }
}

/// Equal by meaning: `1` and `1.0` are.
pub(super) fn same(one: &Value, other: &Value) -> bool {
    one == other || compare_values(one, other).is_eq()
}

pub(super) fn same_fields(one: &Map<String, Value>, other: &Map<String, Value>) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|((one, left), (other, right))| one == other && same(left, right))
}
