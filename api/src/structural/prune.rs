//! Takes from a value what its schema does not know.

use std::fmt;

use serde_json::Value;

use super::{Additional, RESOURCE_FIELDS, Structural};
use crate::codec::{MAX_FINDING_BYTES, MAX_STRICT_FINDINGS};
use crate::quote::clip;

/// Where a walk stands; only a finding spells it out.
#[derive(Clone, Copy)]
pub(super) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Key(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root => Ok(()),
            Path::Field(Path::Root, name) => f.write_str(name),
            Path::Field(parent, name) => write!(f, "{parent}.{name}"),
            Path::Key(parent, key) => write!(f, "{parent}[{key}]"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

impl Path<'_> {
    pub(super) fn note(self, found: &mut Vec<String>) {
        if found.len() < MAX_STRICT_FINDINGS {
            found.push(clip(self, MAX_FINDING_BYTES));
        }
    }
}

impl Structural {
    /// Drops unknown fields and gives the first [`MAX_STRICT_FINDINGS`] of their paths, sorted.
    pub fn prune(&self, value: &mut Value, is_resource: bool) -> Vec<String> {
        let mut found = Vec::new();
        self.prune_at(value, is_resource, false, Path::Root, &mut found);
        found.sort();
        found
    }

    /// `in_open_list`: a list that preserves unknown fields says so for its elements.
    fn prune_at(&self, value: &mut Value, is_root: bool, in_open_list: bool, at: Path<'_>, found: &mut Vec<String>) {
        let is_open = in_open_list || self.preserves_unknown;
        match value {
            Value::Object(fields) => fields.retain(|name, value| {
                let at = Path::Field(&at, name);
                match self.child(name) {
                    _ if (is_root || self.embedded) && RESOURCE_FIELDS.contains(&name.as_str()) => {}
                    Some(child) => child.prune_at(value, false, false, at, found),
                    None if self.additional != Additional::Unset => {
                        Self::default().prune_at(value, false, false, at, found);
                    }
                    None if is_open => {}
                    None => {
                        at.note(found);
                        return false;
                    }
                }
                true
            }),
            Value::Array(items) => {
                let unknown = Self::default();
                let schema = self.items.as_deref().unwrap_or(&unknown);
                for (index, item) in items.iter_mut().enumerate() {
                    schema.prune_at(item, false, is_open, Path::Index(&at, index), found);
                }
            }
            _ => {}
        }
    }

    /// Drops the fields that are null, may not be, and have no default to take their place.
    pub fn drop_nulls(&self, value: &mut Value) {
        match (value, &self.items) {
            (Value::Object(fields), _) => fields.retain(|name, value| {
                let Some(child) = self.child(name) else { return true };
                child.drop_nulls(value);
                !value.is_null() || child.nullable || child.default.is_some()
            }),
            (Value::Array(items), Some(schema)) => items.iter_mut().for_each(|item| schema.drop_nulls(item)),
            _ => {}
        }
    }
}

/// `1.0` becomes `1`, as it does on its way through upstream's store.
pub fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Number(number) if !number.is_i64() => {
            if let Some(float) = number.as_f64() {
                *value = float.to_string().parse::<i64>().map_or(Value::from(float), Value::from);
            }
        }
        _ => {}
    }
}
