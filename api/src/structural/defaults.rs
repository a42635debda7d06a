//! Gives a value the defaults of its schema.

use serde_json::Value;
use thiserror::Error;

use super::Structural;

/// What the defaults of one object may take in memory: a long list of empty elements multiplies a large default.
pub const MAX_DEFAULT_BYTES: usize = 64 << 20;
/// What an object with a field takes before its content.
const OBJECT_BYTES: usize = 640;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the defaults of the object take more than {MAX_DEFAULT_BYTES} bytes")]
pub struct TooManyDefaults;

impl Structural {
    /// Fills in what is absent, or null where it may not be. Defaults get defaults in their turn.
    pub fn fill_defaults(&self, value: &mut Value) -> Result<(), TooManyDefaults> {
        self.fill_below(value, &mut { MAX_DEFAULT_BYTES })
    }

    fn fill_below(&self, value: &mut Value, room: &mut usize) -> Result<(), TooManyDefaults> {
        match (value, &self.items) {
            _ if !self.holds_defaults => Ok(()),
            (Value::Object(fields), _) => {
                // Looking costs room too, or many properties times many elements would cost unbounded time.
                take(room, self.properties.len())?;
                for (name, property) in &self.properties {
                    if let Some(default) = property.default.as_deref().filter(|_| !fields.contains_key(&**name)) {
                        take(room, name.len() + weight(default))?;
                        fields.insert(name.to_string(), default.clone());
                    }
                }
                fields
                    .iter_mut()
                    .try_for_each(|(name, value)| self.child(name).map_or(Ok(()), |of| of.fill(value, room)))
            }
            (Value::Array(items), Some(schema)) => items.iter_mut().try_for_each(|item| schema.fill(item, room)),
            _ => Ok(()),
        }
    }

    fn fill(&self, value: &mut Value, room: &mut usize) -> Result<(), TooManyDefaults> {
        if let Some(default) = self.default.as_deref().filter(|_| value.is_null() && !self.nullable) {
            take(room, weight(default))?;
            value.clone_from(default);
        }
        self.fill_below(value, room)
    }
}

fn take(room: &mut usize, bytes: usize) -> Result<(), TooManyDefaults> {
    *room = room.checked_sub(bytes).ok_or(TooManyDefaults)?;
    Ok(())
}

fn weight(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(weight).sum(),
            Value::Object(fields) => {
                OBJECT_BYTES + fields.iter().map(|(name, value)| name.len() + weight(value)).sum::<usize>()
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}
