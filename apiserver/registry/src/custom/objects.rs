//! Custom objects on their way in, to the store, and back.

use bytes::Bytes;
use quorate_api::object::Object;
use quorate_api::status::Status;
use quorate_api::structural::{Malformed, coerce_metadata, normalize_numbers};
use quorate_apiserver_storage::stored::{HeaderFields, SCHEMA_LEVEL, encode, field_of};
use serde_json::Value;

use super::conversion::Converter;
use super::{Custom, VersionSpec};

/// Stands among the fields of a header row; no selector can name it.
const STAMP: &str = "";
/// Of objects that are held in parsed form at once; the last of them may exceed it.
const MAX_DEFAULTED_BYTES: usize = 2 << 20;

impl Custom {
    /// What a client sent, pruned and defaulted, and what it is told of the fields that are lost.
    pub fn read(&self, mut value: Value) -> Result<(Object, Vec<String>), String> {
        let metadata = value.get_mut("metadata").map(coerce_metadata).transpose().map_err(|error| error.to_string())?;
        let mut unknown: Vec<String> = metadata.iter().flatten().map(|path| format!("metadata.{path}")).collect();
        unknown.extend(self.spec.prune(&mut value, Malformed::Refuse)?);
        let findings = unknown.iter().map(|path| format!("unknown field \"{path}\"")).collect();
        Ok((self.spec.defaulted(value)?, findings))
    }

    /// What an apply or a mutation has made, defaulted. It is pruned only on its way to the store.
    pub fn adopt(&self, value: Value) -> Result<Object, Status> {
        Self::canonical(self.spec.defaulted(value).map_err(Status::bad_request)?)
    }

    /// Only metadata has a normal form: elsewhere an empty value is not an absent one.
    pub fn canonical(mut object: Object) -> Result<Object, Status> {
        if let Some(metadata) = object.as_map_mut().get_mut("metadata") {
            coerce_metadata(metadata).map_err(|error| Status::bad_request(error.to_string()))?;
        }
        Ok(object)
    }

    /// Whether a record is what [`Custom::lifted`] would make of it.
    pub(crate) fn is_current(&self, record: &[u8]) -> bool {
        field_of(record, STAMP) == Some(self.spec.stamp.as_bytes())
    }

    /// The object in the stored version. It gets the defaults now that it would get at each read.
    pub async fn lowered(&self, converter: &Converter, object: Object) -> Result<Object, Status> {
        let stored = &self.definition.stored;
        let mut converted = self.convert(converter, vec![object], &stored.api_version).await?;
        stored.as_read(converted.pop().unwrap_or_default(), Malformed::Refuse)
    }

    /// The record of a lowered object.
    pub fn record(&self, object: &Object) -> Bytes {
        self.definition.stored.record(object)
    }

    /// Records in this version of objects stored in any: defaulted in their own, converted, and pruned in this one.
    /// Of the first ones only, where defaults make them large.
    pub async fn lifted(&self, converter: &Converter, objects: Vec<Object>) -> Result<Vec<Bytes>, Status> {
        let (mut read, mut bytes) = (Vec::new(), 0);
        for object in objects {
            let version = object.api_version();
            let unknown =
                || Status::internal(format!("request to convert CR from an invalid group/version: {version}"));
            let own = self.definition.version(version).ok_or_else(unknown)?;
            let object = own.as_read(object, Malformed::Drop)?;
            bytes += object.as_map().values().map(size).sum::<usize>();
            read.push(object);
            if bytes >= MAX_DEFAULTED_BYTES {
                break;
            }
        }
        let records = self.convert(converter, read, &self.spec.api_version).await?.into_iter().map(|object| {
            let mut value = object.into_value();
            self.spec.prune(&mut value, Malformed::Drop).map_err(Status::internal)?;
            Ok(self.spec.record(&Object::from_value(value).map_err(Status::internal)?))
        });
        records.collect()
    }
}

fn size(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + size(value)).sum(),
        _ => 0,
    };
    size_of::<Value>() + content
}

impl VersionSpec {
    fn prune(&self, value: &mut Value, malformed: Malformed) -> Result<Vec<String>, String> {
        let schema = self.schema();
        let mut unknown = schema.prune(value, true);
        schema.drop_nulls(value);
        unknown.extend(schema.coerce_embedded(value, false, malformed).map_err(|error| error.to_string())?);
        Ok(unknown)
    }

    fn defaulted(&self, mut value: Value) -> Result<Object, String> {
        self.schema().fill_defaults(&mut value).map_err(|error| error.to_string())?;
        normalize_numbers(&mut value);
        Object::from_value(value).map_err(|error| error.to_string())
    }

    fn as_read(&self, object: Object, malformed: Malformed) -> Result<Object, Status> {
        let mut value = object.into_value();
        self.prune(&mut value, malformed).and_then(|_unknown| self.defaulted(value)).map_err(Status::internal)
    }

    fn record(&self, object: &Object) -> Bytes {
        let mut fields = self.selected(object);
        fields.insert(0, (STAMP, self.stamp.clone()));
        encode(object, &HeaderFields { schema_level: SCHEMA_LEVEL, fields: &fields }).into()
    }
}
