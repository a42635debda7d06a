//! Lists and maps: views of JSON, or built by the expression. Whatever is taken out of one is metered.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{Evaluated, Value, order};
use crate::library::convert::whole;
use crate::meter::{Meter, fail, no_overload};
use crate::shape::{self, Identity};
use crate::{Error, Shape};

#[derive(Clone, Debug)]
pub enum List<'a> {
    View(&'a Vec<Json>, Option<&'a Shape>),
    Built(Arc<BuiltList<'a>>),
}

#[derive(Debug)]
pub struct BuiltList<'a> {
    items: Vec<Value<'a>>,
    identity: &'a Identity,
    pub(super) nesting: usize,
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    View(&'a serde_json::Map<String, Json>, Option<&'a Shape>),
    Built(Arc<BuiltMap<'a>>),
}

#[derive(Debug)]
pub struct BuiltMap<'a> {
    name: Option<Arc<str>>,
    /// Sorted by key.
    entries: Vec<(Key<'a>, Value<'a>)>,
    pub(super) nesting: usize,
    /// Whether a key that it lacks selects an empty map.
    has_default: bool,
}

/// A scalar. Numbers of different types are one key where they are equal.
#[derive(Debug)]
pub(crate) struct Key<'a>(Value<'a>);

impl<'a> Key<'a> {
    pub(crate) fn new(value: Value<'a>, meter: &mut Meter) -> Result<Self, Error> {
        meter.allocate(2 * size_of::<Self>() + value.bulk())?;
        if order(&value, &value).is_err() {
            return fail(format!("unsupported key type: {}", value.type_name()));
        }
        Ok(Self(value))
    }
}

fn key_order(left: &Value<'_>, right: &Value<'_>) -> Ordering {
    fn family<'a>(value: &'a Value<'_>) -> &'a str {
        if matches!(value, Value::Uint(_) | Value::Double(_)) { "int" } else { value.type_name() }
    }
    family(left).cmp(family(right)).then_with(|| order(left, right).unwrap_or(Ordering::Less))
}

impl Ord for Key<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        key_order(&self.0, &other.0)
    }
}

impl PartialOrd for Key<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Key<'_> {}

impl<'a> Value<'a> {
    pub(crate) fn list(items: Vec<Self>) -> Self {
        Self::list_by(&Identity::Position, items)
    }

    pub(super) fn list_by(identity: &'a Identity, items: Vec<Self>) -> Self {
        let nesting = 1 + items.iter().map(Self::nesting).max().unwrap_or(0);
        Self::List(List::Built(Arc::new(BuiltList { items, identity, nesting })))
    }

    pub(crate) fn map(name: Option<Arc<str>>, entries: BTreeMap<Key<'a>, Self>) -> Self {
        Self::built_map(name, entries, false)
    }

    /// In which every key selects a map, if only an empty one.
    pub(crate) fn map_of_maps(entries: BTreeMap<Key<'a>, Self>) -> Self {
        Self::built_map(None, entries, true)
    }

    fn built_map(name: Option<Arc<str>>, entries: BTreeMap<Key<'a>, Self>, has_default: bool) -> Self {
        let nesting = 1 + entries.values().map(Self::nesting).max().unwrap_or(0);
        Self::Map(Map::Built(Arc::new(BuiltMap { name, entries: entries.into_iter().collect(), nesting, has_default })))
    }

    pub(crate) fn as_list(&self) -> Result<&List<'a>, Error> {
        if let Self::List(list) = self { Ok(list) } else { no_overload() }
    }

    pub(crate) fn items(&self, meter: &mut Meter) -> Result<Vec<Self>, Error> {
        self.as_list()?.slice(0..self.size(), meter)
    }
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::View(items, _) => items.len(),
            Self::Built(list) => list.items.len(),
        }
    }

    pub(super) fn identity(&self) -> &'a Identity {
        match self {
            Self::View(_, shape) => shape.map_or(&Identity::Position, |shape| &shape.0.identity),
            Self::Built(list) => list.identity,
        }
    }

    /// For an index below the length.
    pub(crate) fn get(&self, index: usize, meter: &mut Meter) -> Evaluated<'a> {
        match self {
            Self::View(items, shape) => Value::view(&items[index], shape.and_then(Shape::element), meter),
            Self::Built(list) => meter.work(1).map(|()| list.items[index].clone()),
        }
    }

    pub(crate) fn slice(&self, range: std::ops::Range<usize>, meter: &mut Meter) -> Result<Vec<Value<'a>>, Error> {
        meter.allocate_values(range.len())?;
        range.map(|index| self.get(index, meter)).collect()
    }

    pub(crate) fn at(&self, index: &Value<'_>, meter: &mut Meter) -> Result<Option<Value<'a>>, Error> {
        let index = match (index, whole(index)) {
            (Value::Double(number), _) if number.fract() != 0.0 => {
                return fail(format!("unsupported index value {index} in list"));
            }
            (_, Some(index)) => usize::try_from(index).ok(),
            (_, None) => return fail(format!("unsupported index type '{}' in list", index.type_name())),
        };
        index.filter(|index| *index < self.len()).map(|index| self.get(index, meter)).transpose()
    }
}

impl<'a> Map<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::View(entries, _) => entries.len(),
            Self::Built(map) => map.entries.len(),
        }
    }

    /// Of the type that it was built as.
    pub(super) fn name(&self) -> Option<&str> {
        if let Self::Built(map) = self { map.name.as_deref() } else { None }
    }

    /// What a key that it lacks selects.
    pub(crate) fn default_value(&self) -> Option<Value<'a>> {
        matches!(self, Self::Built(map) if map.has_default).then(|| Value::map(None, BTreeMap::new()))
    }

    /// By a key as expressions write it. In an object with a schema, a field that is null is absent.
    pub(crate) fn get(&self, key: &Value<'_>, meter: &mut Meter) -> Result<Option<Value<'a>>, Error> {
        match self {
            Self::View(_, Some(shape)) if shape.element().is_none() => {
                meter.allocate(key.bulk())?;
                let name = shape::unescape(key.text());
                let found = self.stored(&Value::lent(&name), meter)?;
                Ok(found.filter(|value| !matches!(value, Value::Null) && shape.property(&name).is_some()))
            }
            _ => self.stored(key, meter),
        }
    }

    pub(super) fn stored(&self, key: &Value<'_>, meter: &mut Meter) -> Result<Option<Value<'a>>, Error> {
        meter.read(key.bulk())?;
        match self {
            Self::View(entries, shape) => {
                let found = key.as_str().and_then(|key| entries.get(key));
                found.map(|json| Value::view(json, below(*shape, key.text()), meter)).transpose()
            }
            Self::Built(map) => {
                let found = map.entries.binary_search_by(|entry| key_order(&entry.0.0, key));
                Ok(found.ok().map(|index| map.entries[index].1.clone()))
            }
        }
    }

    pub(crate) fn entries(&self, meter: &mut Meter) -> Result<Vec<(Value<'a>, Value<'a>)>, Error> {
        meter.work(2 * self.len())?;
        match self {
            Self::View(entries, shape) => entries
                .iter()
                .map(|(key, json)| Ok((Value::lent(key), Value::view(json, below(*shape, key), meter)?)))
                .collect(),
            Self::Built(map) => Ok(map.entries.iter().map(|(key, value)| (key.0.clone(), value.clone())).collect()),
        }
    }
}

fn below<'a>(shape: Option<&'a Shape>, key: &str) -> Option<&'a Shape> {
    shape?.element().or_else(|| shape?.property(key))
}
