//! Metadata has the type that it has everywhere, whatever the schema says: in a custom object and in those it embeds.

use serde_json::{Map, Value};

use super::prune::Path;
use super::{OBJECT_META, Structural};
use crate::codec::{self, DecodeError, FieldValidation};
use crate::field::{FieldError, FieldPath};
use crate::schema;

/// What becomes of a field of the wrong type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    Refuse,
    /// For what is stored: it must stay readable under a schema that came later.
    Drop,
}

/// Brings metadata into its normal form; gives the paths, within it, of the fields that metadata does not have.
pub fn coerce_metadata(metadata: &mut Value) -> Result<Vec<String>, DecodeError> {
    let Some(of) = schema::named(OBJECT_META) else { return Ok(Vec::new()) };
    let read = codec::json::check(metadata.take(), Some(of), FieldValidation::Warn)?;
    *metadata = read.value;
    codec::canonicalize(of, metadata)?;
    let paths = read.warnings.iter().filter_map(|text| text.strip_prefix("unknown field \"")?.strip_suffix('"'));
    // The codec allows these two at the root of whatever it reads.
    let types = ["apiVersion", "kind"]
        .into_iter()
        .filter(|name| metadata.as_object_mut().is_some_and(|map| map.remove(*name).is_some()));
    Ok(types.map(str::to_owned).chain(paths.map(str::to_owned)).collect())
}

struct Walk {
    malformed: Malformed,
    unknown: Vec<String>,
}

impl Structural {
    /// Coerces the metadata of embedded resources; gives the paths of their unknown fields, sorted.
    pub fn coerce_embedded(
        &self,
        value: &mut Value,
        is_resource: bool,
        malformed: Malformed,
    ) -> Result<Vec<String>, FieldError> {
        let mut walk = Walk { malformed, unknown: Vec::new() };
        walk.value(self, value, is_resource, Path::Root)?;
        walk.unknown.sort();
        Ok(walk.unknown)
    }
}

impl Walk {
    fn value(
        &mut self,
        schema: &Structural,
        value: &mut Value,
        is_resource: bool,
        at: Path<'_>,
    ) -> Result<(), FieldError> {
        match (value, &schema.items) {
            (Value::Object(fields), _) => {
                if is_resource || schema.embedded {
                    self.resource(fields, at)?;
                }
                fields.iter_mut().try_for_each(|(name, value)| match (schema.property(name), schema.values()) {
                    (Some(property), _) => self.value(property, value, false, Path::Field(&at, name)),
                    (None, Some(values)) => self.value(values, value, false, Path::Key(&at, name)),
                    (None, None) => Ok(()),
                })
            }
            (Value::Array(items), Some(schema)) => items
                .iter_mut()
                .enumerate()
                .try_for_each(|(index, item)| self.value(schema, item, false, Path::Index(&at, index))),
            _ => Ok(()),
        }
    }

    fn resource(&mut self, fields: &mut Map<String, Value>, at: Path<'_>) -> Result<(), FieldError> {
        let invalid = |name: &str, value: &Value, why: String| {
            FieldError::invalid(&FieldPath::new(Path::Field(&at, name).to_string().as_str()), value.clone(), why)
        };
        for name in ["apiVersion", "kind"] {
            match (fields.get(name), self.malformed) {
                (None | Some(Value::String(_)), _) => {}
                (Some(_), Malformed::Drop) => drop(fields.remove(name)),
                (Some(other), Malformed::Refuse) => return Err(invalid(name, other, "must be a string".to_owned())),
            }
        }
        let Some(metadata) = fields.get_mut("metadata") else { return Ok(()) };
        if self.malformed == Malformed::Drop {
            let Value::Object(parts) = metadata else { return Ok(()) };
            parts.retain(|name, part| coerce_metadata(&mut Value::from_iter([(name.clone(), part.clone())])).is_ok());
        }
        let sent = metadata.clone();
        for path in coerce_metadata(metadata).map_err(|error| invalid("metadata", &sent, error.to_string()))? {
            Path::Field(&Path::Field(&at, "metadata"), &path).note(&mut self.unknown);
        }
        Ok(())
    }
}
