//! The values of expressions. Cloning one is cheap: it borrows from the JSON that it came from, or is shared.

mod compare;
mod containers;
mod json;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

pub(crate) use compare::{equal, order};
pub(crate) use containers::{Key, List, Map};

use crate::library::authorizer::Stage;
use crate::library::{convert, formats, quantity, semver, time};
use crate::meter::fail;
use crate::program::VARIABLES_TYPE;
use crate::{Decision, Error, Question};

/// Of what an expression builds: values are compared, printed and dropped by recursion.
const NESTING_MAX: usize = 100;

pub(crate) type Evaluated<'a> = Result<Value<'a>, Error>;

#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    /// In nanoseconds.
    Duration(i64),
    Timestamp(time::Moment),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Arc<Value<'a>>>),
    Type(Arc<str>),
    Opaque(Arc<Opaque>),
    /// The composed variables of a policy.
    Variables,
    /// JSON that is not what its shape says. It fails the expression that uses it.
    Invalid(Arc<str>),
}

#[derive(Clone, Debug)]
pub enum Text<'a> {
    Lent(&'a str),
    Shared(Arc<str>),
}

/// The values of Kubernetes' libraries.
#[derive(Debug, PartialEq)]
pub enum Opaque {
    Url(String),
    Quantity(quantity::Amount),
    Ip(IpAddr),
    Cidr(IpNet),
    Semver(semver::Version),
    Format(&'static formats::Format),
    Check(Stage, Box<Question>),
    Decision(Decision),
}

impl Opaque {
    pub(crate) fn value(self) -> Value<'static> {
        Value::Opaque(Arc::new(self))
    }
}

impl<'a> Value<'a> {
    pub fn optional(value: Option<Value<'a>>) -> Self {
        Self::Optional(value.map(Arc::new))
    }

    pub(crate) fn string(text: impl Into<Arc<str>>) -> Self {
        Self::String(Text::Shared(text.into()))
    }

    pub(crate) fn lent(text: &'a str) -> Self {
        Self::String(Text::Lent(text))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(truth) = self { Some(*truth) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(Text::Lent(text)) => Some(text),
            Self::String(Text::Shared(text)) => Some(text),
            _ => None,
        }
    }

    /// Like the next two, for an argument whose signature has made sure of its type.
    pub(crate) fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        if let Self::Bytes(bytes) = self { bytes } else { self.text().as_bytes() }
    }

    pub(crate) fn int(&self) -> i64 {
        if let Self::Int(number) | Self::Duration(number) = self { *number } else { 0 }
    }

    pub(crate) fn opaque(&self) -> Option<&Opaque> {
        if let Self::Opaque(opaque) = self { Some(opaque) } else { None }
    }

    /// In characters, bytes, items or entries; else one.
    pub(crate) fn size(&self) -> usize {
        match (self, self.opaque()) {
            (Self::String(_), _) => self.text().chars().count(),
            (Self::Bytes(bytes), _) => bytes.len(),
            (Self::List(list), _) => list.len(),
            (Self::Map(map), _) => map.len(),
            (Self::Optional(Some(inner)), _) => inner.size(),
            (_, Some(Opaque::Cidr(network))) => usize::from(network.prefix_len().div_ceil(8)),
            _ => 1,
        }
    }

    /// The bytes of text in something that is no container: what a function may have to read or to copy.
    pub(crate) fn bulk(&self) -> usize {
        match (self, self.opaque()) {
            (Self::Optional(Some(inner)), _) => inner.bulk(),
            (_, Some(Opaque::Url(text))) => text.len(),
            (_, Some(Opaque::Semver(version))) => version.prerelease.len(),
            (_, Some(Opaque::Check(_, question))) => question.bulk(),
            _ => self.bytes().len(),
        }
    }

    fn nesting(&self) -> usize {
        match self {
            Self::List(List::Built(list)) => list.nesting,
            Self::Map(Map::Built(map)) => map.nesting,
            Self::Optional(Some(inner)) => inner.nesting() + 1,
            _ => 0,
        }
    }

    pub(crate) fn usable(self) -> Evaluated<'a> {
        match self {
            Self::Invalid(why) => fail(&*why),
            _ if self.nesting() > NESTING_MAX => fail("max recursion depth exceeded"),
            _ => Ok(self),
        }
    }

    pub fn type_name(&self) -> &str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::List(_) => "list",
            Self::Map(map) => map.name().unwrap_or("map"),
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Variables => VARIABLES_TYPE,
            Self::Invalid(_) => "error",
            Self::Opaque(opaque) => match &**opaque {
                Opaque::Url(_) => "kubernetes.URL",
                Opaque::Quantity(_) => "kubernetes.Quantity",
                Opaque::Ip(_) => "net.IP",
                Opaque::Cidr(_) => "net.CIDR",
                Opaque::Semver(_) => "kubernetes.Semver",
                Opaque::Format(_) => "kubernetes.NamedFormat",
                Opaque::Check(stage, _) => stage.type_name(),
                Opaque::Decision(_) => "kubernetes.authorization.Decision",
            },
        }
    }

    /// As some of upstream's messages call its type.
    pub(crate) fn go_type(&self) -> &str {
        match self {
            Self::Null => "types.Null",
            Self::Bool(_) => "types.Bool",
            Self::Int(_) => "types.Int",
            Self::Double(_) => "types.Double",
            Self::String(_) => "types.String",
            _ => self.type_name(),
        }
    }
}

/// What `string()` gives; of a container, its type.
impl fmt::Display for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.opaque()) {
            (Self::Null, _) => out.write_str("null"),
            (Self::Bool(truth), _) => truth.fmt(out),
            (Self::Int(number), _) => number.fmt(out),
            (Self::Uint(number), _) => number.fmt(out),
            (Self::Double(number), _) => out.write_str(&convert::shortest(*number)),
            (Self::String(_) | Self::Bytes(_), _) => out.write_str(&String::from_utf8_lossy(self.bytes())),
            (Self::Duration(nanos), _) => write!(out, "{}s", jiff::SignedDuration::from_nanos(*nanos).as_secs_f64()),
            (Self::Timestamp(moment), _) => moment.fmt(out),
            (Self::Type(name), _) => out.write_str(name),
            (_, Some(Opaque::Ip(address))) => address.fmt(out),
            (_, Some(Opaque::Cidr(network))) => network.fmt(out),
            _ => out.write_str(self.type_name()),
        }
    }
}
