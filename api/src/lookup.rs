//! Looks up members of JSON objects, which a write does several hundred times.
//!
//! A map's search compares the name with each key in turn, and `str` calls `memcmp` for each. Most keys differ from the
//! name in their first byte.

use std::borrow::Borrow;
use std::cmp::Ordering;

use ref_cast::RefCast;
use serde_json::{Map, Value};

/// Has the order of `str`, as `Borrow` demands.
#[derive(PartialEq, Eq, Hash, RefCast)]
#[repr(transparent)]
struct Name(str);

impl Ord for Name {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.0.as_bytes().first(), other.0.as_bytes().first()) {
            (Some(one), Some(other)) if one != other => one.cmp(other),
            _ => self.0.cmp(&other.0),
        }
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Borrow<Name> for String {
    #[inline]
    fn borrow(&self) -> &Name {
        Name::ref_cast(self.as_str())
    }
}

/// As `Map::get`.
pub fn entry<'a>(map: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    map.get(Name::ref_cast(name))
}

pub(crate) fn entry_mut<'a>(map: &'a mut Map<String, Value>, name: &str) -> Option<&'a mut Value> {
    map.get_mut(Name::ref_cast(name))
}

/// As `Value::get`.
#[inline]
pub fn member<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    entry(value.as_object()?, name)
}

#[inline]
pub fn member_mut<'a>(value: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    entry_mut(value.as_object_mut()?, name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn finds_what_the_map_finds(keys in prop::collection::vec("[abé]{0,3}", 0..30), name in "[abé]{0,3}") {
            let map: Map<String, Value> = keys.into_iter().map(|key| (key.clone(), key.into())).collect();
            prop_assert_eq!(entry(&map, &name), map.get(&name));
        }
    }
}
