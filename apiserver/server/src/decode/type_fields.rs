//! `apiVersion` and `kind` of a body, ahead of all else.

use std::fmt;

use quorate_api::codec::{self, DecodeError, FieldValidation};
use quorate_api::name::{GroupVersion, Gvk};
use quorate_api::object::json_type;
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use crate::negotiate::Encoding;

/// They choose the schema by which the rest is read. Empty where the body has none.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TypeFields {
    pub(super) api_version: String,
    kind: String,
}

impl TypeFields {
    /// The error is why the body is nobody's.
    pub(super) fn read(body: &[u8], encoding: Encoding) -> Result<Self, String> {
        let found = match encoding {
            Encoding::Json | Encoding::Protobuf => match serde_json::from_slice::<Found>(body) {
                Ok(found) => found,
                // The codec knows better what is wrong.
                Err(_unnamed) => {
                    let whole = codec::json::decode(body, None, FieldValidation::Ignore).map_err(|why| fault(&why))?;
                    Found::in_value(&whole.value)
                }
            },
            Encoding::Cbor => match codec::cbor::decode(body, None, FieldValidation::Ignore) {
                Ok(whole) => Found::in_value(&whole.value),
                // Well-formed: it is refused as an object of its kind.
                Err(DecodeError::BadScalar(_)) => return Ok(Self::default()),
                Err(why) => return Err(format!("unable to determine group/version/kind: {why}")),
            },
            Encoding::Yaml => {
                let whole = codec::yaml::decode(body, None, FieldValidation::Ignore).map_err(|why| why.to_string())?;
                Found::in_value(&whole.value)
            }
        };
        found.fields().map_err(|why| fault(&why))
    }

    /// Those of what is parsed already.
    pub(super) fn of(value: &Value) -> Result<Self, String> {
        Found::in_value(value).fields().map_err(|why| fault(&why))
    }

    /// The kind that the body is of, by what it says and else by what is `expected`.
    pub(super) fn kind(self, expected: &Gvk) -> Result<Gvk, String> {
        let version = GroupVersion::parse(&self.api_version).map_err(|error| error.to_string())?;
        let version = if self.api_version.is_empty() { expected.group_version() } else { version };
        let kind = if self.kind.is_empty() { &expected.kind } else { &self.kind };
        Ok(version.with_kind(kind.as_str()))
    }
}

fn fault(error: &dyn fmt::Display) -> String {
    format!("couldn't get version/kind; json parse error: {error}")
}

/// What stands where an object's type fields are looked for.
enum Found {
    Fields {
        api_version: Value,
        kind: Value,
    },
    /// No object, but a value of this JSON type.
    Other(&'static str),
}

impl Found {
    fn in_value(value: &Value) -> Self {
        let field = |name| value.get(name).cloned().unwrap_or_default();
        match value {
            Value::Object(_) | Value::Null => Self::Fields { api_version: field("apiVersion"), kind: field("kind") },
            other => Self::Other(json_type(other)),
        }
    }

    /// The error is in the words of Go's decoder, which reads into a type without a name.
    fn fields(self) -> Result<TypeFields, String> {
        const NAMELESS: &str =
            r#"struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }"#;
        let text = |name: &str, value: Value| match value {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text),
            other => {
                let found = json_type(&other);
                Err(format!("json: cannot unmarshal {found} into Go struct field .{name} of type string"))
            }
        };
        match self {
            Self::Fields { api_version, kind } => {
                Ok(TypeFields { api_version: text("apiVersion", api_version)?, kind: text("kind", kind)? })
            }
            Self::Other(found) => Err(format!("json: cannot unmarshal {found} into Go value of type {NAMELESS}")),
        }
    }
}

impl<'de> Deserialize<'de> for Found {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FoundVisitor)
    }
}

struct FoundVisitor;

impl<'de> Visitor<'de> for FoundVisitor {
    type Value = Found;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    /// Of fields that stand twice the last counts, as everywhere.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Found, A::Error> {
        let (mut api_version, mut kind) = (Value::Null, Value::Null);
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "apiVersion" => api_version = map.next_value()?,
                "kind" => kind = map.next_value()?,
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(Found::Fields { api_version, kind })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<(String, String), String> {
        TypeFields::read(body.as_bytes(), Encoding::Json).map(|fields| (fields.api_version, fields.kind))
    }

    #[test]
    fn what_is_absent_is_empty_and_the_last_counts() {
        let names = |api_version: &str, kind: &str| Ok((api_version.to_owned(), kind.to_owned()));
        assert_eq!(read("null"), names("", ""));
        assert_eq!(read("{}"), names("", ""));
        assert_eq!(read(r#"{"apiVersion":null,"kind":"A","x":{"kind":1},"kind":"B"}"#), names("", "B"));
        let yaml = TypeFields::read(b"apiVersion: v1\nkind: Pod", Encoding::Yaml);
        assert_eq!(yaml, Ok(TypeFields { api_version: "v1".to_owned(), kind: "Pod".to_owned() }));
    }

    /// Each as kube-apiserver 1.37 says it.
    #[test]
    fn faults_are_named_as_upstream_names_them() {
        let nameless =
            r#"struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }"#;
        for (body, expected) in [
            ("{", "unexpected end of JSON input".to_owned()),
            ("[]", format!("json: cannot unmarshal array into Go value of type {nameless}")),
            ("[\"v1\",\"Pod\"]", format!("json: cannot unmarshal array into Go value of type {nameless}")),
            ("1", format!("json: cannot unmarshal number into Go value of type {nameless}")),
            ("{\"kind\":1}", "json: cannot unmarshal number into Go struct field .kind of type string".to_owned()),
        ] {
            let why = format!("couldn't get version/kind; json parse error: {expected}");
            assert_eq!(read(body), Err(why), "{body}");
        }
    }
}
