//! Converts built-in objects between their served version, their stored version and their stored bytes.

use bytes::Bytes;
use quorate_api::object::Object;
use quorate_apiserver_storage::stored::{HeaderFields, SCHEMA_LEVEL, encode, level_of};

use crate::Row;

/// Converts from the stored to the served version.
pub fn to_served(row: &Row, object: &mut Object) {
    if let Some(conversion) = row.conversion {
        (conversion.from_storage)(object);
        // Versions differ in which zero values they write.
        if let Some(schema) = quorate_api::schema::for_gvk(&row.gvk())
            && let Err(error) = object.canonicalize(schema)
        {
            tracing::warn!(%error, kind = row.resource.kind, "a converted object has no canonical form");
        }
    }
    object.set_gvk(&row.gvk());
}

/// Converts from the served to the stored version.
pub fn to_stored(row: &Row, object: &mut Object) {
    if let Some(conversion) = row.conversion {
        (conversion.to_storage)(object);
    }
    object.set_gvk(&row.resource.storage);
}

impl Row {
    /// The stored bytes of a built-in object that is defaulted and in canonical form.
    pub fn record(&self, object: &Object) -> Bytes {
        let fields = (self.strategy.field_labels)(object);
        Bytes::from(encode(object, &HeaderFields { schema_level: SCHEMA_LEVEL, fields: &fields }))
    }
}

#[inline]
pub fn is_current(row: &Row, record: &[u8]) -> bool {
    match &row.custom {
        None => level_of(record) >= SCHEMA_LEVEL,
        Some(custom) => custom.is_current(record),
    }
}
