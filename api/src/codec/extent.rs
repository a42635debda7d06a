//! How large a value is, and how much of the bounds of one body is left.

use std::cell::Cell;

use serde_json::Value;

use super::{DecodeError, MAX_OBJECTS};

/// The measures of a value that are bounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// Objects and arrays inside each other; 0 for a scalar.
    pub depth: usize,
    /// Objects that have a field.
    pub objects: usize,
    /// A lower bound of its length as JSON, counting the comma after it.
    pub bytes: usize,
}

impl Extent {
    pub fn of(value: &Value) -> Self {
        let empty = Self { depth: 1, objects: 0, bytes: 2 };
        match value {
            Value::Array(items) => items.iter().fold(empty, |sum, item| sum.holding("", item)),
            Value::Object(fields) => {
                let own = Self { objects: usize::from(!fields.is_empty()), ..empty };
                fields.iter().fold(own, |sum, (name, field)| sum.holding(name, field))
            }
            scalar => Self { depth: 0, objects: 0, bytes: 2 + scalar.as_str().map_or(0, str::len) },
        }
    }

    fn holding(self, name: &str, part: &Value) -> Self {
        let part = Self::of(part);
        Self {
            depth: self.depth.max(part.depth + 1),
            objects: self.objects + part.objects,
            bytes: self.bytes + name.len() + part.bytes,
        }
    }
}

/// Counts the objects of one body against [`MAX_OBJECTS`].
#[derive(Debug, Default)]
pub(super) struct ObjectCount(Cell<usize>);

impl ObjectCount {
    pub(super) fn add(&self, objects: usize) -> Result<(), DecodeError> {
        self.0.set(self.0.get() + objects);
        if self.0.get() > MAX_OBJECTS { Err(DecodeError::TooManyObjects) } else { Ok(()) }
    }
}
