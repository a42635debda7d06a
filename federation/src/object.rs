//! Reads the parts of an object into typed projections: structs with only the fields that their reader acts on.
//!
//! A null counts as absent, so a projection with `#[serde(default)]` accepts what any release or server has stored. A
//! field of another type is an error, which is logged here. The caller then leaves the object and its copies as they are.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::client::{Error, text};

/// So many objects are logged as a warning, once each. Repetitions and further objects are logged at debug level.
const WARNED_MAX: usize = 100;
static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Meta {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: i64,
    pub creation_timestamp: String,
    pub deletion_timestamp: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub finalizers: Vec<String>,
    pub owner_references: Vec<Reference>,
}

/// An owner, or an autoscaler's target.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Reference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    pub controller: bool,
}

impl Meta {
    pub(crate) fn of(object: &Value) -> Result<Self, Error> {
        project(object, &object["metadata"])
    }

    /// "" if there is none.
    pub(crate) fn annotation(&self, key: &str) -> &str {
        self.annotations.get(key).map_or("", String::as_str)
    }

    pub(crate) fn is_deleting(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub(crate) fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().any(|finalizer| finalizer == name)
    }
}

pub(crate) fn whole<T: DeserializeOwned>(object: &Value) -> Result<T, Error> {
    project(object, object)
}

pub(crate) fn spec<T: DeserializeOwned>(object: &Value) -> Result<T, Error> {
    project(object, &object["spec"])
}

pub(crate) fn status<T: DeserializeOwned>(object: &Value) -> Result<T, Error> {
    project(object, &object["status"])
}

/// Of a ConfigMap or Secret.
pub(crate) fn data<T: DeserializeOwned>(object: &Value) -> Result<T, Error> {
    project(object, &object["data"])
}

/// Whether `status.conditions` has one of this type that is `True`.
pub(crate) fn has_condition(object: &Value, kind: &str) -> Result<bool, Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Condition {
        r#type: String,
        status: String,
    }
    #[derive(Deserialize)]
    struct Status {
        #[serde(default)]
        conditions: Vec<Condition>,
    }
    Ok(status::<Status>(object)?.conditions.iter().any(|it| it.r#type == kind && it.status == "True"))
}

fn project<T: DeserializeOwned>(object: &Value, part: &Value) -> Result<T, Error> {
    T::deserialize(WithoutNulls(part)).map_err(|error| undecodable(object, &error))
}

/// Logs the failure, and returns it as the server would refuse an invalid object.
pub(crate) fn undecodable(object: &Value, error: &dyn std::fmt::Display) -> Error {
    let [kind, namespace, name] = ["/kind", "/metadata/namespace", "/metadata/name"].map(|at| text(object, at));
    let subject = format!("{kind} {namespace}{}{name}", if namespace.is_empty() { "" } else { "/" });
    let message = format!("cannot decode {subject}: {error}");
    if is_first(&mut WARNED.lock(), subject) {
        tracing::warn!("{message}");
    } else {
        tracing::debug!("{message}");
    }
    Error::status(422, message)
}

fn is_first(warned: &mut BTreeSet<String>, subject: String) -> bool {
    warned.len() < WARNED_MAX && warned.insert(subject)
}

/// Hides the null fields of a value. A null itself reads as an object without fields.
struct WithoutNulls<'a>(&'a Value);

impl<'de> IntoDeserializer<'de, serde_json::Error> for WithoutNulls<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for WithoutNulls<'de> {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        match self.0 {
            Value::Null | Value::Object(_) => {
                let fields = self.0.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
                visitor.visit_map(MapDeserializer::new(fields.map(|(name, value)| (name.as_str(), Self(value)))))
            }
            Value::Array(items) => visitor.visit_seq(SeqDeserializer::new(items.iter().map(Self))),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        visitor.visit_some(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq
        tuple tuple_struct map struct identifier
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn absent_null_and_unknown_fields_are_accepted_but_not_a_wrong_type() {
        assert_eq!(Meta::of(&Value::Null).unwrap().name, "");
        let owners = json!([{"name": "db", "controller": null}]);
        let metadata = json!({"creationTimestamp": null, "labels": {"a": null}, "ownerReferences": owners, "new": [1]});
        let meta = Meta::of(&json!({ "metadata": metadata })).unwrap();
        assert_eq!((meta.labels.len(), meta.is_deleting(), &*meta.owner_references[0].name), (0, false, "db"));
        let wrong = json!({"kind": "Pod", "metadata": {"namespace": "shop", "name": "web", "generation": "1"}});
        assert!(Meta::of(&wrong).unwrap_err().message().starts_with("cannot decode Pod shop/web: invalid type"));
    }

    #[test]
    fn each_object_is_warned_of_once_and_only_so_many_are() {
        let mut warned = BTreeSet::new();
        assert_eq!([0, 1].map(|_| is_first(&mut warned, "a".to_owned())), [true, false]);
        assert_eq!((0..1000).filter(|number| is_first(&mut warned, number.to_string())).count(), WARNED_MAX - 1);
    }
}
