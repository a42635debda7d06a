//! The types of expressions.

use std::fmt;
use std::sync::Arc;

use crate::shape::Record;

#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Dyn,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    List(Arc<Type>),
    Map(Arc<Type>, Arc<Type>),
    Optional(Arc<Type>),
    /// The type of a type.
    Of(Arc<Type>),
    Object(Arc<Record>),
    /// A type of a library, or one that a mutation builds: `JSONPatch`, `Object.spec`.
    Named(Arc<str>),
    /// Still to be inferred.
    Unknown(usize),
    /// Of what was reported as faulty. It fits everywhere, so that one fault is reported once.
    Faulty,
}

impl Type {
    pub fn list(items: Type) -> Self {
        Self::List(Arc::new(items))
    }

    pub fn named(name: &str) -> Self {
        Self::Named(name.into())
    }

    pub(crate) fn map(keys: Type, values: Type) -> Self {
        Self::Map(Arc::new(keys), Arc::new(values))
    }

    pub(crate) fn optional(self) -> Self {
        Self::Optional(Arc::new(self))
    }

    /// The type that a name stands for in an expression.
    pub(crate) fn called(name: &str) -> Option<Self> {
        Some(match name {
            "null_type" => Self::Null,
            "bool" => Self::Bool,
            "int" => Self::Int,
            "uint" => Self::Uint,
            "double" => Self::Double,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            "google.protobuf.Duration" => Self::Duration,
            "google.protobuf.Timestamp" => Self::Timestamp,
            "list" => Self::list(Self::Dyn),
            "map" => Self::map(Self::Dyn, Self::Dyn),
            "optional_type" => Self::Dyn.optional(),
            "type" | "net.IP" | "net.CIDR" => Self::named(name),
            _ => return None,
        })
    }

    pub(crate) fn with_parts(&self, change: &mut dyn FnMut(&Type) -> Type) -> Self {
        match self {
            Self::List(items) => Self::list(change(items)),
            Self::Map(keys, values) => Self::map(change(keys), change(values)),
            Self::Optional(inner) => change(inner).optional(),
            Self::Of(inner) => Self::Of(Arc::new(change(inner))),
            other => other.clone(),
        }
    }

    pub(crate) fn has_fixed_size(&self) -> bool {
        match self {
            Self::Optional(inner) => inner.has_fixed_size(),
            _ => matches!(self, Self::Bool | Self::Int | Self::Uint | Self::Double | Self::Duration | Self::Timestamp),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Dyn | Self::Unknown(_) => "dyn",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::List(items) => return write!(out, "list({items})"),
            Self::Map(keys, values) => return write!(out, "map({keys}, {values})"),
            Self::Optional(inner) => return write!(out, "optional_type({inner})"),
            Self::Of(inner) => return write!(out, "type({inner})"),
            Self::Object(record) => record.name(),
            Self::Named(name) => name,
            Self::Faulty => "!error!",
        };
        out.write_str(name)
    }
}
